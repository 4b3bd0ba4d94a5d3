//! What a job would back up and leave out now.

use crate::console::Console;
use crate::failure::Result;
use crate::jobs::file::JobsFile;
use crate::jobs::preview;
use crate::query::Query;
use crate::widgets::{bar, counted, name, size};
use farshore_client::builders::{Portion, Preview};
use maud::{Html, html};

pub(crate) async fn fragment(console: &Console, query: &Query) -> Result<Html> {
    let config = JobsFile::read(None)?.config;
    let found = Box::pin(preview::of(config.job(&query.text("job"))?, &console.global)).await?;
    Ok(html! { div.columns.broad { (saved(&found)) (left_out(&found)) } (unreadable(&found)) })
}

fn total(title: &str, portion: &Portion) -> Html {
    html! { h2 { (title) } p.figure { (size(portion.bytes)) small { " in " (counted(portion.files, "file")) } } }
}

fn saved(found: &Preview) -> Html {
    html! {
        section.card.usage {
            (total("Included", &found.saved))
            @for folder in &found.folders {
                div.heading { (name(&folder.path)) span.number { (size(folder.bytes)) } }
                (bar(folder.bytes, found.saved.bytes))
            }
        }
    }
}

fn left_out(found: &Preview) -> Html {
    let others = found.left_out_count - found.left_out.len() as u64;
    html! {
        section.card.usage {
            (total("Left out", &found.excluded))
            @for one in &found.left_out {
                div.heading { (name(&one.portion.path)) @if one.is_measured { span.number { (size(one.portion.bytes)) } } }
                small.dim { (name(&one.why)) }
            }
            @if others > 0 { p.dim { "And " (counted(others, "other path")) "." } }
        }
    }
}

fn unreadable(found: &Preview) -> Html {
    html! {
        @if found.unreadable_count > 0 {
            section.card {
                h2 { (counted(found.unreadable_count, "path")) " cannot be read now" }
                ul.paths tabindex="0" { @for (path, why) in &found.unreadable { li { (name(path)) ": " span.dim { (name(why)) } } } }
            }
        }
    }
}
