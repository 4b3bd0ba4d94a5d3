//! Lists the machines with their settings and findings, and predicts what other settings would do.

use super::internal;
use crate::catalogue::{CatalogueError, View};
use crate::maintain::gc::retention::expired;
use bytes::Bytes;
use farshore_core::catalogue::{Reach, Recoding, RepoRecord, RepoSettings, Right};
use farshore_core::erasure::Scheme;
use farshore_core::id::{PackNo, RepoId};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_core::policy::Policy;
use farshore_core::retention::BadPolicy;
use farshore_proto::status::ApiError;
use farshore_proto::wire;

/// `now_ms` is catalogue time.
pub(super) fn list(
    view: &View,
    request: &wire::ListMachinesRequest,
    now_ms: u64,
) -> Result<wire::ListMachinesReply, ApiError> {
    let after = (!request.after.is_empty()).then(|| RepoId::from_slice(&request.after)).transpose()?;
    let mut reply =
        wire::ListMachinesReply { settings: view.fleet_settings().map_err(internal)?, ..Default::default() };
    if !request.only_settings {
        add_page(&mut reply, view, after, now_ms).map_err(internal)?;
    }
    Ok(reply)
}

fn add_page(
    reply: &mut wire::ListMachinesReply,
    view: &View,
    after: Option<RepoId>,
    now_ms: u64,
) -> Result<(), CatalogueError> {
    let page = view.repos(after, PAGE_ROWS_MAX)?;
    let Some((first, last)) = page.rows.first().zip(page.rows.last()) else { return Ok(()) };
    reply.next = page.next.map(|id| Bytes::copy_from_slice(id.as_bytes())).unwrap_or_default();
    for repo in &page.rows {
        reply.machines.extend(describe(view, repo, now_ms)?);
    }
    for (repo, job, found) in view.job_findings(first.id, last.id)? {
        let row = wire::JobFindings {
            repo: Bytes::copy_from_slice(repo.as_bytes()),
            job,
            codes: found.codes,
            cause: found.cause,
        };
        reply.findings.push(row);
    }
    Ok(())
}

fn describe(view: &View, repo: &RepoRecord, now_ms: u64) -> Result<Option<wire::Machine>, CatalogueError> {
    let Some(role) = view.role_of_machine(repo)? else { return Ok(None) };
    let settings = view.settings(repo.id)?;
    let usage = view.quota(repo.id)?;
    let mut row = wire::Machine {
        repo: Bytes::copy_from_slice(repo.id.as_bytes()),
        name: repo.name.to_string(),
        ..Default::default()
    };
    let grants = view.grants_of_machine(repo)?;
    row.has_cluster_role = grants.allow(Right::Forget, Reach::Cluster);
    row.role = if row.has_cluster_role { grants.cluster.unwrap_or(role) } else { role }.to_string();
    row.policy = view.is_policy_chosen(repo.id)?.then(|| repo.policy.into());
    row.retention = settings.retention;
    row.lock = settings.lock.map(Into::into);
    row.quota = usage.map(|usage| usage.quota.into());
    row.stored_bytes = usage.map(|usage| usage.bytes);
    if view.jobs_of(repo.id)?.is_empty() {
        let last = view.last_good(repo.id, None, u64::MAX, |_| true)?;
        row.lacks_backup = last.is_none();
        row.unscheduled_ago_ms = last.map(|saved| now_ms.saturating_sub(saved.at_ms));
    }
    row.encrypted_snapshot =
        view.recently_encrypted(repo.id, now_ms)?.map(|id| id.short()).unwrap_or_default();
    row.admitted_ago_ms = view.admitted_ms(repo.id)?.map(|at_ms| now_ms.saturating_sub(at_ms));
    Ok(Some(row))
}

pub(super) async fn preview(
    view: &View,
    repo: RepoId,
    request: wire::PreviewSettingsRequest,
) -> Result<wire::PreviewSettingsReply, ApiError> {
    let mut reply = wire::PreviewSettingsReply::default();
    if let Some((policy, scheme)) = request.policy.zip(request.scheme) {
        let bytes = recode_bytes(view, repo, policy.try_into()?, scheme.try_into()?);
        reply.recode_bytes = bytes.await.map_err(internal)?;
    }
    if let Some(text) = request.retention {
        let policy = text.parse().map_err(|why: BadPolicy| ApiError::Invalid(why.to_string()))?;
        // The repository's lock only delays it.
        let unlocked = RepoSettings { lock: None, ..view.settings(repo).map_err(internal)? };
        reply.forgotten_snapshots = expired(view, repo, &unlocked, &policy).map_err(internal)?.len() as u64;
    }
    Ok(reply)
}

async fn recode_bytes(
    view: &View,
    repo: RepoId,
    policy: Policy,
    scheme: Scheme,
) -> Result<u64, CatalogueError> {
    let recoding = Recoding { former: policy, scheme, before: PackNo(u64::MAX) };
    let mut bytes = 0;
    let mut next = Some(PackNo(0));
    while let Some(from) = next {
        let page = view.packs(repo, from, PAGE_ROWS_MAX)?;
        for pack in page.rows.iter().filter(|pack| recoding.concerns(pack.no, pack.stripe.scheme, &policy)) {
            bytes += if view.is_condemned_pack(repo, pack.no)? { 0 } else { pack.len };
        }
        next = page.next;
        tokio::task::yield_now().await;
    }
    Ok(bytes)
}
