//! What needs attention, each with its next step as a button.

use super::jobs::link;
use super::store_form::{self, Purpose};
use super::{deleted, machine};
use crate::args::Keys;
use crate::command::Command;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::install::identity::Identity;
use crate::jobs::agent::state::Run;
use crate::jobs::assessment::Assessment;
use crate::jobs::file::JobsFile;
use crate::jobs::machines::Filter;
use crate::jobs::view::JobView;
use crate::query::{Link, Query};
use crate::widgets::{PAGE_ROWS, link_button, name, number, post_button, sentence};
use farshore_sdk::health::fleet::repo_of;
use farshore_sdk::health::{Code, Finding, Severity, Subject};
use farshore_sdk::up::state::State;
use maud::{Html, html};

pub(crate) fn card(console: &Console, all: &Assessment, filter: &Filter) -> Html {
    let state = store_form::state(console).ok();
    let findings = all.shown_findings(filter);
    html! {
        @for member in state.iter().flat_map(|state| &state.stores).filter(|member| member.leaving && !console.tasks.is_busy()) {
            div.notice.warn.heading { "The store " (member.label.as_str()) " is not removed yet." (post_button(&Link::to("finish-setup"), "Finish its removal")) }
        }
        @if !findings.is_empty() {
            section.card {
                h2 { "Needs attention" }
                ul.findings { @for finding in findings.iter().take(PAGE_ROWS) { (row(finding, all, state.as_ref())) } }
                @if findings.len() > PAGE_ROWS { p.dim { "And " (number((findings.len() - PAGE_ROWS) as u64)) " more." } }
            }
        }
    }
}

fn row(finding: &Finding, all: &Assessment, state: Option<&State>) -> Html {
    let about = finding.code.about();
    let mut asked = all.own_jobs.iter().flat_map(|job| &job.questions).map(|one| one.short_id());
    let is_question = asked.any(|id| id == finding.instance)
        || all.departures.iter().any(|one| one.id.short() == finding.instance);
    let buttons =
        match all.own_jobs.iter().find(|job| job.findings.contains(finding) || is_about(finding, job)) {
            _ if is_question => Some(deleted::buttons(&finding.instance)),
            Some(job) => of_job(finding.code, job),
            None => of_fleet(finding, all)
                .or_else(|| of_machine(finding.code, &all.own_jobs))
                .or_else(|| of_stores(finding, state?)),
        };
    html! {
        li {
            span {
                @if all.report.stores().is_empty() { span class={ "pill code " (about.severity.word()) } title=(about.meaning) { (about.name) } }
                @else { span class={ "pill " (about.severity.word()) } title=(about.name) { @if about.severity == Severity::Error { "Urgent" } @else { "Warning" } } }
            }
            div {
                p { (name(sentence(&finding.text))) @if finding.code == Code::TimerSilent { ". Until it calls, no backup starts by itself." } }
                @match buttons {
                    _ if finding.next.is_empty() => {},
                    Some(buttons) => { div.row { (buttons) } details.dim { summary { "More advice" } (name(sentence(&finding.next))) } },
                    None => p.dim { "Next: " (name(&finding.next)) },
                }
            }
        }
    }
}

/// Leads to another machine, or to the machines of a group.
fn of_fleet(finding: &Finding, all: &Assessment) -> Option<Html> {
    if let Some(repository) = repo_of(finding) {
        return Some(link_button(&machine::link(repository), "Open that machine"));
    }
    let is_member =
        |one: &Finding| one.is_of_job() && (one.code, &one.cause) == (finding.code, &finding.cause);
    let is_group = !finding.cause.is_empty() && all.findings.iter().any(is_member);
    is_group.then(|| link_button(&Link::to("").with("state", &finding.cause), "List them"))
}

fn is_about(finding: &Finding, job: &JobView) -> bool {
    job.is_subject_of(finding)
}

fn of_job(code: Code, job: &JobView) -> Option<Html> {
    let post = |route, label| post_button(&link(route, &job.name), label);
    let log =
        |run: &Run| link_button(&link("job", &job.name).with("run", run.number.to_string()), "Read its log");
    Some(match code {
        Code::JobFailed => {
            html! { @if let Some(run) = &job.last_run { (log(run)) } (post("run-job", "Run it again")) }
        }
        Code::DrillFailed => log(job.last_drill.as_ref()?),
        Code::JobIncomplete => {
            html! { (post("run-job", "Run it again")) (link_button(&link("accept-gaps", &job.name), "Count this as normal…")) }
        }
        Code::JobPaused => resume_button(job)?,
        Code::JobNew | Code::RpoMissed if !job.paused => post("run-job", "Run it now"),
        Code::JobStalled => post("cancel-job", "Cancel the run"),
        Code::TimerSilent => post("install-timer", "Install the timer again"),
        Code::ConfigInvalid => post_button(&Link::to("recover-jobs"), "Bring back the jobs"),
        _ => return None,
    })
}

/// Hooks stay out of the console, so it cannot agree to them. Nor can it load a dump, which must come first.
fn resume_button(job: &JobView) -> Option<Html> {
    let config = JobsFile::read(None).ok()?.config;
    let state = config.state_of(config.job(&job.name).ok()?);
    let resume = |label| post_button(&link("resume-job", &job.name), label);
    match state.describe_hold() {
        None => Some(resume("Resume it")),
        Some(_) => state.waits_for_files().then(|| {
            html! { (link_button(&Link::to("restore-all"), "Restore the files…")) (resume("They are back; resume it")) }
        }),
    }
}

fn of_machine(code: Code, jobs: &[JobView]) -> Option<Html> {
    Some(match code {
        Code::TimerSilent => {
            post_button(&link("install-timer", &jobs.first()?.name), "Install the timer again")
        }
        Code::NotifyFailed => link_button(&Link::to("notifications"), "Check the notifications"),
        Code::BackupForgotten => link_button(&Link::to("snapshots").with("trash", "1"), "Open the trash"),
        Code::MachineUnconfirmed => html! {
            (post_button(&Link::to("identify").with("same", "1"), "It is the same machine"))
            (post_button(&Link::to("identify"), "It is another machine"))
        },
        _ => return None,
    })
}

fn of_stores(finding: &Finding, state: &State) -> Option<Html> {
    let repair = post_button(&Link::to("maintain"), "Check and repair now");
    let add = link_button(&Purpose::Add.link(""), "Add a store…");
    if let Subject::Store(label) = &finding.subject {
        let member = state.staying().find(|member| member.label.as_str() == label)?;
        let may_be_unplugged = member.store.away().is_none() && member.store.absence().is_some();
        let unplugged = post_button(&Link::to("allow-away").with("store", label), "It is unplugged at times");
        return Some(html! { @if may_be_unplugged { (unplugged) } (repair) (store_form::buttons(member)) });
    }
    Some(match finding.code {
        Code::MaintenanceLate => repair,
        Code::QuorumAtRisk => add,
        Code::StoresShared => link_button(&Link::to("settings"), "Change the stores"),
        Code::NoSpare
        | Code::UnderTarget
        | Code::RegionFatal
        | Code::ExportLate
        | Code::ExportWeak
        | Code::RepairFailing => {
            html! { @if !state.lacks_store() { (repair) } (add) }
        }
        _ => return None,
    })
}

pub(crate) fn maintain(console: &Console) -> Result<Link> {
    start(console, Command::new("Checking and repairing the stores", &["maintain"]))
}

pub(crate) fn finish_setup(console: &Console) -> Result<Link> {
    store_form::state(console)?;
    start(console, Command::new("Finishing the last change", &["setup"]).stores(Vec::new(), Keys::default()))
}

pub(crate) fn install_timer(console: &Console, form: &Query) -> Result<Link> {
    start(
        console,
        Command::new(
            "Preparing the timer; read below whether it needs a line in your crontab",
            &["schedule"],
        )
        .flag("--name", form.text("job")),
    )
}

pub(crate) fn identify(console: &Console, form: &Query) -> Result<Link> {
    let identity = Identity::read(&JobsFile::read(None)?.config.state);
    let former = identity
        .as_ref()
        .and_then(Identity::former_machine)
        .ok_or_else(|| Failure::invalid("this question is answered already"))?;
    let answer = if form.has("same") { format!("--same-as={former}") } else { "--new".into() };
    start(console, Command::new("Saving which machine this is", &["schedule", "identity", &answer]))
}

fn start(console: &Console, command: Command) -> Result<Link> {
    command.start(console, link_button(&Link::to(""), "Go to the overview"), &Link::to(""))
}
