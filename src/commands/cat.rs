//! `farshore cat`: prints an object of the repository.

use crate::args::{CatArgs, CatObject, Global};
use crate::exit::{self, Exit};
use crate::input::profile;
use crate::output::entry::EntryJson;
use crate::output::json::{self, Id};
use crate::output::snapshot::SnapshotJson;
use farshore_client::Repository;
use farshore_client::builders::saved_layout;
use farshore_client::list::{Filter, LATEST, ListedEntry};
use schemars::JsonSchema;
use serde::Serialize;
use std::collections::BTreeMap;

/// Runs `farshore cat`.
pub async fn run(args: CatArgs, global: &Global) -> Result<u8, Exit> {
    let repository = profile::open(global).await?;
    let spec = args.snapshot.ok_or_else(|| Exit::failure("no snapshot specified: give its id, or `latest`"));
    let value = match args.what {
        CatObject::Config => {
            let config = repository.config();
            let chunks = config.chunks;
            json::to_value(&Config {
                id: Id::new(repository.id()),
                name: repository.name().to_string(),
                policy: repository.policy().to_string(),
                pack_bytes: config.pack_bytes,
                bundle_bytes: config.bundle_bytes,
                zstd_level: config.zstd_level,
                chunks: ChunkSizes { min: chunks.min, mean: chunks.mean, max: chunks.max },
            })
        }
        CatObject::Snapshot => {
            let (snapshot, _) = repository.resolve(spec?.as_bytes(), &Filter::default()).await?;
            json::to_value(&SnapshotJson::from(&snapshot))
        }
        CatObject::Layout => return print_layout(&repository, &spec?, global).await,
        CatObject::Tree => {
            let (snapshot, path) = repository.resolve(spec?.as_bytes(), &Filter::default()).await?;
            let mut nodes = Vec::new();
            let mut each = |entry: ListedEntry| nodes.push(EntryJson::from(&entry));
            repository.ls(&snapshot, path.as_deref().unwrap_or(b"/"), false, &mut each).await?;
            json::to_value(&Tree { nodes })
        }
    };
    println!("{value:#}");
    Ok(exit::OK)
}

/// One section is printed bare, so that `sfdisk` can read it.
async fn print_layout(repository: &Repository, spec: &str, global: &Global) -> Result<u8, Exit> {
    let (name, section) = spec.split_once(':').map_or((spec, None), |(name, section)| (name, Some(section)));
    let of_root = Filter { paths: vec![b"/".to_vec()], ..Filter::default() };
    let candidates = if name == LATEST { repository.snapshots(&of_root).await? } else { Vec::new() };
    if candidates.iter().any(|other| other.info.host != candidates[0].info.host) {
        return Err(Exit::failure(
            "several machines have backed up /; give an id from: farshore snapshots --path /",
        ));
    }
    let filter = if candidates.is_empty() { Filter::default() } else { of_root };
    let (snapshot, _) = repository.resolve(name.as_bytes(), &filter).await?;
    let mut layout = saved_layout(repository, &snapshot).await?;
    let names = Vec::from_iter(layout.keys().cloned()).join(", ");
    layout.retain(|name, _| section.is_none_or(|section| section == name));
    if names.is_empty() {
        return Err(Exit::failure(format!(
            "snapshot {} has no disk layout; only a backup of / records one",
            snapshot.id.short()
        )));
    } else if layout.is_empty() {
        return Err(Exit::failure(format!("the layout has no such section; it has {names}")));
    } else if global.json {
        println!("{:#}", json::to_value(&Layout { layout }));
    } else if section.is_some() {
        layout.values().for_each(|text| print!("{text}"));
    } else {
        layout.iter().for_each(|(name, text)| println!("[{name}]\n{text}"));
    }
    Ok(exit::OK)
}

/// The output of `cat layout --json`.
#[derive(Serialize, JsonSchema)]
struct Layout {
    /// The text of each section, by its name. That of a partition table is its device.
    layout: BTreeMap<String, String>,
}

/// The output of `cat config`.
#[derive(Serialize, JsonSchema)]
struct Config {
    /// The repository's id.
    id: Id,
    /// The repository's name.
    name: String,
    /// The failures that the repository must survive, such as `1 region + 1 node`.
    policy: String,
    /// Size of a full pack in bytes.
    pack_bytes: u32,
    /// Files up to this many bytes are stored in bundles; 0 if none are.
    bundle_bytes: u32,
    /// The zstd compression level.
    zstd_level: u8,
    /// The chunk sizes.
    chunks: ChunkSizes,
}

/// The parameters of the chunker.
#[derive(Serialize, JsonSchema)]
struct ChunkSizes {
    /// Minimum size in bytes.
    min: u32,
    /// Average size in bytes.
    mean: u32,
    /// Maximum size in bytes.
    max: u32,
}

/// The output of `cat tree`.
#[derive(Serialize, JsonSchema)]
struct Tree {
    /// The entries of the directory.
    nodes: Vec<EntryJson>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::json::testing::{assert_lines, untagged};

    #[test]
    fn schema_is_current() {
        let objects =
            [untagged::<Config>(), untagged::<SnapshotJson>(), untagged::<Tree>(), untagged::<Layout>()];
        assert_lines("cat", "One object, printed over several lines.", &objects);
    }
}
