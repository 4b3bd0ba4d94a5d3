//! Decides which folder this machine has in stores that it may share with others.

use crate::args::{Global, SetupArgs};
use crate::exit::Exit;
use crate::input::prompt;
use farshore_client::local::host_name;
use farshore_sdk::stores::machines;
use farshore_sdk::stores::machines::TOP;
use farshore_sdk::up::state::State;
use std::collections::BTreeSet;

const OFFER: &str =
    "Another machine has backups in these stores. This one can have a folder of its own in them.
The two then do not deduplicate against each other. To replace a lost machine instead, press Ctrl-C
and run `farshore setup --recover`.";

/// `None` for the top level.
pub(super) async fn folder(
    args: &SetupArgs,
    saved: Option<&State>,
    global: &Global,
) -> Result<Option<String>, Exit> {
    let name = match (saved.map(|state| state.machine.as_deref().unwrap_or(TOP)), &global.machine) {
        (Some(own), Some(other)) if own != other => {
            return Err(Exit::failure(format!(
                "{} belongs to the machine {}, not to {other}; give another --dir, or read that one with --store",
                args.dir.display(),
                machines::describe(own)
            )));
        }
        (Some(own), _) => own.into(),
        (None, Some(name)) if args.recover && global.as_of.is_none() => {
            let stores = args.unlabelled_stores()?;
            let parts = Vec::from_iter(stores.iter().map(|store| machines::part_of(store, name)));
            machines::check_exists(&stores, &parts).await.map_err(Exit::failure)?;
            name.clone()
        }
        (None, Some(name)) => name.clone(),
        (None, None) if args.recover => choose(machines::list_all(&args.unlabelled_stores()?).await).await?,
        (None, None) if prompt::is_possible() => {
            offer(machines::list_all(&args.unlabelled_stores()?).await).await?
        }
        (None, None) => TOP.into(),
    };
    Ok(Some(name).filter(|name| name != TOP))
}

/// A recovery locks a machine out, so it never guesses which.
async fn choose(mut found: BTreeSet<String>) -> Result<String, Exit> {
    if found.len() < 2 {
        return Ok(found.pop_first().unwrap_or(TOP.into()));
    } else if !prompt::is_possible() {
        return Err(Exit::failure(machines::describe_folders(&found)));
    }
    let items = found.iter().map(|name| machines::describe(name).into()).collect();
    let chosen = prompt::select("Several machines share these stores. Which one is lost?", items, 0).await?;
    Ok(Vec::from_iter(found).swap_remove(chosen))
}

async fn offer(taken: BTreeSet<String>) -> Result<String, Exit> {
    if taken.is_empty() {
        return Ok(TOP.into());
    }
    eprintln!("{OFFER}");
    let mut name = host_name();
    loop {
        name = prompt::text("Name of this machine", &name).await?;
        match machines::parse_name(&name) {
            Ok(name) if taken.contains(&name) => eprintln!("Another machine has that name."),
            Ok(name) => return Ok(name),
            Err(why) => eprintln!("That is no name: {why}"),
        }
    }
}
