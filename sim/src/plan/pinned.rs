//! Regression scenarios: small plans in `sim/scenarios` that each reproduce a bug found by the
//! simulator. The tests run all of them. Some mutants reintroduce those bugs, and the plans must
//! catch them (`mutants.rs`).

use super::script::Script;
use super::{BadPlan, Plan};

/// The name and JSON text of some pinned plans. Its length is public, so [`all`] has the rest.
pub const PINNED: [(&str, &str); 19] = [
    ("backup-fills-last-node", include_str!("../../scenarios/backup-fills-last-node.json")),
    ("corrupt-copy-on-full-node", include_str!("../../scenarios/corrupt-copy-on-full-node.json")),
    ("destroyed-voter-clock", include_str!("../../scenarios/destroyed-voter-clock.json")),
    ("failed-image", include_str!("../../scenarios/failed-image.json")),
    ("failed-index", include_str!("../../scenarios/failed-index.json")),
    ("give-up-at-once", include_str!("../../scenarios/give-up-at-once.json")),
    ("last-voter-migrates", include_str!("../../scenarios/last-voter-migrates.json")),
    ("late-opening", include_str!("../../scenarios/late-opening.json")),
    ("lead-on", include_str!("../../scenarios/lead-on.json")),
    ("leader-removes-itself", include_str!("../../scenarios/leader-removes-itself.json")),
    ("merged-region-is-full", include_str!("../../scenarios/merged-region-is-full.json")),
    ("outdated-policy", include_str!("../../scenarios/outdated-policy.json")),
    ("prune-beside-backup", include_str!("../../scenarios/prune-beside-backup.json")),
    ("recode-on-full-node", include_str!("../../scenarios/recode-on-full-node.json")),
    ("renew-ending", include_str!("../../scenarios/renew-ending.json")),
    ("spoilt-stays", include_str!("../../scenarios/spoilt-stays.json")),
    ("unflushed-vote", include_str!("../../scenarios/unflushed-vote.json")),
    ("unreadable-fresh-disk", include_str!("../../scenarios/unreadable-fresh-disk.json")),
    ("unreadable-place-marks", include_str!("../../scenarios/unreadable-place-marks.json")),
];

const FURTHER: &[(&str, &str)] = &[
    ("all-nodes-replaced", include_str!("../../scenarios/all-nodes-replaced.json")),
    ("brief-policy", include_str!("../../scenarios/brief-policy.json")),
    ("compaction-over-budget", include_str!("../../scenarios/compaction-over-budget.json")),
    ("confirmed-without-stores", include_str!("../../scenarios/confirmed-without-stores.json")),
    ("export-after-cut-log", include_str!("../../scenarios/export-after-cut-log.json")),
    ("export-weaker-than-policy", include_str!("../../scenarios/export-weaker-than-policy.json")),
    ("first-export-fails", include_str!("../../scenarios/first-export-fails.json")),
    ("garbage-beside-wide-pack", include_str!("../../scenarios/garbage-beside-wide-pack.json")),
    ("store-emptied", include_str!("../../scenarios/store-emptied.json")),
    ("files-away", include_str!("../../scenarios/files-away.json")),
    ("machine-rolled-back", include_str!("../../scenarios/machine-rolled-back.json")),
    ("joint-voters-destroyed", include_str!("../../scenarios/joint-voters-destroyed.json")),
    ("patched-file-outlives-base", include_str!("../../scenarios/patched-file-outlives-base.json")),
    ("repair-undone", include_str!("../../scenarios/repair-undone.json")),
    ("retired-before-rebuild", include_str!("../../scenarios/retired-before-rebuild.json")),
    ("same-code-other-spread", include_str!("../../scenarios/same-code-other-spread.json")),
    ("old-copy-of-second-holder", include_str!("../../scenarios/old-copy-of-second-holder.json")),
    ("slow-failed-compaction", include_str!("../../scenarios/slow-failed-compaction.json")),
    ("sole-voter-rolled-back", include_str!("../../scenarios/sole-voter-rolled-back.json")),
    ("suspect-last-shard", include_str!("../../scenarios/suspect-last-shard.json")),
    ("undelete-retried-at-once", include_str!("../../scenarios/undelete-retried-at-once.json")),
    ("voters-shrink-to-dead", include_str!("../../scenarios/voters-shrink-to-dead.json")),
];

/// The name and JSON text of every pinned scenario.
pub fn all() -> impl Iterator<Item = (&'static str, &'static str)> {
    PINNED.into_iter().chain(FURTHER.iter().copied())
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
