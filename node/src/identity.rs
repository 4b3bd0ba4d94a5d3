//! The `identity` file, which records the node and cluster that own a data directory. A node
//! refuses to start on another's directory, because it would serve shards and votes that are not
//! its own.

use farshore_core::host::{Disk, Entropy, publish, random};
use farshore_core::id::{ClusterId, NodeId, sum_parts};
use std::io;

/// Path of the file, relative to the data directory.
pub const IDENTITY_FILE: &str = "identity";
const IDENTITY_TEMP: &str = "identity.new";
const MAGIC: [u8; 8] = *b"FSNODE\0\x02";
/// Magic of version 1, which has no incarnation or bootstrap id.
const MAGIC_1: [u8; 8] = *b"FSNODE\0\x01";
/// Magic, cluster, node, incarnation, bootstrap id, checksum.
const LEN: usize = 8 + ClusterId::LEN + 3 * 8 + SUM;
const LEN_1: usize = 8 + ClusterId::LEN + 8 + SUM;
const SUM: usize = 16;

/// The owner of a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Identity {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The node's id.
    pub node: NodeId,
}

/// Why a data directory is refused.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The disk failed.
    #[error("read or write `{IDENTITY_FILE}` in the data directory: {0}")]
    Io(#[from] io::Error),
    /// The file is corrupt or has an unknown version.
    #[error("`{IDENTITY_FILE}` in the data directory is damaged or from a newer release")]
    Damaged,
    /// The directory belongs to another node or cluster.
    #[error("the data directory belongs to {found}, but this is {own}")]
    Foreign {
        /// The directory's owner.
        found: Identity,
        /// The node that tried to use it.
        own: Identity,
    },
}

/// Whether a data directory was new when it was claimed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Opened {
    /// It had no owner.
    Fresh,
    /// It already belonged to this node.
    Ours,
}

/// The contents of the `identity` file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Claim {
    /// The directory's owner.
    pub owner: Identity,
    /// A random number generated when the directory was first claimed. The catalogue records it to
    /// detect a wiped directory.
    pub incarnation: u64,
    /// The bootstrap id of the node's cluster, or 0 if it has none yet.
    pub formation: u64,
}

impl std::fmt::Display for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "node {} of cluster {}", self.node, self.cluster)
    }
}

impl Identity {
    /// Whether the directory has an owner.
    pub async fn is_claimed(disk: &dyn Disk) -> Result<bool, IdentityError> {
        Ok(disk.len(IDENTITY_FILE).await?.is_some())
    }

    /// Claims the directory, or checks that this node owns it. The file is written atomically and
    /// before any other, so a directory never holds state without an owner.
    pub async fn claim(
        self,
        disk: &dyn Disk,
        entropy: &dyn Entropy,
    ) -> Result<(Claim, Opened), IdentityError> {
        let fresh =
            || Claim { owner: self, incarnation: u64::from_le_bytes(random(entropy)) | 1, formation: 0 };
        let (claim, opened) = match disk.len(IDENTITY_FILE).await? {
            None => (fresh(), Opened::Fresh),
            Some(_) => match Claim::decode(&disk.read(IDENTITY_FILE, 0, LEN + 1).await?)? {
                found if found.owner != self => {
                    return Err(IdentityError::Foreign { found: found.owner, own: self });
                }
                found if found.incarnation != 0 => return Ok((found, Opened::Ours)),
                // Version 1 has no incarnation, so generate one.
                _ => (fresh(), Opened::Ours),
            },
        };
        claim.write(disk).await?;
        Ok((claim, opened))
    }
}

impl Claim {
    /// Durably sets the bootstrap id.
    pub(crate) async fn join(self, formation: u64, disk: &dyn Disk) -> Result<Claim, IdentityError> {
        let claim = Claim { formation, ..self };
        claim.write(disk).await?;
        Ok(claim)
    }

    async fn write(self, disk: &dyn Disk) -> Result<(), IdentityError> {
        let mut file = disk.create(IDENTITY_TEMP).await?;
        file.append(self.encode().into()).await?;
        Ok(publish(disk, file, IDENTITY_TEMP, IDENTITY_FILE).await?)
    }

    /// The bytes of the identity file.
    pub fn encode(self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(self.owner.cluster.as_bytes());
        for number in [self.owner.node.0, self.incarnation, self.formation] {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        bytes
    }

    /// Reads the output of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, IdentityError> {
        let (body, sum) = bytes.split_at_checked(bytes.len().saturating_sub(SUM)).unwrap_or_default();
        if checksum(body) != *sum {
            return Err(IdentityError::Damaged);
        }
        let fields = match bytes.len() {
            LEN => body.strip_prefix(&MAGIC),
            LEN_1 => body.strip_prefix(&MAGIC_1),
            _ => None,
        };
        let (cluster, numbers) = fields.ok_or(IdentityError::Damaged)?.split_at(ClusterId::LEN);
        let cluster = ClusterId::from_slice(cluster).map_err(|_| IdentityError::Damaged)?;
        let mut numbers = numbers.as_chunks().0.iter().copied().map(u64::from_be_bytes);
        let node = NodeId(numbers.next().unwrap_or(0));
        let incarnation = numbers.next().unwrap_or(0);
        let formation = numbers.next().unwrap_or(0);
        Ok(Claim { owner: Identity { cluster, node }, incarnation, formation })
    }
}

/// Clears the bootstrap id of a node that has discarded its replica. The node adopts the id of its
/// next leader, and a cluster that lost every replica may have none.
pub(crate) async fn clear_bootstrap_id(disk: &dyn Disk) -> Result<(), IdentityError> {
    if Identity::is_claimed(disk).await? {
        let claim = Claim::decode(&disk.read(IDENTITY_FILE, 0, LEN + 1).await?)?;
        claim.join(0, disk).await?;
    }
    Ok(())
}

fn checksum(body: &[u8]) -> [u8; SUM] {
    sum_parts(&[b"farshore node identity", body])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use crate::testkit::Fixtures;
    use farshore_core::host::real::OsEntropy;

    const OWNER: Identity = Identity { cluster: ClusterId([7; 16]), node: NodeId(9) };

    #[test]
    fn it_round_trips_and_every_flipped_byte_is_noticed() {
        let own = Claim { owner: OWNER, incarnation: 3, formation: 4 };
        let bytes = own.encode();
        assert_eq!(Claim::decode(&bytes).unwrap(), own);
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert!(matches!(Claim::decode(&damaged), Err(IdentityError::Damaged)), "byte {at}");
        }
        for len in 0..bytes.len() {
            assert!(Claim::decode(&bytes[..len]).is_err());
        }
    }

    /// A cluster that lost every replica may have no bootstrap id. A node that kept its old one
    /// would reject that cluster.
    #[tokio::test]
    async fn clearing_the_bootstrap_id_changes_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        clear_bootstrap_id(&disk).await.unwrap();
        assert!(!Identity::is_claimed(&disk).await.unwrap(), "an unclaimed directory stays unclaimed");
        let (claim, _) = OWNER.claim(&disk, &OsEntropy).await.unwrap();
        claim.join(4, &disk).await.unwrap();
        clear_bootstrap_id(&disk).await.unwrap();
        assert_eq!(OWNER.claim(&disk, &OsEntropy).await.unwrap(), (claim, Opened::Ours));
    }

    #[test]
    fn files_of_both_versions_are_read() {
        let mut fixtures = Fixtures::of("identity");
        let own = Claim { owner: OWNER, incarnation: 3, formation: 4 };
        assert_eq!(Claim::decode(&fixtures.kept("version 2", &own.encode())).unwrap(), own);

        let mut first = MAGIC_1.to_vec();
        first.extend_from_slice(OWNER.cluster.as_bytes());
        first.extend_from_slice(&OWNER.node.0.to_be_bytes());
        first.extend_from_slice(&checksum(&first));
        let first = fixtures.kept("version 1", &first);
        assert_eq!(Claim::decode(&first).unwrap(), Claim { owner: OWNER, incarnation: 0, formation: 0 });
        fixtures.end();
    }
}
