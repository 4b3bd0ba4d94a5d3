//! Explains a health code.

use crate::monitor::report::figures;
use crate::monitor::report::json::severities;
use crate::output::table::{Table, left, wrapped};
use farshore_sdk::health::Code;
use farshore_sdk::health::fleet::{Route, route};
use farshore_sdk::health::report::Report;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Json {
    /// The health code.
    code: &'static str,
    /// The code's severity.
    #[schemars(extend("enum" = severities()))]
    severity: &'static str,
    /// What the code means.
    meaning: &'static str,
    /// Whether the code applies now.
    raised: bool,
    /// The current findings under the code.
    found: Vec<Finding>,
    /// The values that the code is derived from, by their path in `cluster status --json`.
    numbers: BTreeMap<String, Value>,
    /// The command to run next.
    next_command: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct Finding {
    /// A description of the problem, for people.
    text: String,
    /// The next step, for people.
    next: String,
}

impl Json {
    pub(crate) fn new(code: Code, report: &Report) -> Self {
        let about = code.about();
        let found: Vec<Finding> =
            report.found(code).map(|f| Finding { text: f.text.clone(), next: f.next.clone() }).collect();
        Json {
            code: about.name,
            severity: about.severity.word(),
            meaning: about.meaning,
            raised: !found.is_empty(),
            found,
            numbers: figures::numbers(code, report).into_iter().collect(),
            next_command: about.command,
        }
    }
}

pub(crate) fn text(code: Code, report: &Report) -> String {
    let about = code.about();
    let mut table = Table::new([left(""), wrapped("")]);
    table.row(["meaning", about.meaning]);
    for finding in report.found(code) {
        table.row(["now", &finding.text]);
        table.row(["", &finding.next]);
    }
    if report.found(code).next().is_none() {
        let is_local = matches!(route(code), Some(Route::Instead(_)));
        table.row([
            "now",
            if is_local { "only `farshore status` or `doctor` can tell" } else { "not raised" },
        ]);
    }
    for (index, (path, value)) in figures::numbers(code, report).into_iter().enumerate() {
        table.row([if index == 0 { "numbers" } else { "" }, &format!("{path} = {value}")]);
    }
    table.row(["advice", code.advice()]);
    table.row(["next", about.command]);
    format!("{} ({})\n{table}\n", about.name, about.severity.word())
}
