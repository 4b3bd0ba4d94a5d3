//! Folds many findings of one cause into one, so that a thousand machines fit on a screen.

use super::cause::Cause;
use super::codes::Code;
use super::finding::Finding;
use super::fleet::{NO_BACKUP, NO_JOB_LEFT, short_name};
use std::collections::BTreeMap;

/// Up to this many findings of one cause are shown singly, and this many of a group are named.
pub const SINGLE_MAX: usize = 3;

/// The findings in their order, with each large group in the place of its first.
pub fn grouped<'a>(findings: impl IntoIterator<Item = &'a Finding>) -> Vec<Finding> {
    let findings = Vec::from_iter(findings);
    let mut groups = BTreeMap::<_, Vec<&Finding>>::new();
    for finding in findings.iter().filter(|finding| !finding.cause.is_empty()) {
        groups.entry((finding.code, &finding.cause)).or_default().push(finding);
    }
    let shown = |finding: &Finding| match groups.get(&(finding.code, &finding.cause)) {
        Some(group) if group.len() > SINGLE_MAX => std::ptr::eq(group[0], finding).then(|| summarize(group)),
        _ => Some(finding.clone()),
    };
    findings.iter().filter_map(|finding| shown(finding)).collect()
}

/// Names the first few, and counts the others.
pub fn some_names<T: AsRef<str>>(names: &[T], named: usize) -> String {
    let first = Vec::from_iter(names.iter().take(named).map(AsRef::as_ref)).join(", ");
    match names.len().saturating_sub(named) {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}

fn summarize(group: &[&Finding]) -> Finding {
    let Finding { code, cause, .. } = group[0];
    let all = group.len();
    let what = match (code, Cause::named(cause)) {
        (_, Some(cause)) => format!("{all} jobs failed because {}", cause.text()),
        (Code::JobFailed, _) => format!("{all} jobs failed"),
        (Code::JobIncomplete, _) => format!("{all} jobs made an incomplete backup"),
        (Code::RpoMissed, _) if cause == NO_JOB_LEFT => {
            format!("{all} machines have no job and no recent backup")
        }
        (Code::RpoMissed, _) => format!("{all} jobs are overdue"),
        (Code::JobPaused, _) => format!("{all} jobs are paused"),
        (Code::JobNew, _) if cause == NO_BACKUP => format!("{all} machines have no backup and no job"),
        (Code::JobNew, _) => format!("{all} jobs have no backup yet"),
        _ => format!("in {all} cases, {}", code.headline()),
    };
    let next = match group[0].is_of_job() {
        true => format!("list them: farshore status --state {}", cause.replace('_', "-").to_lowercase()),
        false => format!("list them: farshore cluster explain {}", code.name()),
    };
    let names = some_names(&Vec::from_iter(group.iter().map(|finding| short_name(finding))), SINGLE_MAX);
    Finding::new(*code, format!("{what}: {names}"), next).because(cause)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Subject;

    #[test]
    fn only_many_findings_of_one_cause_are_folded_and_none_is_lost() {
        let failed = |at: usize, cause: &str| {
            Subject::job(&format!("m{at}.etc"), "r").finding(Code::JobFailed, "failed", "").because(cause)
        };
        let causes = [("source", 60), ("before_hook", 3), ("", 5)];
        let all = Vec::from_iter(
            causes.into_iter().flat_map(|(cause, count)| (0..count).map(move |at| failed(at, cause))),
        );
        let shown = grouped(&all);
        let text = "60 jobs failed because the source is missing, empty or unreadable: m0.etc, m1.etc, m2.etc and 57 more";
        assert_eq!((&*shown[0].text, &*shown[0].next), (text, "list them: farshore status --state source"));
        assert_eq!(shown[1..], all[60..]);
    }
}
