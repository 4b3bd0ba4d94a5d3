//! Refuses the `lock` option unless the bucket proves that it enforces locks.

use crate::error::Error;
use crate::files;
use crate::text::span;
use farshore_bucket::environment::Environment;
use farshore_bucket::provider::BucketOptions;
use farshore_bucket::versioned::VersionedBucket;
use std::path::Path;

/// In a node's data directory, names the bucket that has passed the test.
const PROVEN_FILE: &str = "lock-proven";
/// A shorter period gets a warning, because `6m` may be meant as months.
const SHORT_PERIOD_MS: u64 = 86_400_000;

pub(crate) const DEFAULT_RETENTION: &str = "its default retention keeps deleted data, which is billed until that \
    ends; remove the setting, and use lock=30d for protection";

/// Tests a bucket that is to lock its shards, which takes a few seconds. Returns warnings.
pub(crate) async fn prove(bucket: &VersionedBucket) -> Result<Vec<String>, Error> {
    let Some(period) = bucket.active_period() else { return Ok(Vec::from_iter(keeps_garbage(bucket).await)) };
    let mut warnings = bucket.prove_locks().await.map_err(|why| {
        Error::failure(format!(
            "lock={period} is refused: {why}. It needs a bucket that enforces Object Lock, and the \
             permissions in docs/one-machine/ransomware.md; lock=off goes without"
        ))
    })?;
    if period.as_ms() < SHORT_PERIOD_MS {
        warnings.push(format!(
            "its locks last only {} and take many requests; a month is lock=30d",
            span(period.as_ms())
        ));
    }
    Ok(warnings)
}

/// Why a bucket in which a test object was just deleted will keep deleted shards, if it will.
async fn keeps_garbage(bucket: &VersionedBucket) -> Option<String> {
    if bucket.has_versions() && bucket.has_default_retention().await {
        return Some(DEFAULT_RETENTION.into());
    }
    (bucket.take_refused_bytes() > 0).then(|| {
        "it refuses to delete old versions, which stay billed; unless that is meant, allow \
         s3:DeleteObjectVersion and remove any default retention"
            .into()
    })
}

/// Like [`prove`], at a node's first start with locks in this bucket.
pub(crate) async fn prove_once(
    bucket: &VersionedBucket,
    options: &BucketOptions,
    env: &Environment,
    data_dir: &Path,
) -> Result<(), Error> {
    let file = data_dir.join(PROVEN_FILE);
    let place = place(options, env);
    if bucket.active_period().is_none() || files::read(&file).is_ok_and(|proven| proven == place) {
        return Ok(());
    }
    prove(bucket).await?.iter().for_each(|warning| tracing::warn!("bucket {}: {warning}", options.url));
    files::write(&file, &place, false)
}

/// Spares a recovered node the test. Its bucket has just passed, or refuses writes and must still be read.
pub(crate) fn note_proven(options: &BucketOptions, env: &Environment, data_dir: &Path) -> Result<(), Error> {
    files::write(&data_dir.join(PROVEN_FILE), &place(options, env), false)
}

fn place(options: &BucketOptions, env: &Environment) -> String {
    format!("{} {}\n", options.url, options.endpoint.as_deref().or(env.s3_endpoint()).unwrap_or_default())
}
