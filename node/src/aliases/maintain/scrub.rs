//! Released names of `maintain::scrub`.

use crate::maintain::Shared;
use crate::maintain::scrub::{shards, status};
use crate::worker::WorkFailed;
use farshore_core::id::ShardId;

#[doc(hidden)]
pub use crate::maintain::scrub::reporter::SuspectReporter as Report;
#[doc(hidden)]
pub use crate::maintain::scrub::shards::{Fault, Progress, ShardScrubber as Scrub};
#[doc(hidden)]
pub use crate::maintain::scrub::status::ScrubStatus as Standing;

#[doc(hidden)]
pub async fn pass(shared: &Shared, tell: impl FnMut(Progress)) -> Result<Progress, WorkFailed> {
    shards::scrub_all(&shared.context(), &shared.reports, tell).await
}

#[doc(hidden)]
pub async fn find_missing(shared: &Shared, tell: impl FnMut(ShardId)) -> Result<u64, WorkFailed> {
    shards::find_missing(&shared.context(), &shared.reports, tell).await
}

#[doc(hidden)]
pub async fn standing(shared: &Shared) -> Result<Standing, WorkFailed> {
    status::scrub_status(&shared.context()).await
}
