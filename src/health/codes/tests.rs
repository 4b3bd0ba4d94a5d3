//! Checks the table of health codes, and generates its reference page.

use super::Code;
use crate::health::report::{report, sample};
use crate::output::json::testing::assert_generated;

const INTRODUCTION: &str = "\
# Health codes

<!-- Generated from src/health/codes.rs by FARSHORE_BLESS=1 cargo test --lib -->

`farshore cluster status` lists the codes that apply, the most severe first. The names are stable,
so scripts and alerts can match them. `farshore cluster explain CODE` prints a code's section of
this page with the current values of its status fields.

An `error` means that data or service is unavailable, or one failure away from it. A `warn` needs
attention, but does not by itself make data unreadable.
";

fn section(code: Code) -> String {
    let about = code.about();
    let fields: Vec<String> = about.metrics.iter().map(|path| format!("`{path}`")).collect();
    format!(
        "\n## {}\n\n{}\n\n**What to do.** {}\n\n- Severity: {}\n- Next command: `{}`\n- Status fields: {}\n",
        about.name,
        about.meaning,
        code.advice(),
        about.severity.word(),
        about.command,
        fields.join(", ")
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
        let numbers = code.numbers(&report);
        for path in about.metrics {
            let matches = |given: &str| given.split('[').next() == path.split('[').next();
            assert!(numbers.iter().any(|(given, _)| matches(given)), "{}: no value for {path}", about.name);
        }
    }
}
