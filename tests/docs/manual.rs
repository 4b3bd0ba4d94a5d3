//! The manual stays short, and the pages, source files and tests that it names exist.

use crate::lint::tidy::{files, report, sources};
use std::path::Path;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const GENERATED: [&str; 8] = [
    "format/calls",
    "format/types",
    "format/vectors",
    "cli",
    "node-config",
    "agent-config",
    "health-codes",
    "metrics",
];

fn pages() -> Vec<(String, String)> {
    files(&["README.md", "docs"], "md")
}

fn page(name: &str) -> String {
    files(&[name], "md").remove(0).1
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The name and the number of words of each page that is not generated.
fn written_pages() -> Vec<(String, usize)> {
    let is_generated = |name: &str| GENERATED.iter().any(|page| name == format!("docs/reference/{page}.md"));
    let written = pages().into_iter().filter(|(name, _)| !is_generated(name));
    written.map(|(name, text)| (name, text.split_whitespace().count())).collect()
}

#[test]
fn each_page_stays_short() {
    for (name, words) in written_pages() {
        assert!(words <= 1_600, "{name} has {words} words; split it");
    }
}

#[test]
fn the_manual_stays_within_its_budgets() {
    let mut pages = written_pages();
    pages.retain(|(name, _)| !name.starts_with("docs/reference/format/"));
    assert!(pages.len() <= 45, "the manual has {} pages; merge some", pages.len());
    for (prefix, budget) in [("", 45_000), ("docs/one-machine/", 14_000), ("README.md", 700)] {
        let part = pages.iter().filter(|(name, _)| name.starts_with(prefix));
        let words: usize = part.map(|(_, words)| words).sum();
        assert!((1..=budget).contains(&words), "{prefix}* has {words} words, and may have {budget}");
    }
}

#[test]
fn links_and_source_paths_lead_somewhere() {
    let mut faults = Vec::new();
    for (name, text) in pages() {
        let folder = Path::new(ROOT).join(&name).with_file_name("");
        let links = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        let dead_links = links.filter(|link| !link.contains("://") && !folder.join(link).exists());
        let is_source =
            |span: &&str| span.contains("src/") && span.ends_with(".rs") && !span.contains(['{', '*']);
        let dead_paths =
            code_spans(&text).filter(is_source).filter(|path| !Path::new(ROOT).join(path).exists());
        faults.extend(dead_links.chain(dead_paths).map(|target| format!("{name}: {target} does not exist")));
    }
    report(faults);
}

#[test]
fn pages_that_the_source_cites_exist() {
    let mut faults = Vec::new();
    for (name, text) in sources().into_iter().chain(files(&["proto"], "proto")) {
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/-.".contains(c));
        let cited = words.map(|word| word.trim_end_matches('.')).filter(|word| word.ends_with(".md"));
        let dead = cited.filter(|page| page.starts_with("docs/") && !Path::new(ROOT).join(page).exists());
        faults.extend(dead.map(|page| format!("{name}: {page} does not exist")));
    }
    report(faults);
}

#[test]
fn the_newest_feature_level_is_documented() {
    let docs = page("docs/reference/format/levels.md");
    let levels = docs.split("# Feature levels").nth(1).unwrap().split("\n#").next().unwrap();
    assert!(levels.contains(&format!("\n| {} | ", farshore_core::level::FEATURE_LEVEL)));
}

#[test]
fn the_tests_that_the_table_of_attacks_names_exist() {
    let table = page("tests/attacks.md");
    let rows = table.lines().filter(|line| line.starts_with("| ") && line.contains('`'));
    let named = rows.flat_map(|row| code_spans(row.rsplit('|').nth(1).unwrap()));
    let code = sources().into_iter().chain(files(&["tests", "node/tests"], "rs"));
    let all: String = code.map(|(_, text)| text).collect();
    let missing = named.filter(|name| !all.contains(&format!("fn {name}(")));
    report(missing.map(|name| format!("no test {name}")).collect());
}
