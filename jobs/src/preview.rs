//! Finds out what a job would save and leave out.

use crate::agent::config::Job;
use crate::args::Global;
use crate::exit::Exit;
use crate::input::backup_options;
use crate::input::path_lists::Expanded;
use crate::input::paths::{absolute, cache_dir};
use farshore_client::backup::Exclude;
use farshore_client::builders::{Preview, preview};
use farshore_core::host::real::client_host;
use farshore_core::os;

/// Scans the job's paths as they are now. No hook runs.
pub async fn of(job: &Job, global: &Global) -> Result<Preview, Exit> {
    let backup = if job.has_files() { job.backup() } else { None };
    let Some(args) = backup else {
        return Err(Exit::failure(format!(
            "job {} backs up no local files, so there is nothing to list",
            job.name
        )));
    };
    let mut options = backup_options::options_with(&args, true, global, &mut drop)?;
    let cache = cache_dir(None)?;
    options.rules.exclude.extend(cache.map(|dir| Exclude::exactly(&os::stored_path(&dir))));
    let listed = Expanded::of(&args)?;
    options.paths = listed.paths.iter().map(|path| absolute(path)).collect::<Result<_, _>>()?;
    let mut found = preview(&client_host(), options, args.recorded_as.as_deref()).await?;
    for (dir, error) in listed.unlisted {
        found.unreadable_count += 1;
        found.unreadable.push((os::stored_path(&dir).into(), error.to_string()));
    }
    Ok(found)
}
