//! Checks the table of health codes, and generates its reference page.

use crate::output::json::testing::assert_generated;
use farshore_sdk::health::Code;
use farshore_sdk::health::fleet::{Route, route};
use farshore_sdk::health::report::{report, sample};

const INTRODUCTION: &str = "\
# Health codes

<!-- Generated from sdk/src/health/codes/table.rs by FARSHORE_BLESS=1 cargo test --workspace --lib -->

`farshore status`, `farshore doctor`, the console and notifications report each problem with one of
these codes, its subject, its cause and the next step. The names are stable, so scripts and alerts
can match them.

`farshore cluster status` and the metrics have them too. The machine of a job reports its findings to
the cluster. Where a problem keeps it from doing so, the entry names the code that the operator sees.
`farshore cluster explain CODE` prints the findings, and the current values of the status fields.

An `error` means that data or service is unavailable, or one failure away from it. A `warn` needs
attention, but does not by itself make data unreadable.
";

fn section(code: Code) -> String {
    let about = code.about();
    let fields: Vec<String> = about.metrics.iter().map(|path| format!("`{path}`")).collect();
    let fields =
        if fields.is_empty() { String::new() } else { format!("- Status fields: {}\n", fields.join(", ")) };
    let seen = match route(code) {
        Some(Route::Instead(other)) => format!("- The cluster raises: `{}`\n", other.name()),
        _ => String::new(),
    };
    format!(
        "\n## {}\n\n{}\n\n**What to do.** {}\n\n- Severity: {}\n- Next command: `{}`\n{fields}{seen}",
        about.name,
        about.meaning,
        code.advice(),
        about.severity.word(),
        about.command,
    )
}

#[test]
fn the_reference_page_is_current() {
    let page = INTRODUCTION.to_owned() + &Code::ALL.map(section).concat();
    assert_generated("docs/reference/health-codes.md", &page);
}

#[test]
fn every_code_has_a_meaning_advice_and_numbers() {
    let report = report(sample());
    for code in Code::ALL {
        let about = code.about();
        assert_eq!(Code::named(&about.name.to_lowercase()), Some(code));
        for text in [about.meaning, code.advice()] {
            assert!(text.len() > 40 && text.ends_with('.'), "{}: {text}", about.name);
        }
        assert!(about.command.contains(' '), "{} has no command", about.name);
        let numbers = super::figures::numbers(code, &report);
        for path in about.metrics {
            let matches = |given: &str| given.split('[').next() == path.split('[').next();
            assert!(numbers.iter().any(|(given, _)| matches(given)), "{}: no value for {path}", about.name);
        }
    }
}
