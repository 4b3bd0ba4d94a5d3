//! Released names of the storage modules.

use crate::store::{ShardStore, StoreError};
use farshore_core::id::ShardHash;
use farshore_core::shard::ShardHeader;
use std::sync::Arc;
use std::time::Duration;

pub(crate) mod store {
    #[doc(hidden)]
    pub use crate::store::{ReconcileReport as AuditReport, reset_ownership as forget_place};
}

impl ShardStore {
    #[doc(hidden)]
    pub async fn check_place(&self) -> Result<(), StoreError> {
        self.check_present().await
    }

    #[doc(hidden)]
    pub async fn keep_place(&self) -> Result<(), StoreError> {
        self.renew_ownership().await
    }

    #[doc(hidden)]
    pub fn disk_pace(&self) -> Option<Duration> {
        self.disk_latency()
    }

    #[doc(hidden)]
    pub async fn vouch(self: &Arc<Self>, header: &ShardHeader) -> Result<Option<ShardHash>, StoreError> {
        self.verify_existing(header).await
    }
}
