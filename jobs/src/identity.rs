//! Renames a job, and takes the user's word on which machine this is.

use crate::agent;
use crate::agent::lease::{Lease, cluster_name};
use crate::args::Global;
use crate::control::{announce, is_running};
use crate::exit::Exit;
use crate::file::JobsFile;
use crate::input::{profile, secret};
use crate::install::identity::Identity;
use crate::install::local::sheet;
use crate::output::terminal::warn;
use crate::{edit, record};
use farshore_client::snapshot_index::Saved;
use farshore_core::catalogue::JobReport;
use farshore_core::topology::Name;

/// The job keeps its id, and with that its snapshots.
pub async fn rename(file: &mut JobsFile, old: &str, new: &Name, global: &Global) -> Result<(), Exit> {
    let job = file.config.job(old)?.clone();
    if is_running(&file.config, &job) {
        return Err(Exit::failure(format!("job {old} is running; rename it when it has ended")));
    }
    let mut document = file.document()?;
    let table = edit::job(&mut document, old)?;
    edit::set(table, "id", Some(job.id().as_str().into()));
    edit::set(table, "name", Some(new.as_str().into()));
    let store = agent::open_state(&file.config)?;
    file.write(&document)?;
    // Under a running service, the job's results and logs start again.
    if let Some(Err(why)) = store.map(|store| store.rename(&job.name, new)) {
        warn(global, &why);
    }
    announce(&file.config)?;
    let global = file.config.global(global, &job);
    record::update(file, &global).await;
    sheet::update(&global).await;
    Ok(())
}

/// Has this machine continue the series of `machine`.
pub async fn adopt(file: &JobsFile, machine: &str, global: &Global) -> Result<(), Exit> {
    let config = &file.config;
    let globals = Vec::from_iter(config.jobs.iter().map(|job| config.global(global, job)));
    let first = globals.first().unwrap_or(global);
    let former = Identity::read(&config.state)
        .and_then(|own| own.former)
        .filter(|former| former.installation.machine == machine);
    let (installations, last_ms) = match former {
        Some(former) => (former.line(), 0),
        None => match find(file, machine, first).await {
            // The jobs' key may be put-only.
            Err(_) if config.has_secret() && secret::is_given(global) => {
                let own =
                    Global { profile: first.profile.clone(), repo: first.repo.clone(), ..global.clone() };
                find(file, machine, &own).await?
            }
            found => found?,
        },
    };
    let leases =
        Vec::from_iter(config.jobs.iter().zip(&globals).map(|(job, global)| Lease::new(job, global)));
    Identity::update(&config.state, |own| own.adopt(machine, installations, last_ms))?;
    for ((job, global), lease) in config.jobs.iter().zip(&globals).zip(leases) {
        if lease.name != cluster_name(job, global) {
            lease.report(JobReport::Gone).await?;
        }
    }
    sheet::update(first).await;
    Ok(())
}

/// The installations of a machine that have run these jobs, and when their last snapshot began.
async fn find(file: &JobsFile, machine: &str, global: &Global) -> Result<(Vec<u64>, u64), Exit> {
    let index = profile::open(global).await?.snapshot_index().await?;
    let all = index.of_machine(machine);
    let Some(newest) = all.first() else {
        let known = Vec::from_iter(index.machines(&Default::default())).join(", ");
        return Err(Exit::failure(format!("no snapshot is of {machine}; the machines are: {known}")));
    };
    let is_of_own_job =
        |one: &&&Saved| file.config.jobs.iter().any(|job| one.job() == Some(job.id().as_str()));
    let ids = std::collections::BTreeSet::from_iter(
        all.iter().filter(is_of_own_job).filter_map(|one| Some(one.installation()?.id)),
    );
    Ok((ids.into_iter().collect(), newest.snapshot.info.time_ms))
}
