//! Selects rows of the list of machines by state and name.

use super::MachineBackup;
use crate::exit::Exit;
use farshore_client::pattern::{Case, Pattern};
use farshore_sdk::health::Code;
use farshore_sdk::health::cause::Cause;
use farshore_sdk::health::fleet::{NO_BACKUP, NO_JOB_LEFT};

const LABELS: &str = "ok, running, waiting, unscheduled, incomplete, failed, late, encrypted, collapsed, stalled, \
                      paused, forgotten, warning";
/// Selects every row with a finding.
const PROBLEM: &str = "problem";
/// Selects the machines with settings of their own.
const DIFFERS: &str = "differs";

#[derive(Default)]
pub struct Filter {
    /// In lower case and with underscores. A row needs one of them, if there are any.
    states: Vec<String>,
    names: Vec<Pattern>,
}

impl Filter {
    /// Each text may be a list with commas. A name without a wildcard matches any part of one.
    pub fn parse(states: &[String], names: &[String]) -> Result<Self, Exit> {
        let words = |texts: &[String]| {
            let all = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
            Vec::from_iter(all.filter(|word| !word.is_empty()).map(String::from))
        };
        let states = words(states).iter().map(|word| parse_state(word)).collect::<Result<_, _>>()?;
        let names = words(names).iter().map(|word| parse_name(word)).collect::<Result<_, _>>()?;
        Ok(Filter { states, names })
    }

    pub fn is_empty(&self) -> bool {
        self.states.is_empty() && self.names.is_empty()
    }

    pub(crate) fn selects(&self, row: &MachineBackup) -> bool {
        let is_named = |pattern: &Pattern| {
            let job = row.known.as_ref().map(|known| known.job.name.as_str());
            [&*row.machine, &*row.repository]
                .into_iter()
                .chain(job)
                .chain(row.job.as_deref())
                .any(|name| pattern.matches(&[name.as_bytes()]))
        };
        (self.states.is_empty() || self.states.iter().any(|state| has_state(row, state)))
            && (self.names.is_empty() || self.names.iter().any(is_named))
    }
}

fn has_state(row: &MachineBackup, state: &str) -> bool {
    match state {
        PROBLEM => !row.findings.is_empty(),
        DIFFERS => !row.differs.is_empty(),
        "ok" => row.label() == state,
        _ => {
            let is_found = |word: &str| word.eq_ignore_ascii_case(state);
            [row.label(), &row.state].contains(&state)
                || row.findings.iter().any(|found| is_found(found.code.name()) || is_found(&found.cause))
        }
    }
}

fn parse_state(word: &str) -> Result<String, Exit> {
    let state = word.to_lowercase().replace('-', "_");
    let mut known = LABELS
        .split(", ")
        .chain([PROBLEM, DIFFERS, NO_BACKUP, NO_JOB_LEFT])
        .chain(Cause::all().map(Cause::word));
    if known.any(|known| known == state) || Code::named(&state).is_some() {
        return Ok(state);
    }
    Err(Exit::failure(format!(
        "there is no state {word:?}; give {PROBLEM}, {DIFFERS}, a health code, a cause that the status names, or one of: {LABELS}"
    )))
}

fn parse_name(word: &str) -> Result<Pattern, Exit> {
    let glob = if word.contains(['*', '?', '[']) { word.into() } else { format!("*{word}*") };
    Pattern::parse(glob.as_bytes(), Case::Ignored)
        .map_err(|why| Exit::failure(format!("the name {word:?}: {why}")))
}
