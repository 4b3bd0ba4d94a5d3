//! The stores of this machine, and its recovery sheet.

use super::store_form::{self, Purpose};
use crate::console::Console;
use crate::failure::{Failure, Result};
use crate::install::local::sheet;
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::{name, post_button, sentence};
use farshore_sdk::{files, local_cluster};
use maud::{Html, html};

const TABS: [(&str, &str); 3] =
    [("settings", "Stores"), ("notifications", "Notifications"), ("sheet", "Recovery sheet")];

/// A page of the settings.
pub(super) fn frame(own: &str, body: &Html) -> Page {
    let body = html! {
        h1.screen { "Settings" }
        nav.tabs.screen aria-label="Settings" {
            @for (route, label) in TABS { a href=(Link::to(route)) aria-current=[(route == own).then_some("page")] { (label) } }
        }
        (body)
    };
    Page::new("settings", "Settings", body)
}

pub(crate) fn stores(console: &Console) -> Page {
    let body = html! {
        section.card { @match store_form::state(console) {
            Err(failure) => p.dim { (sentence(&failure.message)) "." },
            Ok(state) => {
                table.stacked { tbody { @for member in &state.stores {
                    tr {
                        td { strong { (name(member.label.as_str())) } br; span.dim { (name(member.store.address())) } }
                        td { div.row.end {
                            @if member.leaving { (post_button(&Link::to("finish-setup"), "Finish its removal")) }
                            @else { (store_form::buttons(member)) }
                        } }
                    }
                } } }
                (store_form::menu(Purpose::Add, ""))
            },
        } }
    };
    frame("settings", &body)
}

pub(crate) fn sheet(console: &Console, query: &Query) -> Result<Page> {
    let path = local_cluster::with_authority(console.global.profile()).map(|dir| dir.join(sheet::FILE));
    let elsewhere = || Failure::invalid("only the machine that ran `farshore setup` has a recovery sheet");
    let text = files::read(&path.filter(|path| path.exists()).ok_or_else(elsewhere)?)?;
    let body = html! {
        div.row.screen {
            button #print .primary { "Print" }
            @if query.has("first") { a.button href="./jobs" { "Next: make the first backup" } }
        }
        section.card { pre.output { (text) } }
    };
    Ok(frame("sheet", &body))
}
