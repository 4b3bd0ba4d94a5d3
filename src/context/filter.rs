//! From flags to the snapshots that they select.

use crate::args::Filter as FilterArgs;
use crate::context::paths::absolute;
use crate::exit::Exit;
use farshore_client::Repository;
use farshore_client::list::{Filter, LATEST, Snapshot, Spec, pick};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;

/// The snapshots that are named, or all that the filter admits.
pub async fn chosen(
    repository: &Repository,
    names: &[String],
    args: FilterArgs,
) -> Result<Vec<Snapshot>, Exit> {
    let all = repository.snapshots(&own_filter(args, names)?).await?;
    if names.is_empty() {
        return Ok(all);
    }
    names.iter().map(|name| Ok(pick(&all, name)?.clone())).collect()
}

/// Which snapshots the flags mean.
pub fn filter(args: FilterArgs) -> Result<Filter, Exit> {
    Ok(Filter {
        hosts: args.host.into_iter().filter(|host| !host.is_empty()).collect(),
        tags: args.tag.iter().map(|all| all.split(',').map(|tag| tag.trim().to_owned()).collect()).collect(),
        paths: args.path.iter().map(|path| absolute(path.as_os_str())).collect::<Result<_, _>>()?,
    })
}

/// The same where restic has the command: without a host that of `FARSHORE_HOST` is meant, unless snapshots are named by ids.
pub fn own_filter(mut args: FilterArgs, named: &[impl AsRef<OsStr>]) -> Result<Filter, Exit> {
    let by_id = named.iter().any(|name| Spec::parse(name.as_ref().as_bytes()).snapshot != LATEST);
    if args.host.is_empty() && !by_id {
        args.host.extend(std::env::var("FARSHORE_HOST").ok());
    }
    filter(args)
}
