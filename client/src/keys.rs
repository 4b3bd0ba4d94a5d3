//! The secrets that open a repository, and the keys that hold them. A put-only key can only add snapshots.

#[doc(inline)]
pub use crate::{
    client::{Access, Key, NewKey, PutOnly, SealedRepository},
    crypto::{BadRecoveryKey, KdfParams, SlotId, SlotInfo, SlotKind, SlotNote},
};
