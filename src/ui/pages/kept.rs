//! Works out why each snapshot is kept: by the repository's policy, or else by the rules of its job.

use crate::agent::lease;
use crate::agent::state;
use crate::args::Global;
use crate::context::filter::parse_filter;
use crate::context::retention::{parse_rules, parse_series};
use crate::context::series::{job_of, machine_of};
use crate::jobs::file::JobsFile;
use crate::jobs::view::JobView;
use crate::ui::failure::Result;
use farshore_client::retention::{self, ForgetPlan, Keep};
use farshore_client::{Repository, Snapshot, list::Filter};
use farshore_core::catalogue::RepoSettings;
use farshore_core::id::SnapshotId;
use farshore_core::retention::{Reason, Verdict};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Kept {
    /// The stored policy in words, if there is one.
    pub policy: Option<String>,
    /// The reasons of the rules that apply to each snapshot. They are empty if none keeps it.
    pub reasons: BTreeMap<SnapshotId, Vec<String>>,
}

impl Kept {
    pub async fn load(
        repository: &Repository,
        all: &[Snapshot],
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
        let views = JobView::of_cluster(&file, global);
        for (job, _) in file
            .config
            .jobs
            .iter()
            .zip(&views)
            .filter(|(_, view)| view.repository == repository.name().as_str())
        {
            let (name, machine) =
                (lease::cluster_name(job, &file.config.global(global, job)), lease::host(job));
            let is_own = |s: &&Snapshot| {
                job_of(&s.info) == Some(job.name.as_str()) && machine_of(&s.info.host) == machine_of(&machine)
            };
            let record = state::peek(&file.config.state).remove(&job.name).unwrap_or_default();
            let series = parse_series(&record.results(&file.config.state, &job.name, 0).groups)?;
            if job.keep.is_empty() {
                let reason = || vec![format!("job {} keeps every snapshot", job.name)];
                kept.reasons.extend(all.iter().filter(is_own).map(|snapshot| (snapshot.id, reason())));
            }
            let hosts = BTreeSet::from_iter(all.iter().filter(is_own).map(|snapshot| &snapshot.info.host));
            for args in hosts.into_iter().filter_map(|host| job.forget(&name, host)) {
                let (keep, filter) = (parse_rules(&args)?, parse_filter(args.filter.into())?);
                kept.reasons.extend(reasons(&repository.plan_forget_series(&keep, &filter, &series).await?));
            }
        }
        Ok(kept)
    }
}

/// Locks are shown on their own.
fn reasons(plan: &ForgetPlan) -> impl Iterator<Item = (SnapshotId, Vec<String>)> {
    let texts = |verdict: &Verdict| {
        let all = verdict.reasons.iter().zip(plan.reasons(verdict));
        all.filter(|(reason, _)| !matches!(reason, Reason::Locked { .. })).map(|(_, text)| text).collect()
    };
    plan.groups
        .iter()
        .flat_map(|group| &group.rows)
        .map(move |(snapshot, verdict)| (snapshot.id, texts(verdict)))
}
