//! The frame around every page.

use crate::query::Link;
use crate::widgets::{Icon, icon, name, post_button};
use maud::{DOCTYPE, Html, html};

/// The entries of the navigation: route, label and icon.
const SECTIONS: [(&str, &str, Icon); 8] = [
    ("", "Overview", Icon::Shield),
    ("jobs", "Jobs", Icon::Calendar),
    ("snapshots", "Snapshots", Icon::Layers),
    ("files", "Files", Icon::Folder),
    ("versions", "Versions", Icon::Versions),
    ("changes", "Changes", Icon::Compare),
    ("drills", "Drills", Icon::Target),
    ("settings", "Settings", Icon::Sliders),
];

/// The section of the pages that have no navigation.
pub(crate) const SETUP: &str = "setup";

pub(crate) struct Page {
    /// The route of the navigation entry that it belongs to.
    section: &'static str,
    title: String,
    body: Html,
    /// How often the script reloads the elements marked `data-live`.
    refresh_ms: Option<u32>,
}

impl Page {
    pub(crate) fn new(section: &'static str, title: impl Into<String>, body: Html) -> Self {
        Page { section, title: title.into(), body, refresh_ms: None }
    }

    pub(crate) fn refreshed(self, refresh_ms: Option<u32>) -> Self {
        Page { refresh_ms, ..self }
    }

    /// `browsed` is the machine whose snapshots are shown, if they are not the own.
    pub(crate) fn render(&self, repository: Option<&str>, browsed: Option<&str>) -> Html {
        html! {
            (DOCTYPE)
            html lang="en" {
                head {
                    meta charset="utf-8";
                    meta name="viewport" content="width=device-width, initial-scale=1";
                    title { (self.title) " · Farshore" }
                    link rel="icon" href="./icon.svg";
                    link rel="stylesheet" href="./console.css";
                    script src="./console.js" defer {}
                }
                body {
                    a.skip href="#main" { "Skip to the content" }
                    (self.navigation(repository))
                    main #main tabindex="-1" data-refresh=[self.refresh_ms] {
                        p #offline .notice.error role="alert" hidden {
                            "The connection to " code { "farshore ui" } " is lost. This page is out of date."
                        }
                        @if let Some(machine) = browsed {
                            div.notice.heading { span { "Snapshots, files and restores are those of " (name(machine)) "." } (post_button(&Link::to("browse"), "Back to my own")) }
                        }
                        (self.body)
                    }
                    div #busy role="status" hidden { span.spinner {} "Loading…" }
                }
            }
        }
    }

    fn navigation(&self, repository: Option<&str>) -> Html {
        html! {
            header.bar {
                a.brand href="./" { img src="./icon.svg" alt="" width="26" height="26"; "Farshore" }
                nav aria-label="Sections" hidden[self.section == SETUP] {
                    @for (route, label, symbol) in SECTIONS {
                        a href=(Link::to(route)) aria-current=[(route == self.section).then_some("page")] {
                            (icon(symbol)) span { (label) }
                        }
                    }
                }
                @if let Some(name) = repository {
                    span.repository title="The open repository" { (icon(Icon::Key)) (name) }
                }
            }
        }
    }
}
