//! Asks for the passphrase, in place of any page that needs the repository.

use crate::console::Console;
use crate::failure::Result;
use crate::input::profile::repo_name;
use crate::layout::Page;
use crate::query::{Link, Query};
use crate::widgets::{Icon, alert, icon};
use maud::html;

/// The pages that unlocking can return to.
const RETURNS: [&str; 11] = [
    "snapshots",
    "files",
    "search",
    "usage",
    "restore",
    "versions",
    "changes",
    "drills",
    "restore-all",
    "forget-snapshot",
    "machine",
];

fn return_route(name: &str) -> &'static str {
    RETURNS.into_iter().find(|route| *route == name).unwrap_or(RETURNS[0])
}

/// The form. `error` is why the last attempt failed, if there was one.
pub(crate) fn page(console: &Console, route: &str, query: &Query, error: &str) -> Page {
    let (route, repository, parameters) = match route {
        "unlock" => (return_route(&query.text("route")), query.text("repository"), query.text("parameters")),
        route => {
            let own = || repo_name(&console.global).unwrap_or_default().into();
            (return_route(route), console.browsed.clone().unwrap_or_else(own), query.to_string())
        }
    };
    let fields = html! {
        (icon(Icon::Lock))
        h1 { "Unlock the repository" }
        p.dim { "Names and contents are encrypted. The passphrase stays on this machine." }
        (alert(error))
        label { "Repository" input name="repository" value=(repository) required autofocus[repository.is_empty()]; }
        label { "Passphrase" input type="password" name="passphrase" required autofocus[!repository.is_empty()]; }
        button.primary { "Unlock" }
    };
    let link = Link::to("unlock").with("route", route).with("parameters", parameters);
    Page::new(route, "Unlock", link.form("post", "card stack unlock", fields))
}

pub(crate) async fn submit(console: &Console, form: &Query) -> Result<Link> {
    console.log_in(form.text("repository").trim(), &form.text("passphrase")).await?;
    Ok(Query::parse(form.bytes("parameters")).link(return_route(&form.text("route"))))
}
