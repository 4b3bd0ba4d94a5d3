//! Calls for maintenance settings (`Upkeep` on the wire) and for the verification records of moved
//! data.

use super::auth::Gate;
use super::internal;
use super::progress::ProgressSender;
use crate::catalogue::{CatalogueError, View};
use crate::maintain::context::NodeContext;
use crate::maintain::repair::verify::verify_shards;
use farshore_core::catalogue::{Command, PackRecord, Subject, Verification};
use farshore_core::limits::PAGE_ROWS_MAX;
use farshore_proto::status::ApiError;
use farshore_proto::tls::Caller;
use farshore_proto::wire;

/// Returns the current maintenance settings.
pub(crate) async fn get_settings(ctx: &NodeContext) -> Result<wire::Upkeep, ApiError> {
    ctx.consensus.read_index().await?;
    Ok(ctx.view().map_err(internal)?.upkeep().map_err(internal)?.into())
}

/// Replaces all maintenance settings.
pub(crate) async fn set_settings(
    ctx: &NodeContext,
    gate: &Gate,
    caller: Caller,
    request: wire::Upkeep,
) -> Result<wire::Upkeep, ApiError> {
    let command = Command::SetUpkeep { upkeep: request.try_into()? };
    gate.submit(ctx, caller, command).await?;
    get_settings(ctx).await
}

/// Lists the verification records, and the subjects that still have stripes to verify.
pub(crate) async fn list_verifications(ctx: &NodeContext) -> Result<wire::ListVerificationsReply, ApiError> {
    ctx.consensus.read_index().await?;
    let view = ctx.view().map_err(internal)?;
    let mut records = Vec::new();
    let mut waiting = Vec::new();
    for (number, row) in view.verifications().map_err(internal)? {
        records.push(record(&view, number, &row)?);
    }
    for subject in view.moved_subjects().map_err(internal)? {
        let stripes = view.moved(subject, None, PAGE_ROWS_MAX).map_err(internal)?.len() as u64;
        waiting.push(wire::VerificationWaiting { name: name(&view, subject)?, stripes });
    }
    Ok(wire::ListVerificationsReply { records, catalogue_ms: view.time_ms(), waiting })
}

fn name(view: &View, subject: Subject) -> Result<String, ApiError> {
    let name = match subject {
        Subject::Node(id) => view.node(id).map_err(internal)?.map(|node| node.name.to_string()),
        Subject::Repository(id) => view.repo(id).map_err(internal)?.map(|repo| repo.name.to_string()),
    };
    Ok(name.unwrap_or_default())
}

fn record(view: &View, number: u64, row: &Verification) -> Result<wire::Verification, ApiError> {
    let (node, repo) = match row.subject {
        Subject::Node(node) => (node.0, Vec::new()),
        Subject::Repository(repo) => (0, repo.as_bytes().to_vec()),
    };
    Ok(wire::Verification {
        number,
        node,
        repo: repo.into(),
        name: name(view, row.subject)?,
        begun_ms: row.begun_ms,
        ended_ms: row.ended_ms.unwrap_or(0),
        stripes: row.stripes,
        good: row.good,
        short: row.short,
        weakest: row.weakest.map(i32::from),
    })
}

/// Checks the stripes of a verification record. With `read`, every holder re-reads its shard.
pub(crate) async fn check_verification(
    ctx: &NodeContext,
    request: wire::CheckVerificationRequest,
    sender: ProgressSender<wire::CheckVerificationProgress>,
) -> Result<wire::CheckVerificationProgress, ApiError> {
    ctx.consensus.read_index().await?;
    let view = ctx.view().map_err(internal)?;
    let number = request.number;
    let known = view.verifications().map_err(internal)?.into_iter().find(|(known, _)| *known == number);
    let (_, row) = known.ok_or_else(|| ApiError::NotFound(format!("there is no record {number}")))?;
    let mut found = wire::VerificationCheck { read: request.read, ..Default::default() };
    found.record = Some(record(&view, number, &row)?);
    let mut after = None;
    let mut looked = 0;
    loop {
        // Use a new view for each page, because reading may take long.
        let view = ctx.view().map_err(internal)?;
        let page = view.verified_stripes(number, after, STRIPES_PER_PAGE).map_err(internal)?;
        for (no, stripe) in &page {
            let pack = view.pack(*no).map_err(internal)?.filter(|pack| pack.stripe.id == stripe.stripe);
            looked += 1;
            let Some(pack) = pack else {
                found.gone += 1;
                continue;
            };
            if pack.stripe.generation == stripe.generation {
                found.unchanged += 1
            } else {
                found.changed += 1
            }
            let good = good(ctx, &view, &pack, request.read).await.map_err(internal)?;
            let spare = good as i32 - pack.stripe.scheme.k() as i32;
            found.good += good;
            found.short += pack.stripe.shards.len() as u64 - good;
            found.weakest = Some(found.weakest.map_or(spare, |weakest| weakest.min(spare)));
            sender.progress(wire::CheckVerificationProgress { looked, total: row.stripes, found: None });
        }
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        tokio::task::yield_now().await;
    }
    Ok(wire::CheckVerificationProgress { looked, total: row.stripes, found: Some(found) })
}

/// Stripes checked per view.
const STRIPES_PER_PAGE: usize = 64;

/// Counts the shards that pass verification or, without `read`, that are on nodes neither lost nor
/// retired.
async fn good(ctx: &NodeContext, view: &View, pack: &PackRecord, read: bool) -> Result<u64, CatalogueError> {
    if read {
        return Ok(verify_shards(ctx, pack).await?.count_ones().into());
    }
    let mut good = 0;
    for node in pack.stripe.shards.iter().filter_map(|shard| shard.node) {
        good += u64::from(view.node(node)?.is_some_and(|node| node.state.counts()));
    }
    Ok(good)
}
