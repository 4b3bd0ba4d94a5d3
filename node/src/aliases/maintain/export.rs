//! Released names of `maintain::export`.

use crate::maintain::Shared;
use crate::maintain::export::write_export;
use crate::plan::export::Export;
use crate::worker::WorkFailed;
use farshore_core::catalogue::ExportRecord;

#[doc(hidden)]
pub use crate::maintain::export::export_timeout as time_to_make;

#[doc(hidden)]
pub async fn make(shared: &Shared, what: Export) -> Result<ExportRecord, WorkFailed> {
    write_export(&shared.context(), &shared.reached, &Default::default(), what, true).await
}
