//! Selects snapshots by the filter flags.

use crate::args::Filter as FilterArgs;
use crate::exit::Exit;
use crate::input::paths::in_snapshot;
use crate::output::zone;
use farshore_client::list::{Filter, LATEST, Snapshot, Spec, pick};
use farshore_client::paths::is_within;
use farshore_client::snapshot_index::source_of;
use farshore_client::{Error, Repository};
use farshore_core::retention::BackupResult;
use std::collections::BTreeSet;
use std::ffi::OsStr;

/// Snapshots that are searched for a path which another lacks.
const SEARCHED_MAX: usize = 50;

/// Loads the named snapshots, or all that match the filter if none is named.
pub async fn select_snapshots(
    repository: &Repository,
    names: &[String],
    args: FilterArgs,
) -> Result<Vec<Snapshot>, Exit> {
    let all = repository.snapshots(&filter_with_default_host(args, names)?).await?;
    if names.is_empty() {
        return Ok(all);
    }
    names.iter().map(|name| Ok(pick(&all, name)?.clone())).collect()
}

/// Resolves `SNAPSHOT:PATH` for a disk. `latest` is the newest backup of that path, and must not choose
/// between machines.
pub async fn select_image(
    repository: &Repository,
    spec: &str,
    args: FilterArgs,
) -> Result<(Snapshot, Vec<u8>), Exit> {
    let mut filter = filter_with_default_host(args, &[spec])?;
    let Spec { snapshot: name, path: Some(path) } = Spec::parse(spec.as_bytes()) else {
        return Err(Exit::failure(format!(
            "name the image as {spec}:PATH; `farshore ls {spec}` shows the paths"
        )));
    };
    if name == LATEST {
        let mut narrow = filter.clone();
        narrow.paths.push([b"/", path.strip_prefix(b"/").unwrap_or(&path)].concat());
        let hosts =
            BTreeSet::from_iter(repository.snapshots(&narrow).await?.into_iter().map(|s| s.info.host));
        match hosts.len() {
            0 => {}
            1 => filter = narrow,
            _ => {
                return Err(Exit::failure(format!(
                    "several hosts have {spec}; choose one with --host: {}",
                    Vec::from_iter(hosts).join(", ")
                )));
            }
        }
    }
    let (snapshot, stored) = repository.resolve(spec.as_bytes(), &filter).await?;
    Ok((snapshot, stored.unwrap_or(path)))
}

/// If a snapshot lacks a path, names the newest one that has it.
pub async fn name_other_snapshot(repository: &Repository, filter: &Filter, error: Error) -> Exit {
    let Error::PathMissing { snapshot: lacking, path } = &error else { return error.into() };
    let absolute = format!("/{}", path.trim_matches('/'));
    let all = repository.snapshots(filter).await.unwrap_or_default();
    let wanted = absolute.as_bytes();
    let may_have = |snapshot: &&Snapshot| {
        snapshot.info.paths.iter().any(|source| is_within(wanted, source) || is_within(source, wanted))
    };
    let all = all.iter().filter(|snapshot| snapshot.info.result() != BackupResult::Failed);
    for other in all.rev().filter(may_have).take(SEARCHED_MAX) {
        if repository.entry(other, wanted).await.is_ok() {
            let id = other.id.short();
            let source = source_of(&other.info);
            let time = zone::time(other.info.time_ms);
            return Exit::failure(format!(
                "snapshot {} has no {path:?}, but snapshot {id} ({source}, {time}) has it; give that id instead",
                lacking.short()
            ));
        }
    }
    error.into()
}

/// Converts the filter flags to the library's filter.
pub fn parse_filter(args: FilterArgs) -> Result<Filter, Exit> {
    Ok(Filter {
        hosts: args.host.into_iter().filter(|host| !host.is_empty()).collect(),
        tags: args.tag.iter().map(|all| all.split(',').map(|tag| tag.trim().to_owned()).collect()).collect(),
        paths: args.path.iter().map(|path| in_snapshot(path.as_os_str())).collect::<Result<_, _>>()?,
    })
}

/// Like [`parse_filter`], but `--host` defaults to `FARSHORE_HOST`, as in restic, unless snapshots
/// are named by id.
pub fn filter_with_default_host(mut args: FilterArgs, named: &[impl AsRef<OsStr>]) -> Result<Filter, Exit> {
    let by_id = named.iter().any(|name| Spec::parse(name.as_ref().as_encoded_bytes()).snapshot != LATEST);
    if args.host.is_empty() && !by_id {
        args.host.extend(std::env::var("FARSHORE_HOST").ok());
    }
    parse_filter(args)
}
