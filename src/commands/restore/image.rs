//! Restores one image to a block device or an NBD export.

use crate::args::{Global, RestoreArgs};
use crate::exit::{self, Exit};
use crate::input::filter::select_image;
use crate::input::signals::run_with_progress;
use crate::output::json::{self, Id};
use crate::output::progress::{Meter, Work};
use crate::output::terminal::{display_path, print_info};
use farshore_client::Repository;
use farshore_client::image::{BlockTarget, Written};
use farshore_client::nbd::{Export, NbdUrl};
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;
use std::sync::Arc;

pub(super) async fn run(
    repository: &Repository,
    spec: &str,
    args: &RestoreArgs,
    global: &Global,
) -> Result<u8, Exit> {
    let (snapshot, path) = select_image(repository, spec, args.filter.clone()).await?;
    let meter = Arc::new(Meter::new(global, Work::Restore));
    let image = repository.open_image(&snapshot, &path, meter.clone()).await?;
    let size = image.size();
    let dry_run = args.dry_run;
    let verifies = args.verify && !args.dry_run;
    meter.set_totals(1, size << u8::from(verifies));
    let work = async {
        let mut target = match NbdUrl::is_url(&args.target) {
            true => BlockTarget::export(&args.target.to_string_lossy().parse()?).await?,
            false => BlockTarget::device(repository.host(), &args.target)?,
        };
        if args.ignore_format {
            target.ignore_format();
        }
        let written = image.restore(&mut target, dry_run).await?;
        let wrong = if verifies { image.restore(&mut target, true).await?.bytes_differing } else { 0 };
        target.close().await;
        Ok((written, wrong))
    };
    let (Written { bytes_differing, bytes_written, .. }, wrong) = run_with_progress(&meter, work).await?;
    if wrong > 0 {
        return Err(Exit::code(
            exit::CHECK_FAILED,
            format!("chunks of {} differ from the snapshot after they were restored", Bytes(wrong)),
        ));
    }
    if global.json {
        let snapshot_id = Id::new(snapshot.id);
        json::print(&Summary {
            snapshot_id,
            total_bytes: size,
            bytes_differing,
            bytes_written,
            verified: verifies,
            dry_run,
        });
    }
    let outcome = match (dry_run, verifies) {
        (true, _) => format!("would be restored; at most {} differ", Bytes(bytes_differing)),
        (_, true) => format!("restored and verified; wrote {}", Bytes(bytes_written)),
        (_, false) => format!("restored; wrote {}", Bytes(bytes_written)),
    };
    print_info(
        global,
        &format!("{} ({}) of snapshot {} {outcome}", display_path(&path), Bytes(size), snapshot.id.short()),
    );
    exit::check_whole(image.has_gaps).map(|()| exit::OK)
}

/// The last line.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename = "summary")]
struct Summary {
    /// The snapshot.
    snapshot_id: Id,
    /// The image's size in bytes.
    total_bytes: u64,
    /// Bytes of the chunks that differed from the target.
    bytes_differing: u64,
    /// Bytes written to the target.
    bytes_written: u64,
    /// Whether the target was read back and found equal.
    verified: bool,
    /// Whether this was a dry run, which writes nothing.
    dry_run: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, tagged};

    #[test]
    fn schema_is_current() {
        let about = "A restore to a block device or an NBD export, after the status lines of any restore.";
        assert_lines("restore-image", about, &[tagged::<Summary>()]);
    }
}
