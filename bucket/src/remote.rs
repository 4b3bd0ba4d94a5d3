//! A store that is not a local directory.

use crate::lock_period::LockPeriod;
use crate::provider::{BucketOptions, Provider};
use crate::sftp_address::SftpAddress;
use farshore_core::limits::STORE_CONNECTIONS_MAX;
use std::fmt;

/// Where a node keeps its shards.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Remote {
    /// A bucket.
    Bucket(BucketOptions, ShardOptions),
    /// What rclone calls `REMOTE:PATH`.
    Rclone(String),
    /// A directory on an SFTP server.
    Sftp(SftpAddress),
}

/// How shards are stored in a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ShardOptions {
    /// The storage class of data shards, as [`storage_class`] returns it.
    pub class: Option<String>,
    /// The period of Object Lock.
    pub lock: Option<LockPeriod>,
}

impl Remote {
    /// Its options, if it is a bucket.
    pub fn bucket(&self) -> Option<&BucketOptions> {
        if let Remote::Bucket(options, _) = self { Some(options) } else { None }
    }
}

impl fmt::Display for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Remote::Bucket(options, _) => options.url.fmt(f),
            Remote::Rclone(path) => write!(f, "rclone:{path}"),
            Remote::Sftp(address) => address.fmt(f),
        }
    }
}

/// The provider's spelling of a storage class. Refuses one whose objects cannot be read at once.
pub fn storage_class(provider: Provider, text: &str) -> Result<String, String> {
    let classes: &[&str] = match provider {
        Provider::S3 => &["STANDARD", "STANDARD_IA", "ONEZONE_IA", "INTELLIGENT_TIERING", "GLACIER_IR"],
        Provider::Azure => &["Hot", "Cool", "Cold"],
        Provider::Google => &["STANDARD", "NEARLINE", "COLDLINE", "ARCHIVE"],
    };
    let class = classes.iter().find(|class| class.eq_ignore_ascii_case(&text.replace('-', "_")));
    class.map(|class| class.to_string()).ok_or_else(|| {
        format!(
            "{text:?} is no instant-access storage class, which restores and repairs need; use one of {}",
            classes.join(", ")
        )
    })
}

/// Parses the `connections` option. One connection is kept free of shards, so a store needs two.
pub fn parse_connections(text: &str) -> Result<usize, String> {
    let count = text.trim().parse().ok().filter(|count| (2..=STORE_CONNECTIONS_MAX).contains(count));
    count.ok_or_else(|| format!("connections must be a number from 2 to {STORE_CONNECTIONS_MAX}"))
}
