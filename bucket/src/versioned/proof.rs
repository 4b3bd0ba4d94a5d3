//! Proves that a bucket enforces locks. Some servers accept the requests and ignore them.

use super::{Version, VersionedBucket, is_refusal, retain_until};
use crate::failure::element;
use farshore_core::host::random;
use farshore_core::host::real::OsEntropy;
use http::Method;
use std::io;
use std::time::Duration;
use tokio::time::sleep;

/// Starts the name of a test object.
pub const PROBE_PREFIX: &str = "lock-probe-";

/// The locks of the test object, in seconds. The next is tried if one ends before the test does.
const LOCKS_S: [u64; 3] = [4, 16, 64];

impl VersionedBucket {
    /// Locks a small object for a few seconds, tries to get rid of it, and deletes it once the lock
    /// has ended. Returns warnings about the bucket's settings.
    pub async fn prove_locks(&self) -> io::Result<Vec<String>> {
        let name = format!("{PROBE_PREFIX}{:016x}", u64::from_le_bytes(random(&OsEntropy)));
        self.versions_of(&name).await?;
        let mut result = Ok(());
        let mut is_removed = true;
        for seconds in LOCKS_S {
            let until_ms = (self.checked_now_ms()? / 1_000 + seconds) * 1_000;
            result = self.test_lock(&name, until_ms).await;
            let was_in_time = self.now_ms()? < until_ms;
            is_removed = self.remove_probe(&name, until_ms + 1_000).await?;
            if result.is_ok() || was_in_time {
                break;
            }
        }
        result?;
        let mut warnings = Vec::new();
        if self.is_versioning_enabled().await.is_err() {
            warnings.push("it does not say whether it is versioned, which a rollback asks; allow s3:GetBucketVersioning, or readBuckets on B2".into());
        }
        if !is_removed {
            warnings.push("it refuses to delete versions whose lock has ended, so garbage stays; allow s3:DeleteObjectVersion".into());
        }
        if self.has_default_retention().await {
            warnings.push("its default retention also locks the small files that nodes rewrite all day; remove that setting".into());
        }
        Ok(warnings)
    }

    /// Whether the bucket says that it locks every new object.
    pub async fn has_default_retention(&self) -> bool {
        self.ask(Method::GET, None, "object-lock=").await.is_ok_and(|xml| element(&xml, "Mode").is_some())
    }

    /// Whether the bucket says that it supports locks.
    pub async fn offers_locks(&self) -> bool {
        let settings = self.ask(Method::GET, None, "object-lock=").await;
        settings.is_ok_and(|xml| element(&xml, "ObjectLockEnabled") == Some("Enabled"))
    }

    async fn test_lock(&self, name: &str, until_ms: u64) -> io::Result<()> {
        let require =
            |holds: bool, fault: &str| if holds { Ok(()) } else { Err(self.error(&io::Error::other(fault))) };
        self.put_with(name, "probe".into(), retain_until(until_ms)?).await?;
        let written = self.versions_of(name).await?.pop().unwrap_or_default();
        let id = &written.id;
        let extended_ms = until_ms + 1_000;
        require(written.size.is_some() && !written.is_null(), "it is not versioned")?;
        require(self.retention(name, id).await? >= until_ms, "it ignores the lock of an upload")?;
        // Many servers give times in seconds.
        sleep(Duration::from_secs(1)).await;
        self.set_retention(name, id, extended_ms).await?;
        require(self.retention(name, id).await? >= extended_ms, "it does not extend a lock")?;
        self.set_retention(name, id, until_ms)
            .await
            .or_else(|why| if is_refusal(&why) { Ok(()) } else { Err(why) })?;
        require(self.retention(name, id).await? >= extended_ms, "it lets a lock be shortened")?;
        self.delete(name, id).await?;
        let kept = self.versions_of(name).await?.into_iter().find(|version| version.id == *id);
        require(kept.is_some(), "it deletes a locked version")?;
        let is_dated = kept.is_some_and(|kept| kept.created_ms == written.created_ms);
        require(is_dated, "it changes a version's time when its lock is extended, which defeats --as-of")
    }

    /// False if a version remains after its lock has ended at `until_ms`.
    async fn remove_probe(&self, name: &str, until_ms: u64) -> io::Result<bool> {
        for version in self.versions_of(name).await? {
            if !self.delete(name, &version.id).await? {
                sleep(Duration::from_millis((until_ms + 500).saturating_sub(self.now_ms()?))).await;
                if !self.delete(name, &version.id).await? {
                    return self.hide(name).await.map(|()| false);
                }
            }
        }
        Ok(true)
    }

    /// The versions of one name, the oldest first.
    pub async fn versions_of(&self, name: &str) -> io::Result<Vec<Version>> {
        Ok(self.list(name).collect().await?.remove(name).unwrap_or_default())
    }
}
