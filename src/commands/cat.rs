//! `farshore cat`: prints an object of the repository.

use crate::args::{CatArgs, CatObject, Global};
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::output::entry::found_json;
use crate::output::snapshot::snapshot_json;
use farshore_client::list::{Filter, ListedEntry};
use serde_json::json;

/// Runs `farshore cat`.
pub async fn run(args: CatArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let spec = args.snapshot.ok_or_else(|| Exit::failure("which snapshot? give its id, or `latest`"));
    let value = match args.what {
        CatObject::Config => {
            let c = repository.config();
            json!({
                "id": repository.id().to_string(), "name": repository.name().as_str(),
                "policy": repository.policy().to_string(), "pack_bytes": c.pack_bytes, "zstd_level": c.zstd_level,
                "chunks": {"min": c.chunks.min, "mean": c.chunks.mean, "max": c.chunks.max},
            })
        }
        CatObject::Snapshot => {
            snapshot_json(&repository.resolve(spec?.as_bytes(), &Filter::default()).await?.0)
        }
        CatObject::Tree => {
            let (snapshot, path) = repository.resolve(spec?.as_bytes(), &Filter::default()).await?;
            let mut nodes = Vec::new();
            let mut each = |entry: ListedEntry| nodes.push(found_json(&entry));
            repository.ls(&snapshot, path.as_deref().unwrap_or(b"/"), false, &mut each).await?;
            json!({"nodes": nodes})
        }
    };
    let text = serde_json::to_string_pretty(&value).map_err(|e| Exit::failure(e.to_string()))?;
    println!("{text}");
    Ok(exit::OK)
}
