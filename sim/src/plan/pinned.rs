//! Regression scenarios: small plans in `sim/scenarios` that each reproduce a bug found by the
//! simulator. The tests run all of them. Some mutants reintroduce those bugs, and the plans must
//! catch them (`mutants.rs`).

use super::script::Script;
use super::{BadPlan, Plan};

macro_rules! scenarios {
    ($($name:literal,)*) => {
        &[$(($name, include_str!(concat!("../../scenarios/", $name, ".json")))),*]
    };
}

const PINNED: &[(&str, &str)] = scenarios![
    "all-nodes-replaced",
    "backup-fills-last-node",
    "brief-policy",
    "compaction-over-budget",
    "compaction-without-reads",
    "confirmed-without-stores",
    "corrupt-copy-on-full-node",
    "corrupt-stays",
    "destroyed-voter-clock",
    "export-after-cut-log",
    "export-weaker-than-policy",
    "failed-image",
    "failed-index",
    "files-away",
    "first-export-fails",
    "garbage-beside-wide-pack",
    "give-up-at-once",
    "joint-voters-destroyed",
    "last-voter-migrates",
    "late-opening",
    "lead-on",
    "leader-removes-itself",
    "machine-rolled-back",
    "merged-region-is-full",
    "old-copy-of-second-holder",
    "outdated-policy",
    "patched-file-outlives-base",
    "prune-beside-backup",
    "recode-on-full-node",
    "renew-ending",
    "repair-undone",
    "retired-before-rebuild",
    "same-code-other-spread",
    "slow-failed-compaction",
    "sole-voter-rolled-back",
    "store-emptied",
    "suspect-last-shard",
    "undelete-retried-at-once",
    "unflushed-vote",
    "unreadable-fresh-disk",
    "unreadable-place-marks",
    "voters-shrink-to-dead",
];

/// The name and JSON text of every pinned scenario.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    PINNED.iter().copied()
}

/// Parses the pinned plan with this name.
pub fn pinned(name: &str) -> Result<Plan, BadPlan> {
    pinned_script(name).map(|script| script.plan)
}

pub(crate) fn pinned_script(name: &str) -> Result<Script, BadPlan> {
    let found = all().find(|(known, _)| *known == name);
    Script::parse(found.map_or("no such plan is kept", |(_, text)| text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_kept_file_is_known_under_its_name_and_has_a_story() {
        let mut known = BTreeSet::new();
        for (name, text) in all() {
            let plan = Plan::parse(text).unwrap();
            assert!(plan.story.len() > 40, "{name} has no story");
            known.insert(format!("{name}.json"));
        }
        let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        #[expect(clippy::disallowed_methods, reason = "a test reads the plans that are kept")]
        let files = std::fs::read_dir(dir).unwrap();
        let there: BTreeSet<_> = files.map(|f| f.unwrap().file_name().into_string().unwrap()).collect();
        assert_eq!(there, known);
        assert!(pinned("nothing").is_err());
    }
}
