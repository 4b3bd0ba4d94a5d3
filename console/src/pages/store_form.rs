//! Asks for a store with the questions of the guide, and tests it at once.

use crate::args::Keys;
use crate::command::Command;
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::install::guide;
use crate::install::guide::providers::{self, Provider, STORES};
use crate::layout::{Page, SETUP};
use crate::query::{Link, Query};
use crate::widgets::{alert, field, link_button, prose, secret_field};
use farshore_sdk::store::Store;
use farshore_sdk::up::state::{Member, State};
use maud::{Html, html};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Setup,
    Recovery,
    Add,
    Replace,
    Move,
    NewKey,
}

/// Each purpose, in the order of the variants, with its name in a link and its title.
const PURPOSES: [(Purpose, &str, &str); 6] = [
    (Purpose::Setup, "setup", "Add a store"),
    (Purpose::Recovery, "recovery", "Add a store that is left"),
    (Purpose::Add, "add", "Add a store"),
    (Purpose::Replace, "replace", "Replace the store"),
    (Purpose::Move, "move", "Give the new place of the store"),
    (Purpose::NewKey, "key", "Give a new key to the store"),
];

impl Purpose {
    fn of(query: &Query) -> Result<Self> {
        let found = PURPOSES.iter().find(|(_, name, _)| *name == query.text("for"));
        Ok(found.ok_or_else(|| Failure::invalid("this link does not say what the store is for"))?.0)
    }

    /// `label` names the store that is changed.
    pub(crate) fn link(self, label: &str) -> Link {
        Link::to("store").with("for", PURPOSES[self as usize].1).with("store", label)
    }

    fn title(self, label: &str) -> String {
        format!("{} {label}", PURPOSES[self as usize].2).trim_end().into()
    }

    /// Whether the store holds no backups yet.
    fn is_new(self) -> bool {
        matches!(self, Purpose::Setup | Purpose::Add | Purpose::Replace)
    }

    /// Whether the store is only listed for a later `setup`.
    fn is_draft(self) -> bool {
        matches!(self, Purpose::Setup | Purpose::Recovery)
    }

    fn origin(self) -> Link {
        match self {
            Purpose::Setup => Link::to("setup"),
            Purpose::Recovery => Link::to("setup").with("recover", "1"),
            _ => Link::to("settings"),
        }
    }
}

/// The choice of a provider, which leads to its form.
pub(crate) fn menu(purpose: Purpose, label: &str) -> Html {
    let fields = html! {
        select.grow name="provider" aria-label="Kind of store" { @for (at, provider) in STORES.iter().enumerate() { option value=(at) { (provider.name) } } }
        button { @if label.is_empty() { "Add a store" } @else { "Continue" } }
    };
    purpose.link(label).form("get", "row", fields)
}

/// The changes that a store allows.
pub(crate) fn buttons(Member { label, store, .. }: &Member) -> Html {
    let button = |purpose: Purpose, text| link_button(&purpose.link(label.as_str()), text);
    html! {
        @if providers::of_bucket(&store.location).is_some() { (button(Purpose::NewKey, "New key…")) }
        (button(Purpose::Move, "It has moved…"))
        (button(Purpose::Replace, "Replace…"))
    }
}

/// Lets a store be absent for some weeks.
pub(crate) fn allow_away(console: &Console, form: &Query) -> Result<Link> {
    let Member { label, store, .. } = member(console, form)?;
    Command::new(format!("Letting {label} be away for 30 days"), &["setup"])
        .stores(vec![format!("{label}={}", guide::with_away(&store.location))], Keys::default())
        .start(console, link_button(&Link::to(""), "Go to the overview"), &Link::to(""))
}

pub(crate) fn state(console: &Console) -> Result<State> {
    let state = console.own_cluster().map(|dir| State::load(&dir)).transpose()?.flatten();
    state.ok_or_else(|| {
        Failure::invalid("the console changes only the stores that `farshore setup` has set up for this user")
    })
}

fn member(console: &Console, query: &Query) -> Result<Member> {
    Ok(guide::find_member(&state(console)?, &query.text("store"))?.clone())
}

fn provider(console: &Console, purpose: Purpose, query: &Query) -> Result<&'static Provider> {
    if purpose != Purpose::NewKey {
        return STORES
            .get(query.number("provider") as usize)
            .ok_or_else(|| Failure::invalid("there is no such kind of store"));
    }
    let store = member(console, query)?.store;
    // The file may also name the server, which the new key must not miss.
    if let Some(file) = &store.credentials {
        return Err(Failure::invalid(format!(
            "this store reads its key from {}; put the new one there",
            file.display()
        )));
    }
    Ok(guide::key_provider(&store)?)
}

pub(crate) fn page(console: &Console, values: &Query, error: &str) -> Result<Page> {
    let purpose = Purpose::of(values)?;
    let label = values.text("store");
    // A new disk usually stands where the old one stood, which its path does not tell.
    let keeps_label = purpose == Purpose::Replace
        && error.is_empty()
        && provider(console, purpose, values)?.is_directory()
        && member(console, values)?.store.is_directory();
    let values =
        values.link("store").with("label", if keeps_label { label.clone() } else { values.text("label") });
    let values = values.query();
    let body = html! {
        h1 { (purpose.title(&label)) }
        @if purpose == Purpose::Replace { p.dim { "Its share of the backups is rebuilt in a new, empty store. Then it is no longer used." } }
        @if values.has("provider") || purpose == Purpose::NewKey {
            @let fields = fields(provider(console, purpose, values)?, purpose, values, error);
            (values.select("store", &["for", "store", "provider"]).form("post", "card stack", fields))
        } @else { section.card { (menu(purpose, &label)) } }
    };
    Ok(Page::new(if purpose.is_draft() { SETUP } else { "settings" }, purpose.title(&label), body))
}

fn fields(provider: &Provider, purpose: Purpose, values: &Query, error: &str) -> Html {
    let asked = provider
        .fields
        .iter()
        .enumerate()
        .filter(|(_, asked)| purpose != Purpose::NewKey || asked.variable.is_some());
    html! {
        @if purpose != Purpose::NewKey { h2 { (provider.name) } }
        @if purpose.is_new() { p.dim { (prose(provider.advice)) } }
        (alert(error))
        @for (at, asked) in asked {
            @let name = format!("answer{at}");
            @if asked.is_secret { (secret_field(asked.question, &name)) }
            @else if error.is_empty() { (field(asked.question, &name, asked.initial, "")) }
            @else { (field(asked.question, &name, &values.text(&name), "")) }
        }
        @if purpose.is_new() {
            (field("Label", "label", &values.text("label"), "PROVIDER/REGION, such as home/usb. Stores of one provider may be lost together. If it is empty, a directory gets the provider home, and a well-known cloud its own"))
            @if let Some(question) = provider.away_question() {
                label.check { input type="checkbox" name="away" value="1" checked[values.has("away")]; (question) " It may then be away for 30 days without an alarm" }
            }
            @if provider.is_s3() {
                label.check { input type="checkbox" name="lock" value="1" checked[values.has("lock")]; "Use Object Lock: nobody can delete a backup until 30 days after it is forgotten" }
            }
        }
        div.row { button.primary { "Test and use it" } (link_button(&purpose.origin(), "Cancel")) }
    }
}

pub(crate) async fn submit(console: &Console, form: &Query) -> Result<Link> {
    console.check_writable()?;
    let purpose = Purpose::of(form)?;
    let provider = provider(console, purpose, form)?;
    let answers = Vec::from_iter(
        (0..provider.fields.len()).map(|at| form.text(&format!("answer{at}")).trim().to_owned()),
    );
    let (argument, store) = match purpose {
        Purpose::NewKey => test_key(member(console, form)?, provider, &answers).await?,
        _ => test_place(console, purpose, provider, &answers, form).await?,
    };
    if purpose.is_draft() {
        console.typed.send_modify(|typed| typed.stores[purpose as usize].push((argument, store)));
        return Ok(purpose.origin());
    }
    let removed =
        if purpose == Purpose::Replace { member(console, form)?.label.to_string() } else { String::new() };
    let next = html! {
        @if purpose != Purpose::NewKey { a.button.primary href="./sheet" { "Print the new recovery sheet" } }
        a.button href="./" { "Go to the overview" }
    };
    Command::new(purpose.title(&form.text("store")), &["setup"])
        .flag("--remove", removed)
        .stores(vec![argument], Keys(vec![store.variables]))
        .start(console, next, &purpose.origin())
}

/// Returns the argument for `setup`, and the store with only its new keys.
async fn test_key(
    Member { label, store, .. }: Member,
    provider: &Provider,
    answers: &[String],
) -> Result<(String, Store)> {
    let mut variables = BTreeMap::new();
    for (asked, answer) in provider.fields.iter().zip(answers) {
        if let Some(variable) = asked.variable {
            variables.insert(variable.into(), asked.read(answer)?);
        }
    }
    guide::test_keys(&store, &variables).await?;
    Ok((format!("{label}={store}"), Store { variables, ..store }))
}

/// Returns the argument for `setup`, and the store.
async fn test_place(
    console: &Console,
    purpose: Purpose,
    provider: &Provider,
    answers: &[String],
    form: &Query,
) -> Result<(String, Store)> {
    let (given, others): (Vec<String>, Vec<Store>) = match purpose.is_draft() {
        true => console.typed.borrow().stores[purpose as usize].iter().cloned().unzip(),
        false => (guide::given_stores(&state(console)?, &form.text("store")), Vec::new()),
    };
    let (mut address, store) = guide::test(provider, answers, &others, !purpose.is_new()).await?;
    if form.has("lock") {
        if !guide::offers_locks(&store).await? {
            return Err(Failure::invalid("this bucket has no Object Lock, or the key may not ask for it"));
        }
        address += guide::LOCK_OPTION;
    }
    if form.has("away") {
        address = guide::with_away(&address);
    }
    let label = match (purpose, form.text("label").trim()) {
        (Purpose::Recovery, _) => return Ok((address, store)),
        (Purpose::Move, _) => member(console, form)?.label,
        (_, "") => guide::parse_label(&guide::suggest_label(&store, &given))
            .map_err(|_| Failure::invalid("the store works, but needs a label, such as office/minio"))?,
        (_, typed) => guide::parse_new_label(typed, &given)?,
    };
    Ok((format!("{label}={address}"), store))
}
