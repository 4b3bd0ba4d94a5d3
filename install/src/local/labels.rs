//! Gives a label to each store that was named without one.

use crate::args::{Global, SetupArgs};
use crate::exit::{self, Exit};
use crate::input::offline::as_of_ms;
use farshore_core::topology::Region;
use farshore_sdk::Stores;
use farshore_sdk::recovery::noted_label;
use farshore_sdk::store::{self, Store};
use farshore_sdk::stores::nodes_of;
use farshore_sdk::up::state::State;
use futures_util::future::{join_all, try_join_all};
use std::collections::BTreeSet;
use std::path::Path;

/// The arguments with this machine's folder, and with the labels that the saved state, the stores
/// or a directory's path tell.
pub(super) async fn complete(
    args: &SetupArgs,
    saved: Option<&State>,
    global: &Global,
) -> Result<SetupArgs, Exit> {
    let mut args = SetupArgs { folder: super::sharing::folder(args, saved, global).await?, ..args.clone() };
    let stores = args.unlabelled_stores()?;
    let lacking = Vec::from_iter(
        (0..stores.len()).filter(|at| matches!(store::parse(&args.labelled_stores[*at]), Ok((None, _)))),
    );
    let of_saved = |store: &Store| {
        let member = saved?.staying().find(|member| member.store.location == store.location)?;
        Some(member.label.clone())
    };
    let unknown =
        Vec::from_iter(lacking.iter().map(|at| &stores[*at]).filter(|store| of_saved(store).is_none()));
    let is_lost = args.recover && !unknown.is_empty();
    // A store that an intruder has emptied can still be rolled back.
    if is_lost && global.as_of.is_none() {
        try_join_all(unknown.into_iter().map(check_has_shards)).await?;
    }
    let recorded = if is_lost { in_stores(&stores, &lacking, saved, global).await? } else { Vec::new() };
    for at in lacking {
        let store = &stores[at];
        let text = args.labelled_stores[at].trim();
        let label = match of_saved(store) {
            None if is_lost && stores[..at].iter().any(|earlier| earlier.is_same(store)) => {
                return Err(Exit::failure(format!("{} is given twice", store.address())));
            }
            None if is_lost && recorded[at].is_none() => return Err(without_label(store)),
            None if is_lost => recorded[at].clone(),
            // A mistyped command must not become a store, and a mistyped path must not join a cluster.
            None if saved.is_none() && text.starts_with(['/', '~']) => {
                of_directory(&store::parse(text)?.1, &args.labelled_stores)
            }
            label => label,
        };
        args.labelled_stores[at] = label.map_or(text.into(), |label| format!("{label}={text}"));
    }
    Ok(args)
}

/// The notes spare a download of the catalogue. An intruder may have changed them, so a rollback ignores them.
async fn in_stores(
    stores: &[Store],
    wanted: &[usize],
    saved: Option<&State>,
    global: &Global,
) -> Result<Vec<Option<Region>>, Exit> {
    if global.as_of.is_none() {
        let noted = join_all(stores.iter().map(noted_label)).await;
        // Two equal labels may come from a note that was copied.
        if BTreeSet::from_iter(wanted.iter().flat_map(|at| &noted[*at])).len() == wanted.len() {
            return Ok(noted);
        }
    }
    let mut stores = stores.to_vec();
    // The recovery also reads the saved stores, and the chosen history may be only there.
    if let Some(saved) = saved
        && global.history.is_some()
    {
        for member in saved.staying() {
            if !stores.iter().any(|store| store.is_same(&member.store)) {
                stores.push(member.store.clone());
            }
        }
    }
    let stores = as_of_ms(global)?.into_iter().fold(Stores::of(stores), Stores::as_of);
    global.history.iter().fold(stores, Stores::history).labels().await
}

async fn check_has_shards(store: &Store) -> Result<(), Exit> {
    let cause = match nodes_of(store).await {
        Ok(nodes) if !nodes.is_empty() => return Ok(()),
        Ok(_) => format!("{} does not exist or is not the top folder of a store", store.address()),
        Err(error) => error.message,
    };
    let question = if store.is_directory() {
        "is it mounted and reachable?"
    } else {
        "are its address and its keys right, and is it reachable?"
    };
    let advice = "Nothing was changed. If it is lost, leave it out; if it is new, give it a label";
    Err(Exit::code(exit::UNAVAILABLE, format!("{}: {question} {advice}", cause.trim_end_matches([':', '.']))))
}

/// A store that was just added holds only the newest export, whose places no catalogue records.
fn without_label(store: &Store) -> Exit {
    let address = store.address();
    let message = format!(
        "the catalogue does not tell the label of {address}, so nothing was changed. If it is an old copy of \
         another given store, leave it out; if it was added recently, give it with the label from the recovery \
         sheet, as PROVIDER/REGION={address}"
    );
    Exit::code(exit::UNAVAILABLE, message)
}

/// `home/usb` for `/mnt/usb/farshore`. All directories get one provider, since they may burn together. It differs
/// from the labels of the `given` stores.
pub(crate) fn of_directory(store: &Store, given: &[String]) -> Option<Region> {
    if !store.is_directory() {
        return None;
    }
    let names = Path::new(&store.location).iter().rev().filter_map(|name| name.to_str());
    let name =
        names.map(str::to_lowercase).find(|name| !["farshore", "backup", "backups"].contains(&&**name))?;
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = Some(name.trim_matches('-')).filter(|name| !name.is_empty()).unwrap_or("disk");
    let numbered = (2..).map(|number| format!("home/{name:.32}-{number}"));
    let is_free = |label: &String| !given.iter().any(|text| text.starts_with(&format!("{label}=")));
    std::iter::once(format!("home/{name:.32}")).chain(numbered).find(is_free)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_of_one_name_are_different_places() {
        let label =
            |path, given: &[String]| of_directory(&store::parse(path).unwrap().1, given).unwrap().to_string();
        assert_eq!([label("/mnt/My USB/Backup", &[]), label("/farshore", &[])], ["home/my-usb", "home/disk"]);
        assert_eq!(label("/mnt/b/x", &["home/x=/mnt/a/x".into()]), "home/x-2");
    }
}
