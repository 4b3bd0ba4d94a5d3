//! Leads through the setup of a machine, or through the recovery of a lost one.

use super::store_form::{self, Purpose};
use crate::args::Keys;
use crate::command::Command;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::input::prompt::weakness;
use crate::layout::{Page, SETUP};
use crate::query::{Link, Query};
use crate::widgets::{alert, field, link_button, name, post_button, secret_field};
use farshore_sdk::local_cluster;
use farshore_sdk::up::state::State;
use maud::{Html, html};

/// The answers that are no secret.
const ANSWERS: [&str; 4] = ["recover", "machine", "old_home", "accept_less"];

pub(crate) fn welcome() -> Page {
    let body = html! {
        h1 { "This machine has no backups yet" }
        div.columns {
            section.card {
                h2 { "Start backing up" }
                p.dim { "Choose where the backups go, a passphrase, and what to save each night." }
                div { a.button.primary href="./setup" { "Set up backups" } }
            }
            section.card {
                h2 { "Replace a lost machine" }
                p.dim { "Bring back its settings, jobs and files. You need its stores and its passphrase." }
                div { a.button href="./setup?recover=1" { "Recover" } }
            }
        }
    };
    Page::new(SETUP, "Welcome", body)
}

/// The cluster that an earlier setup has left, which a new one continues.
fn saved_state() -> Option<State> {
    State::load(&local_cluster::default_dir().ok()?).ok()?
}

pub(crate) fn page(console: &Console, values: &Query, error: &str) -> Page {
    let recovers = values.has("recover");
    let stores = &console.typed.borrow().stores[usize::from(recovers)];
    let saved = saved_state();
    let title = if recovers { "Replace a lost machine" } else { "Set up backups" };
    let body = html! {
        h1 { (title) }
        (alert(error))
        section.card {
            h2 { "1. Stores" }
            p.dim {
                @if recovers { "Add every store that is left. The recovery sheet lists them." }
                @else { "Each backup is spread over several stores. With three at different providers, any one may be lost, and together they hold 1.5 times your data." }
            }
            @if let Some(state) = &saved {
                p.notice.accent { "An earlier setup has saved these stores, which are used too:" @for member in state.staying() { " " (name(member.label.as_str())) } }
            }
            @if !stores.is_empty() { table { tbody { @for (argument, _) in stores {
                tr {
                    @let (label, address) = argument.split_once('=').unwrap_or(("", argument));
                    td { (name(label)) " " span.pill.ok { "tested" } br; span.dim { (name(address)) } }
                    td.actions { (post_button(&values.select("drop-store", &ANSWERS).with("store", argument), "Leave out")) }
                }
            } } } }
            (store_form::menu(if recovers { Purpose::Recovery } else { Purpose::Setup }, ""))
        }
        @if !stores.is_empty() || saved.is_some() {
            (values.select("setup", &["recover"]).form("post", "card stack", if recovers { recovery_fields(values) } else { setup_fields(values) }))
        }
    };
    Page::new(SETUP, title, body)
}

fn setup_fields(values: &Query) -> Html {
    html! {
        h2 { "2. Passphrase" }
        p.dim { "Without it, nobody can read or restore the backups. Keep a copy away from this machine." }
        div.columns { (secret_field("Passphrase", "passphrase")) (secret_field("Repeat the passphrase", "repeated")) }
        @if values.has("passphrase") && weakness(&values.text("passphrase")).is_some() {
            label.check { input type="checkbox" name="weak" value="1"; "Use a weak passphrase anyway" }
        }
        (field("Name of this machine", "machine", &values.text("machine"), "Only if another machine backs up to the same stores"))
        div { button.primary { "Set up" } }
    }
}

fn recovery_fields(values: &Query) -> Html {
    html! {
        h2 { "2. The lost machine" }
        (secret_field("Passphrase", "passphrase"))
        div.columns {
            (field("Its home folder", "old_home", &values.text("old_home"), "Only if your user name has changed, such as /home/anna"))
            (field("Its name in the stores", "machine", &values.text("machine"), "Only if several machines share them; the sheet has it after --machine"))
        }
        label.check { input type="checkbox" name="accept_less" value="1" checked[values.has("accept_less")]; "Give up any data that these stores cannot supply" }
        div.row { button.primary { "Check the recovery" } span.dim { "This changes nothing yet." } }
    }
}

pub(crate) fn drop_store(console: &Console, form: &Query) -> Link {
    let list = usize::from(form.has("recover"));
    console
        .typed
        .send_modify(|typed| typed.stores[list].retain(|(argument, _)| *argument != form.text("store")));
    form.select("setup", &ANSWERS)
}

/// Sets the machine up, or previews its recovery.
pub(crate) fn submit(console: &Console, form: &Query) -> Result<Link> {
    let passphrase = form.text("passphrase");
    if passphrase.is_empty() {
        return Err(Failure::invalid("the passphrase is missing"));
    } else if !form.has("recover") {
        check_new(console, &passphrase, form)?;
    }
    console.typed.send_modify(|typed| typed.candidate = Some(passphrase));
    if !form.has("recover") {
        let next = html! { a.button.primary href="./edit-job?first=1" { "Next: choose what to back up" } a.button href="./sheet" { "Print the recovery sheet" } };
        return start(console, ["Setting up the stores", "Your stores are ready."], &[], form, next);
    }
    let confirm = html! { button.primary.danger { "Lock the old machine out and recover" } };
    let next = html! { (form.select("recover", &ANSWERS).form("post", "", confirm)) (link_button(&form.select("setup", &ANSWERS), "Go back")) };
    let headings = ["Checking the stores and the passphrase", "These stores can be recovered."];
    start(console, headings, &["--recover", "--dry-run"], form, next)
}

fn check_new(console: &Console, passphrase: &str, form: &Query) -> Result<()> {
    // `setup` would keep the old passphrase, and the user would write down the new one.
    if console.is_set_up() {
        return Err(Failure::invalid("this machine is set up already; its settings change the stores"));
    } else if passphrase != form.text("repeated") {
        return Err(Failure::invalid("the two passphrases differ"));
    } else if passphrase.trim() != passphrase {
        return Err(Failure::invalid("the passphrase starts or ends with a blank; leave that out"));
    }
    weakness(passphrase).filter(|_| !form.has("weak")).map_or(Ok(()), |why| Err(Failure::invalid(why)))
}

/// Without `--yes`, the hooks of recovered jobs stay off.
pub(crate) fn recover(console: &Console, form: &Query) -> Result<Link> {
    if console.typed.borrow().candidate.is_none() {
        return Ok(form.select("setup", &ANSWERS));
    }
    let next = html! { a.button.primary href="./restore-all" { "Next: restore the files" } a.button href="./sheet" { "Print the recovery sheet" } };
    let headings = ["Recovering the settings and the jobs", "Your backups are recovered."];
    start(console, headings, &["--recover"], form, next)
}

fn start(
    console: &Console,
    [subject, result]: [&'static str; 2],
    flags: &[&str],
    form: &Query,
    next: Html,
) -> Result<Link> {
    let stores = console.typed.borrow().stores[usize::from(form.has("recover"))].clone();
    let (stores, keys) = stores.into_iter().map(|(argument, store)| (argument, store.variables)).unzip();
    let passphrase = console.typed.borrow().candidate.clone();
    let less = form.has("accept_less").then_some("--accept-less");
    Command::new(subject, &[&["setup"], flags, less.as_slice()].concat())
        .result(result)
        .flag(
            "--repo",
            console.global.repo.as_deref().filter(|_| console.global.repo_typed).unwrap_or_default(),
        )
        .flag("--machine", form.text("machine").trim())
        .flag("--old-home", form.text("old_home").trim())
        .stores(stores, Keys(keys))
        .passphrase(passphrase)
        .start(console, next, &form.select("setup", &ANSWERS))
}
