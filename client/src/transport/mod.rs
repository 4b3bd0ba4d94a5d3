//! gRPC clients for a cluster: the catalogue and administration APIs with failover, and direct
//! calls to individual nodes. The only user of tonic in this crate.

pub mod access;
pub mod audit;
pub(crate) mod erasure;
pub mod export;
pub mod failover;
pub mod grpc;
pub(crate) mod history;
pub mod jobs;
mod listing;
pub mod live_parts;
pub(crate) mod members;
pub mod observer;
mod operations;
pub mod queries;
pub mod quota;
pub mod recovery;
mod rpc;
pub mod scrub;
pub mod topology;

pub use grpc::GrpcCatalogue;
pub use recovery::Recovery;
pub use scrub::{NamedShard, ScrubResult};
pub use topology::{Operator, TopologyPlan};
