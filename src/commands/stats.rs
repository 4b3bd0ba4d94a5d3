//! `farshore stats`: counts files and bytes.

use crate::args::{Filter as FilterArgs, Global, StatsArgs, StatsMode};
use crate::context::filter::chosen;
use crate::context::profile;
use crate::context::signals::interruptible;
use crate::exit::{self, Exit};
use farshore_client::stats::Mode;
use farshore_core::units::Bytes;
use serde_json::json;

/// Runs `farshore stats`.
pub async fn run(args: StatsArgs, global: &Global) -> Result<u8, Exit> {
    let mode = match args.mode {
        StatsMode::RestoreSize => Mode::RestoreSize,
        StatsMode::FilesByContents => Mode::FilesByContents,
        StatsMode::BlobsPerFile => Mode::BlobsPerFile,
        StatsMode::RawData => return raw_data(args, global).await,
    };
    let repository = profile::open(global).await?;
    let snapshots = chosen(&repository, &args.snapshots, args.filter).await?;
    let s = interruptible(repository.stats(&snapshots, mode)).await?;
    if global.json {
        let line = json!({
            "total_size": s.bytes, "total_file_count": s.files, "total_blob_count": s.blobs,
            "snapshots_count": s.snapshots,
        });
        println!("{line}");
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
    let chosen = chosen(&repository, &args.snapshots, args.filter).await?;
    let s = match all {
        true => interruptible(repository.stored()).await?,
        false => interruptible(repository.stored_for(&chosen)).await?,
    };
    let snapshots = chosen.len();
    if global.json {
        let line = json!({
            "total_size": s.bytes, "total_file_count": 0, "total_blob_count": s.blobs, "snapshots_count": snapshots,
            "packs": s.packs, "shard_bytes": s.shard_bytes,
        });
        println!("{line}");
        return Ok(exit::OK);
    }
    println!("Snapshots:  {snapshots}");
    println!("Packs:      {}", s.packs);
    println!("Chunks:     {}", s.blobs);
    println!("Size:       {} compressed and encrypted", Bytes(s.bytes));
    println!("On nodes:   {} as shards", Bytes(s.shard_bytes));
    Ok(exit::OK)
}
