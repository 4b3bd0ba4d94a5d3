//! Offers the usual changes on a machine that is set up. It only fills in the arguments of `setup`.

use super::guide;
use crate::args::SetupArgs;
use crate::exit::Exit;
use crate::input::prompt;
use crate::install::guide::providers::STORES;
use crate::install::guide::{find_member, given_stores, key_provider, test_keys};
use farshore_sdk::store::Store;
use farshore_sdk::up::state::{Member, State};
use std::collections::BTreeMap;

#[derive(Clone, Copy)]
enum Change {
    Nothing,
    NewKey,
    Move,
    Replace,
    Add,
}

const CHANGES: [(Change, &str); 5] = [
    (Change::Nothing, "Nothing"),
    (Change::NewKey, "Give a store a new key"),
    (Change::Move, "Give the new place of a store that you have moved"),
    (Change::Replace, "Replace a store"),
    (Change::Add, "Add a store"),
];

pub(super) async fn offer(args: &mut SetupArgs, state: &State) -> Result<(), Exit> {
    let items = CHANGES.iter().map(|(_, text)| text.to_string()).collect();
    match CHANGES[prompt::select("Backups are set up. What do you want to change?", items, 0).await?].0 {
        Change::Nothing => {}
        Change::NewKey => ask_for_key(args, choose(state).await?).await?,
        Change::Move => ask_for_place(args, state, Some(choose(state).await?)).await?,
        Change::Replace => {
            args.remove.push(choose(state).await?.label.to_string());
            ask_for_place(args, state, None).await?;
        }
        Change::Add => ask_for_place(args, state, None).await?,
    }
    Ok(())
}

async fn choose(state: &State) -> Result<&Member, Exit> {
    let members = Vec::from_iter(state.staying());
    let items =
        members.iter().map(|member| format!("{}  {}", member.label, member.store.address())).collect();
    let chosen = members[prompt::select("Which store?", items, 0).await?];
    find_member(state, chosen.label.as_str())
}

/// Asks for a new store, or for the place of one that has `moved`.
async fn ask_for_place(args: &mut SetupArgs, state: &State, moved: Option<&Member>) -> Result<(), Exit> {
    let items = STORES.iter().map(|provider| provider.name.into()).collect();
    let provider = &STORES[prompt::select("New place", items, 0).await?];
    let answered = guide::ask_for_address(provider, &[], moved.is_some()).await?;
    let (address, store) = answered.ok_or_else(|| Exit::failure("nothing was changed"))?;
    let label = match moved {
        Some(member) => member.label.clone(),
        None => guide::ask_for_label(&store, &given_stores(state, &args.remove.concat())).await?,
    };
    args.labelled_stores.push(format!("{label}={address}"));
    args.keys.0.push(store.variables);
    Ok(())
}

async fn ask_for_key(args: &mut SetupArgs, Member { label, store, .. }: &Member) -> Result<(), Exit> {
    let provider = key_provider(store)?;
    // The file may also name the server, which the new key must not miss.
    if let Some(file) = &store.credentials {
        prompt::text(&format!("Put the new key into {}, and press Enter", file.display()), "").await?;
        return test_key(store, &BTreeMap::new()).await;
    }
    let mut keys = BTreeMap::new();
    for (field, variable) in provider.fields.iter().filter_map(|field| Some((field, field.variable?))) {
        keys.insert(variable.into(), field.read(&guide::ask(field, "").await?)?);
    }
    test_key(store, &keys).await?;
    args.labelled_stores.push(format!("{label}={store}"));
    args.keys.0.push(keys);
    Ok(())
}

async fn test_key(store: &Store, keys: &BTreeMap<String, String>) -> Result<(), Exit> {
    prompt::interruptible(test_keys(store, keys)).await?;
    eprintln!("The key opens the store.");
    Ok(())
}
