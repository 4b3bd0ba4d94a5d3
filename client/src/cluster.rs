//! How a [`Client`](crate::Client) reaches its cluster, and what the cluster reports of itself.

#[doc(inline)]
pub use crate::{
    api::{ClusterStatus, LateJob, NodeStatus, RepairStatus, Topology, UrgentRepair},
    cache::Cache,
    client::{Freshness, Histories, OtherHistory},
    fetch::{ReadStats, rate_limit::Limits},
    format::{Compression, RepoConfig, config::ChunkSizes},
};
#[doc(inline)]
pub use farshore_core::{
    host::{Host, real::client_host},
    retry::Retry,
    topology::Region,
};
#[doc(inline)]
pub use farshore_proto::profile::Profile;
