//! The paths under which an earlier release offered these modules.

#[doc(hidden)]
pub use super::denials as refused;
#[doc(hidden)]
pub use super::export::schedule as exporter;
#[doc(hidden)]
pub use super::gc::collect;
#[doc(hidden)]
pub use super::gc::compact;
#[doc(hidden)]
pub use super::gc::orphans;
#[doc(hidden)]
pub use super::gc::retention as retain;
#[doc(hidden)]
pub use super::gc::sweep;
#[doc(hidden)]
pub use super::leases as lease;
#[doc(hidden)]
pub use super::membership::failure_detector as health;
#[doc(hidden)]
pub use super::membership::feature_level as raise;
#[doc(hidden)]
pub use super::membership::heartbeat as pulse;
#[doc(hidden)]
pub use super::membership::retire as leave;
#[doc(hidden)]
pub use super::membership::slow_nodes as slow;
#[doc(hidden)]
pub use super::redundancy as survey;
#[doc(hidden)]
pub use super::repair::budget;
#[doc(hidden)]
pub use super::repair::executor as execute;
#[doc(hidden)]
pub use super::repair::local_io as near;
#[doc(hidden)]
pub use super::repair::rebuild as build;
#[doc(hidden)]
pub use super::repair::scheduler as lead;
#[doc(hidden)]
pub use super::repair::throttle as foreground;
#[doc(hidden)]
pub use super::repair::throughput as speed;
#[doc(hidden)]
pub use super::repair::verify;
#[doc(hidden)]
pub use super::scrub::catalogue as proof;
#[doc(hidden)]
pub use super::scrub::suspects as report;
