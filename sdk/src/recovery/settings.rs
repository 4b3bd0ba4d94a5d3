//! Brings back the settings of the lost machine. What the user gives takes precedence.

use crate::error::Error;
use crate::process::warn;
use crate::store::Store;
use crate::up::description::{Description, store_options};
use crate::up::note;
use crate::up::state::State;
use farshore_bucket::lock_period::LockPeriod;
use farshore_bucket::versioned::{Version, VersionedBucket};
use farshore_client::fetch::rate_limit::Limits;
use farshore_core::topology::Region;
use farshore_core::units::DAY_MS;
use farshore_node::offline::NodeDir;
use futures_util::future::join_all;
use std::io::{self, ErrorKind};

/// Completes `state` and the `stores`, in which `found` are the nodes. Returns the newest description.
pub(super) async fn recover(
    state: &mut State,
    stores: &mut [(Region, Store)],
    found: &[Vec<NodeDir>],
    at_ms: Option<u64>,
) -> Result<Option<Description>, Error> {
    let mut used = Vec::from_iter(
        stores.iter_mut().zip(found).filter_map(|(store, nodes)| Some((store, nodes.first()?))),
    );
    let copies = join_all(used.iter().map(async |((label, store), _)| {
        let unreadable = |why: &Error| warn(&format!("cannot read the settings in store {label}: {why}"));
        note::read(store, at_ms).await.inspect_err(unreadable).ok()?
    }))
    .await;
    let newest = copies.iter().flatten().max_by_key(|copy| copy.written_ms);
    newest.inspect(|newest| fill_valid(newest, state));
    for (((label, store), node), own) in used.iter_mut().zip(&copies) {
        let given = store_options(store);
        let recorded = newest.and_then(|newest| newest.options_of(label, own.as_ref()));
        for (key, value) in recorded.into_iter().flatten().filter(|(key, _)| !given.contains_key(*key)) {
            if let Err(why) = set_option(store, key, value) {
                warn(&format!("store {label} does not get its {key}={value} back: {why}"));
            }
        }
        if store.lock.is_none() {
            match infer_lock(label, store, node, at_ms).await {
                // A record without a lock is evidence enough.
                _ if recorded.is_some() => {}
                inferred => inferred?.iter().for_each(|doubt| warn(doubt)),
            }
        }
    }
    Ok(newest.cloned())
}

/// A setting that this release does not take must neither prevent a recovery nor cost the other settings.
fn fill_valid(description: &Description, state: &mut State) {
    let mut try_fill = |part: &Description| {
        let mut changed = state.clone();
        part.fill(&mut changed);
        validate(changed.clone()).map(|()| *state = changed)
    };
    // Some settings are valid only together.
    if try_fill(description).is_ok() {
        return;
    }
    let Description { machine, limit_upload, limit_download, settings, .. } = description.clone();
    let none = Description::default;
    let flags = [
        Description { machine, ..none() },
        Description { limit_upload, ..none() },
        Description { limit_download, ..none() },
    ];
    let settings = settings.into_iter().map(|setting| Description { settings: [setting].into(), ..none() });
    for why in flags.into_iter().chain(settings).filter_map(|part| try_fill(&part).err()) {
        warn(&format!("a setting of the lost machine does not come back: {why}"));
    }
}

fn validate(mut state: State) -> Result<(), Error> {
    state.machine.as_deref().map(crate::stores::machines::parse_name).transpose().map_err(Error::failure)?;
    for limit in state.limit_upload.iter().chain(&state.limit_download) {
        limit.parse::<Limits>().map_err(Error::failure)?;
    }
    state.add("any/any".parse().map_err(Error::failure)?, Store::default(), Vec::new(), false)?;
    crate::up::layout::check("/".as_ref(), &state)
}

/// A description must not redirect a store's requests, which carry its keys.
fn set_option(store: &mut Store, key: &str, value: &str) -> Result<(), String> {
    let mut changed = store.clone();
    changed.set(key, value)?;
    store_options(&changed)
        .contains_key(key)
        .then(|| *store = changed)
        .ok_or("it is part of the address".into())
}

/// Earlier releases wrote no description, so the locks themselves must tell. Returns a doubt that remains.
async fn infer_lock(
    label: &Region,
    store: &mut Store,
    node: &NodeDir,
    at_ms: Option<u64>,
) -> Result<Option<String>, Error> {
    let Some(bucket) = store.versioned().await? else { return Ok(None) };
    let unknown = |why: io::Error| format!("cannot tell whether store {label} was locked: {why}");
    match observed_period(&bucket, &node.prefix, at_ms.unwrap_or(u64::MAX)).await {
        Ok(period) => store.lock = period,
        Err(why) if why.kind() == ErrorKind::Other || bucket.offers_locks().await => {
            let advice = "Nothing was changed; try again, or give it with lock=30d or lock=off";
            return Err(Error::failure(format!("{}. {advice}", unknown(why))));
        }
        // Many keys of buckets without locks have no right to ask.
        Err(why) if why.kind() == ErrorKind::PermissionDenied => {
            let advice = "If it was, give it again with lock=30d and a key that may lock";
            return Ok(Some(format!("{}. {advice}", unknown(why))));
        }
        // The server has no versions or no locks.
        Err(_) => {}
    }
    if let Some(period) = store.lock {
        warn(&format!("store {label} gets lock={period}, which is estimated from its newest lock"));
    } else if bucket.offers_locks().await {
        warn(&format!(
            "store {label} has Object Lock, but no lock is set or extended; give it again with lock=30d"
        ));
    }
    Ok(None)
}

/// The period with which a node's newest shard was locked, unless that is the bucket's default retention.
async fn observed_period(
    bucket: &VersionedBucket,
    prefix: &str,
    at_ms: u64,
) -> io::Result<Option<LockPeriod>> {
    let lock = newest_lock(bucket, &format!("{prefix}shards/"), ".shard", at_ms).await?;
    let Some((until_ms, span_ms @ 1..)) = lock else { return Ok(None) };
    let default = newest_lock(bucket, &format!("{prefix}shards/here"), "", at_ms).await?;
    let is_default = default.is_some_and(|(_, other_ms)| other_ms.abs_diff(span_ms) < span_ms / 1_000);
    Ok(period_of(until_ms, span_ms).filter(|_| !is_default))
}

/// The end and the length of the lock of the newest object with such a name.
async fn newest_lock(
    bucket: &VersionedBucket,
    prefix: &str,
    suffix: &str,
    at_ms: u64,
) -> io::Result<Option<(u64, u64)>> {
    let mut listing = bucket.list(prefix);
    let mut newest: Option<(String, Version)> = None;
    while let Some(page) = listing.next_page().await? {
        let all = page
            .into_iter()
            .flat_map(|(name, versions)| versions.into_iter().map(move |one| (name.clone(), one)));
        let wanted = all.filter(|(name, one)| {
            name.ends_with(suffix) && one.size > Some(0) && !one.is_null() && one.created_ms <= at_ms
        });
        newest = wanted.chain(newest).max_by_key(|(_, one)| one.created_ms);
    }
    let Some((name, version)) = newest else { return Ok(None) };
    let until_ms = bucket.retention(&name, &version.id).await?;
    Ok(Some((until_ms, until_ms.saturating_sub(version.created_ms))))
}

/// The longest period that explains a lock. One of whole days ends at a multiple of its third.
fn period_of(until_ms: u64, span_ms: u64) -> Option<LockPeriod> {
    let span_ms = span_ms.min(366 * DAY_MS);
    let days = ((span_ms * 5 / 7).div_ceil(DAY_MS)..=span_ms / DAY_MS)
        .rfind(|days| until_ms.is_multiple_of(days * DAY_MS / 3));
    days.map_or(format!("{}s", span_ms.div_ceil(1_000)), |days| format!("{days}d")).try_into().ok()
}

#[test]
fn an_estimated_period_is_never_shorter_than_the_true_one() {
    for text in ["12s", "36h", "1d", "7d", "30d", "1y"] {
        let period = LockPeriod::try_from(text.to_owned()).unwrap();
        for now_ms in (0..200).map(|step| 1_800_000_000_000 + step * period.as_ms() / 7) {
            let until_ms = period.until_ms(now_ms);
            let estimate = period_of(until_ms, until_ms - now_ms).unwrap().as_ms();
            assert!((period.as_ms()..period.as_ms() * 3 / 2).contains(&estimate), "{text}: {estimate}");
        }
    }
}
