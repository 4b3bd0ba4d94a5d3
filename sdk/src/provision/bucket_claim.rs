//! A node's claim to its bucket. A full bucket may refuse even the name of a new owner. The node then uses it
//! under the old name, and tries again at each start.

use farshore_core::host::Disk;
use farshore_node::disk::bucket::BucketDisk;
use std::io::{self, ErrorKind};

/// The file in the data directory that holds the old name.
const PREDECESSOR_FILE: &str = "predecessor";
const NAME_BYTES_MAX: usize = 1 << 10;

pub(crate) async fn take_over(bucket: &BucketDisk, owner: String, data_dir: &dyn Disk) -> io::Result<()> {
    let Err(refusal) = bucket.take_over(owner).await else { return Ok(()) };
    tracing::warn!(%refusal, "the bucket's last owner is locked out only once it takes writes again");
    let (_, name) = Disk::open(bucket, "owner", NAME_BYTES_MAX).await?.ok_or(refusal)?;
    data_dir.remove(PREDECESSOR_FILE).await?;
    data_dir.write_slot(PREDECESSOR_FILE, 0, &name).await
}

pub(super) async fn claim(bucket: BucketDisk, owner: String, data_dir: &dyn Disk) -> io::Result<BucketDisk> {
    let denial = match bucket.clone().claimed_by(owner.clone()).await {
        Err(why) if why.kind() == ErrorKind::PermissionDenied => why,
        claimed => return claimed,
    };
    let (_, name) = data_dir.open(PREDECESSOR_FILE, NAME_BYTES_MAX).await?.ok_or(denial)?;
    let name = String::from_utf8_lossy(&name).trim().to_owned();
    if name.is_empty() {
        return bucket.claimed_by(owner).await;
    }
    let inherited = bucket.claimed_by(name).await?;
    match inherited.take_over(owner.clone()).await {
        Ok(()) => inherited.claimed_by(owner).await,
        Err(_) => Ok(inherited),
    }
}
