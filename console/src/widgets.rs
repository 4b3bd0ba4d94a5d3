//! Small parts that several pages use.

use crate::output::text::count;
use crate::query::{Link, Query};
use farshore_client::format::Node;
use farshore_core::units::Bytes;
use farshore_sdk::health::Severity;
use maud::{Html, html};

/// Rows on one page of a list.
pub(crate) const PAGE_ROWS: usize = 100;

#[derive(Clone, Copy)]
pub(crate) enum Icon {
    Alert,
    Calendar,
    Check,
    Compare,
    Download,
    File,
    Folder,
    Versions,
    Key,
    Layers,
    Link,
    Lock,
    Search,
    Shield,
    Sliders,
    Target,
    Usage,
}

pub(crate) fn icon(icon: Icon) -> Html {
    let outline = match icon {
        Icon::Alert => "M12 4 2.5 20h19zM12 10v4.5M12 17.2v.1",
        Icon::Calendar => "M4 6h16v14H4zM4 10.5h16M8 3.5v4M16 3.5v4",
        Icon::Check => "m5 12.5 4.5 4.5L19 7.5",
        Icon::Compare => "M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4",
        Icon::Download => "M12 4v11M7 11l5 5 5-5M5 20h14",
        Icon::File => "M6 3h8l4 4v14H6zM14 3v4h4",
        Icon::Folder => "M3 5h6l2 3h10v11H3z",
        Icon::Versions => "M4 12a8 8 0 1 0 2.5-5.8L4 8.5M4 4v4.5h4.5M12 8v4l3 2",
        Icon::Key => "M11 12a4 4 0 1 1-8 0 4 4 0 0 1 8 0h10v4M17 12v3",
        Icon::Layers => "m12 3 9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5",
        Icon::Link => "M6 19v-6a4 4 0 0 1 4-4h9M15 5l4 4-4 4",
        Icon::Lock => "M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3",
        Icon::Search => "M17 10.5a6.5 6.5 0 1 1-13 0 6.5 6.5 0 0 1 13 0M15.5 15.5 20 20",
        Icon::Shield => "m12 3 8 3v6c0 4.5-3.5 7.5-8 9-4.5-1.5-8-4.5-8-9V6z",
        Icon::Sliders => "M4 7h16M4 17h16M9 4v6M15 14v6",
        Icon::Target => "M21 12a9 9 0 1 1-18 0 9 9 0 0 1 18 0M16 12a4 4 0 1 1-8 0 4 4 0 0 1 8 0",
        Icon::Usage => "M4 6h16M4 12h10M4 18h5",
    };
    html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(outline) {} } }
}

pub(crate) fn entry_icon(node: &Node) -> Html {
    match node {
        Node::Dir { .. } => html! { span.folder { (icon(Icon::Folder)) } },
        Node::Symlink { .. } => icon(Icon::Link),
        _ => icon(Icon::File),
    }
}

/// Spells out what a page would hide or obey: invalid UTF-8, control characters, and characters
/// that reverse the text around them.
pub(crate) fn visible(name: impl AsRef<[u8]>) -> String {
    let mut text = String::new();
    for chunk in name.as_ref().utf8_chunks() {
        for c in chunk.valid().chars() {
            if c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
                text.extend(c.escape_default());
            } else {
                text.push(c);
            }
        }
        text.extend(chunk.invalid().iter().map(|byte| format!("\\x{byte:02X}")));
    }
    text
}

/// A file name, tag or host name.
pub(crate) fn name(name: impl AsRef<[u8]>) -> Html {
    html! { bdi { (visible(name)) } }
}

/// `1.2 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let exact = Bytes(bytes).to_string();
    match exact.split_once(' ').filter(|_| bytes >= 1024).map(|(value, unit)| (value.parse::<f64>(), unit)) {
        Some((Ok(value), unit)) => format!("{value:.1} {unit}"),
        _ => exact,
    }
}

/// `12,345`.
pub(crate) fn number(number: u64) -> String {
    if number < 1_000 {
        number.to_string()
    } else {
        format!("{},{:03}", self::number(number / 1_000), number % 1_000)
    }
}

/// `1 file`, `12,345 files`.
pub(crate) fn counted(amount: u64, word: &str) -> String {
    count(amount, word).replacen(&amount.to_string(), &number(amount), 1)
}

/// Turns a message of the command line into a sentence.
pub(crate) fn sentence(text: &str) -> String {
    let mut rest = text.chars();
    let first = rest.next().into_iter().flat_map(char::to_uppercase);
    visible(first.chain(rest).collect::<String>())
}

/// Text in which commands stand between backticks. From a path or a quotation on, a backtick may be the
/// user's, and stays unless it starts a command of this program.
pub(crate) fn prose(text: &str) -> Html {
    let mut pieces = Vec::new();
    let mut done = 0;
    let mut ticks = text.match_indices('`').map(|(at, _)| at).peekable();
    let mut may_be_users = false;
    while let Some(start) = ticks.next() {
        may_be_users |= text[done..start].contains(['/', '"']);
        if let Some(end) = ticks.next_if(|_| !may_be_users || text[start..].starts_with("`farshore ")) {
            pieces.push(html! { (text[done..start]) code { (text[start + 1..end]) } });
            done = end + 1;
        }
    }
    html! { @for piece in pieces { (piece) } (text[done..]) }
}

#[test]
fn backticks_in_a_path_are_kept() {
    assert_eq!(
        prose("`ssh` lacks /a`b`c`; see `farshore status`").into_string(),
        "<code>ssh</code> lacks /a`b`c`; see <code>farshore status</code>"
    );
}

/// A part of a whole, as a horizontal bar. It is an image, because inline styles are forbidden.
pub(crate) fn bar(part: u64, whole: u64) -> Html {
    let percent = (100.0 * part as f64 / whole.max(1) as f64).clamp(if part > 0 { 1.0 } else { 0.0 }, 100.0);
    html! { svg.meter aria-hidden="true" { rect width={ (format!("{percent:.1}")) "%" } height="100%" {} } }
}

/// A [`banner`] for work that is under way.
pub(crate) fn spinner(title: &str, detail: Html) -> Html {
    html! { div.banner { span.spinner {} div.grow { h1 { (title) } p { (detail) } } } }
}

/// The most prominent statement of a page.
pub(crate) fn banner(severity: Severity, title: &str, detail: Html) -> Html {
    html! {
        div class={ "banner " (severity.word()) } {
            span.seal { (icon(if severity == Severity::Ok { Icon::Check } else { Icon::Alert })) }
            div { h1 { (title) } p { (detail) } }
        }
    }
}

/// Why the last attempt with a form has failed, if there was one.
pub(crate) fn alert(error: &str) -> Html {
    html! { @if !error.is_empty() { p.notice.error role="alert" { (sentence(error)) } } }
}

/// A line of text in a form.
pub(crate) fn field(label: &str, name: &str, value: &str, hint: &str) -> Html {
    html! { label { (label) input name=(name) value=(value) autocapitalize="off" spellcheck="false"; @if !hint.is_empty() { small.dim { (hint) } } } }
}

/// It never has a value, and the browser does not fill in the console's own password.
pub(crate) fn secret_field(label: &str, name: &str) -> Html {
    html! { label { (label) input type="password" name=(name) autocomplete="new-password"; } }
}

/// A button that opens a page.
pub(crate) fn link_button(link: &Link, label: &str) -> Html {
    html! { a.button href=(link) { (label) } }
}

/// A button that changes something.
pub(crate) fn post_button(link: &Link, label: &str) -> Html {
    link.form("post", "", html! { button { (label) } })
}

/// What a list shows instead of rows.
pub(crate) fn empty(symbol: Icon, title: &str, hint: Html) -> Html {
    html! { div.empty { (icon(symbol)) h2 { (title) } p { (hint) } } }
}

pub(crate) fn no_snapshots() -> Html {
    let hint = html! { a href="./jobs" { "Run a job" } " to make the first one." };
    html! { section.card { (empty(Icon::Layers, "No snapshots yet", hint)) } }
}

/// A placeholder that the script replaces with a fragment that is slow to render.
pub(crate) fn deferred(link: &Link, activity: &str) -> Html {
    html! {
        div data-load=(link) {
            p.loading role="status" { span.spinner {} (activity) }
            noscript { a href=(link) { "Show it" } }
        }
    }
}

/// The position in a paged list.
#[derive(Clone, Copy)]
pub(crate) struct Pager {
    /// From 1.
    page: u64,
}

impl Pager {
    pub(crate) fn new(query: &Query) -> Self {
        Pager { page: query.number("page").clamp(1, u32::MAX.into()) }
    }

    /// Rows before this page.
    pub(crate) fn skip(self) -> u64 {
        (self.page - 1) * PAGE_ROWS as u64
    }

    /// The rows of this page.
    pub(crate) fn slice<T>(self, rows: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
        rows.into_iter().skip(self.skip() as usize).take(PAGE_ROWS)
    }

    /// The number of rows, and the controls if they need several pages.
    pub(crate) fn render(self, link: &Link, total: u64, word: &str) -> Html {
        let pages = total.div_ceil(PAGE_ROWS as u64).max(1);
        let to = |page: u64| link.clone().with("page", page.to_string());
        let jump = html! {
            label { "Page " input type="number" name="page" min="1" max=(pages) value=(self.page); " of " (number(pages)) }
        };
        html! {
            nav.pager aria-label="Pages" {
                span { (counted(total, word)) }
                @if pages > 1 || self.page > 1 {
                    div.row {
                        @if self.page > 1 { a.button href=(to(pages.min(self.page - 1))) rel="prev" { "Previous" } }
                        (link.form("get", "", jump))
                        @if self.page < pages { a.button href=(to(self.page + 1)) rel="next" { "Next" } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_names_stay_text() {
        let shown = name(b"<b a=\"\">&\n\xff\xe2\x80\xaetxt.exe \xc3\xa9").into_string();
        assert_eq!(shown, "<bdi>&lt;b a=&quot;&quot;&gt;&amp;\\n\\xFF\\u{202e}txt.exe é</bdi>");
    }

    #[test]
    fn figures_are_short() {
        assert_eq!(
            [size(1023), size(1536), counted(1_002_003, "entry")],
            ["1023 B", "1.5 KiB", "1,002,003 entries"]
        );
    }
}
