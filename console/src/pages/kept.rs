//! Works out why each snapshot is kept: by the repository's policy, or else by the rules of its job.

use crate::args::Global;
use crate::failure::Result;
use crate::input::filter::parse_filter;
use crate::input::retention::parse_rules;
use crate::install::identity::Identity;
use crate::jobs::agent::lease;
use crate::jobs::file::JobsFile;
use crate::jobs::view::JobView;
use farshore_client::retention::plan::Selection;
use farshore_client::retention::{self, ForgetPlan, Keep};
use farshore_client::snapshot_index::{Saved, machine_of};
use farshore_client::{Repository, list::Filter};
use farshore_core::catalogue::RepoSettings;
use farshore_core::id::SnapshotId;
use farshore_core::retention::{Reason, Rule, Verdict};
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Kept {
    /// The stored policy in words, if there is one.
    pub policy: Option<String>,
    /// The reasons of the rules that apply to each snapshot. They are empty if none keeps it.
    pub reasons: BTreeMap<SnapshotId, Vec<String>>,
}

impl Kept {
    pub(crate) async fn load(
        repository: &Repository,
        settings: &RepoSettings,
        global: &Global,
    ) -> Result<Self> {
        // No job forgets what the policy keeps, and the cluster forgets the rest.
        if let Some(policy) = retention::stored(settings)? {
            let plan =
                repository.plan_forget(&Keep { policy, ..Keep::default() }, &Filter::default()).await?;
            return Ok(Kept { policy: Some(plan.describe()), reasons: reasons(&plan).collect() });
        }
        let mut kept = Kept::default();
        let Ok(file) = JobsFile::read(None) else { return Ok(kept) };
        let index = repository.snapshot_index().await?;
        let own = Identity::read(&file.config.state).map_or(Vec::new(), |own| own.line());
        let views = JobView::of_cluster(&file, global);
        for (job, _) in file
            .config
            .jobs
            .iter()
            .zip(&views)
            .filter(|(_, view)| view.repository == repository.name().as_str())
        {
            let is_own = |one: &&Saved| {
                one.job() == Some(job.id().as_str())
                    && one.installation().is_none_or(|made| own.contains(&made.id))
            };
            let Some(newest) = index.of_machine(machine_of(&lease::host(job))).into_iter().find(is_own)
            else {
                continue;
            };
            let Some(args) = job.forget(newest.snapshot.id) else {
                let reason = || vec![format!("job {} keeps every snapshot", job.name)];
                kept.reasons.extend(index.series_of(newest).map(|one| (one.snapshot.id, reason())));
                continue;
            };
            let mut selection = Selection::default();
            selection.series_of = Some(newest.snapshot.id);
            selection.filter = parse_filter(args.filter.clone().into())?;
            kept.reasons
                .extend(reasons(&repository.plan_retention(&index, &parse_rules(&args)?, &selection).await?));
        }
        Ok(kept)
    }
}

/// Locks are shown on their own.
fn reasons(plan: &ForgetPlan) -> impl Iterator<Item = (SnapshotId, Vec<String>)> {
    let texts = |verdict: &Verdict| {
        let plain = |(reason, text): (&Reason, String)| match reason {
            Reason::Locked { .. } => None,
            Reason::Counted { rule: Rule::Last, .. } => {
                Some(format!("among the latest {}", plan.policy.keep_last))
            }
            _ => Some(text),
        };
        verdict.reasons.iter().zip(plan.reasons(verdict)).filter_map(plain).collect()
    };
    plan.groups
        .iter()
        .flat_map(|group| &group.rows)
        .map(move |(snapshot, verdict)| (snapshot.id, texts(verdict)))
}
