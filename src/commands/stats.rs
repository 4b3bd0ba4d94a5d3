//! `farshore stats`: counts files and bytes.

use crate::args::{Filter as FilterArgs, Global, StatsArgs, StatsMode};
use crate::exit::{self, Exit};
use crate::input::filter::select_snapshots;
use crate::input::profile;
use crate::input::signals::interruptible;
use crate::output::json;
use farshore_client::stats::Mode;
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

/// Runs `farshore stats`.
pub async fn run(args: StatsArgs, global: &Global) -> Result<u8, Exit> {
    let mode = match args.mode {
        StatsMode::RestoreSize => Mode::RestoreSize,
        StatsMode::FilesByContents => Mode::FilesByContents,
        StatsMode::BlobsPerFile => Mode::BlobsPerFile,
        StatsMode::RawData => return raw_data(args, global).await,
    };
    let repository = profile::open(global).await?;
    let snapshots = select_snapshots(&repository, &args.snapshots, args.filter).await?;
    let s = interruptible(repository.stats(&snapshots, mode)).await?;
    if global.json {
        json::print(&Totals {
            total_size: s.bytes,
            total_file_count: s.files,
            total_blob_count: s.blobs,
            snapshots_count: s.snapshots,
        });
        return Ok(exit::OK);
    }
    println!("Snapshots:  {}", s.snapshots);
    println!("{}  {}", if mode == Mode::RestoreSize { "Entries:  " } else { "Files:    " }, s.files);
    if mode == Mode::BlobsPerFile {
        println!("Chunks:     {}", s.blobs);
    }
    println!("Size:       {}", Bytes(s.bytes));
    Ok(exit::OK)
}

async fn raw_data(args: StatsArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let FilterArgs { host, tag, path } = &args.filter;
    // Without a filter, everything stored is counted, including data that no snapshot needs.
    let anywhere = host.is_empty() && std::env::var_os("FARSHORE_HOST").is_none_or(|host| host.is_empty());
    let all = args.snapshots.is_empty() && anywhere && tag.is_empty() && path.is_empty();
    let chosen = select_snapshots(&repository, &args.snapshots, args.filter).await?;
    let s = if all {
        interruptible(repository.stored()).await?
    } else {
        interruptible(repository.stored_for(&chosen)).await?
    };
    let snapshots = chosen.len();
    if global.json {
        let totals = Totals {
            total_size: s.bytes,
            total_file_count: 0,
            total_blob_count: s.blobs,
            snapshots_count: snapshots as u64,
        };
        json::print(&RawData { totals, packs: s.packs, shard_bytes: s.shard_bytes });
        return Ok(exit::OK);
    }
    println!("Snapshots:  {snapshots}");
    if !profile::is_plain(global) {
        println!("Packs:      {}", s.packs);
    }
    println!("Chunks:     {}", s.blobs);
    println!("Size:       {} compressed and encrypted", Bytes(s.bytes));
    println!("In stores:  {} with parity", Bytes(s.shard_bytes));
    Ok(exit::OK)
}

/// The result of every mode except raw-data.
#[derive(Serialize, JsonSchema)]
struct Totals {
    /// Bytes that a restore would write, of distinct contents, or stored, depending on --mode.
    total_size: u64,
    /// Number of entries, or of files with distinct contents; 0 for raw-data.
    total_file_count: u64,
    /// Number of chunks; 0 in the modes that do not count them.
    total_blob_count: u64,
    /// Number of snapshots counted.
    snapshots_count: u64,
}

/// The result of --mode raw-data.
#[derive(Serialize, JsonSchema)]
struct RawData {
    #[serde(flatten)]
    totals: Totals,
    /// Number of packs that hold the data.
    packs: u64,
    /// Bytes used on the nodes, including parity.
    shard_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, untagged};

    #[test]
    fn schema_is_current() {
        assert_lines("stats", "One line with the totals.", &[untagged::<Totals>(), untagged::<RawData>()]);
    }
}
