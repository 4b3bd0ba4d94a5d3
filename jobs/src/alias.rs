//! Writes the alias by which the cluster knows a job whose name comes from a path.

use crate::agent::config::{ConfigFile, Job};
use crate::args::Global;
use crate::edit;
use crate::exit::Exit;
use crate::input::profile;
use farshore_core::host::{random, real::OsEntropy};
use farshore_core::id::hex;
use toml_edit::DocumentMut;

/// Gives a new job an alias that cannot be guessed from its name. The repository's key makes it, so that the
/// job gets the same one when it is created again.
pub(crate) async fn assign(
    document: &mut DocumentMut,
    (config, job): (&ConfigFile, &Job),
    global: &Global,
) -> Result<(), Exit> {
    if !job.is_named_after_source {
        return Ok(());
    }
    let access = profile::open_any_key(&config.global(global, job)).await.ok();
    let keyed = access.and_then(|access| access.pseudonym(job.id().as_str()).ok());
    let digits = keyed.unwrap_or_else(|| hex(&random::<4>(&OsEntropy)));
    set(document, job, &format!("id-{digits}"))
}

/// Has a job keep its alias when its paths change.
pub(crate) fn keep(document: &mut DocumentMut, job: &Job) -> Result<(), Exit> {
    if job.is_named_after_source { set(document, job, job.cluster_id().as_str()) } else { Ok(()) }
}

fn set(document: &mut DocumentMut, job: &Job, alias: &str) -> Result<(), Exit> {
    edit::set(edit::job(document, job.name.as_str())?, "alias", Some(alias.into()));
    Ok(())
}
