//! Adds, tests and removes those whom the jobs notify. A target is saved only once a test message has gone out.

use super::job_actions::writable;
use super::{jobs, settings};
use crate::command::Command;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::install::guide::answers::mail_target;
use crate::jobs::control::Notes;
use crate::jobs::file::JobsFile;
use crate::jobs::save::set_targets;
use crate::layout::Page;
use crate::monitor::notify::{Message, Target, send};
use crate::query::{Link, Query};
use crate::widgets::{alert, field, link_button, name, post_button, secret_field};
use maud::{Html, html};

const FORMATS: [&str; 4] = ["ntfy", "slack", "healthchecks", "json"];

pub(crate) fn page(console: &Console, values: &Query, error: &str) -> Result<Page> {
    let config = JobsFile::read(None)?.config;
    let own = values.select("notifications", &["first"]);
    let body = html! {
        (alert(error))
        @if values.has("saved") { (jobs::notes(console)) }
        section.card {
            h2 { "Who is told when a backup or a store fails" }
            @if config.notify.is_empty() { p.dim { "Nobody." } } @else {
                table { tbody { @for (at, target) in config.notify.iter().enumerate() {
                    @let remove = values.select("drop-target", &["first"]).with("target", key(at, target));
                    tr { td { (name(target.to_string())) } td.actions { (post_button(&remove, "Remove")) } }
                } } }
                @if !values.has("first") { (post_button(&Link::to("test-targets"), "Send a test message")) }
            }
        }
        @if config.jobs.is_empty() { p { "Jobs send the notifications, so " a href="./edit-job" { "create one" } " first." } } @else {
            div.columns { (own.form("post", "card stack", mail_fields(values))) (own.form("post", "card stack", webhook_fields())) }
        }
        @if values.has("first") { div { a.button.primary href="./sheet?first=1" { "Next: print the recovery sheet" } } }
    };
    Ok(settings::frame("notifications", &body))
}

/// Names a target without its secret.
fn key(at: usize, target: &Target) -> String {
    format!("{at} {target}")
}

fn mail_fields(values: &Query) -> Html {
    // A pasted URL may hold a password.
    let server = Some(values.text("server")).filter(|server| !server.contains('@')).unwrap_or_default();
    html! {
        h2 { "By mail" }
        (field("Mail address", "address", &values.text("address"), ""))
        (field("Mail server", "server", &server, "Such as smtp.example.org:465 for TLS, or smtp.example.org:587 for STARTTLS"))
        (field("User there", "user", &values.text("user"), "Optional"))
        (secret_field("Password there", "password"))
        div { button { "Test and add the address" } }
    }
}

fn webhook_fields() -> Html {
    html! {
        h2 { "By webhook" }
        label { "Format" select name="format" { @for format in FORMATS { option { (format) } } } }
        (secret_field("URL (not shown)", "url"))
        div { button { "Test and add the webhook" } }
    }
}

pub(crate) async fn add(console: &Console, form: &Query) -> Result<Link> {
    console.check_writable()?;
    let answer = |name: &str| form.text(name).trim().to_owned();
    let text = match form.has("format") {
        true => format!("{}={}", answer("format"), answer("url")),
        false => mail_target(&answer("address"), &answer("server"), &answer("user"), &form.text("password")),
    };
    let target: Target = text.parse().map_err(Failure::invalid)?;
    let sent = send(&target, &Message::test()).await;
    sent.map_err(|why| {
        Failure::invalid(format!("the test message was not sent, so nothing was saved. Check the server, its port and the login: {why}"))
    })?;
    let info = vec![format!("Sent a test message to {target}.")];
    let mut file = writable(console)?;
    let mut targets = file.config.notify.clone();
    targets.retain(|old| old.without_password() != target.without_password());
    targets.push(target);
    set_targets(&mut file, &targets, &console.global).await?;
    console.job_notes.send_replace(Notes { info, ..Notes::default() });
    Ok(form.select("notifications", &["first"]).with("saved", "1"))
}

pub(crate) async fn remove(console: &Console, form: &Query) -> Result<Link> {
    let mut file = writable(console)?;
    let mut targets = file.config.notify.clone();
    if let Some(at) = (0..targets.len()).find(|at| key(*at, &targets[*at]) == form.text("target")) {
        targets.remove(at);
        set_targets(&mut file, &targets, &console.global).await?;
    }
    Ok(form.select("notifications", &["first"]))
}

pub(crate) fn test(console: &Console) -> Result<Link> {
    let back = Link::to("notifications");
    Command::new("Sending a test message", &["notify", "test"]).start(
        console,
        link_button(&back, "Go back"),
        &back,
    )
}
