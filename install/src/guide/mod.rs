//! What the guide on the terminal and the console ask about a store, and how they test the answers.

pub mod providers;

pub mod answers;

use crate::exit::Exit;
use crate::local::labels;
use farshore_bucket::address::split_options;
use farshore_core::topology::Region;
use farshore_sdk::store::{self, Store};
use farshore_sdk::stores::machines;
use farshore_sdk::up::state::{Member, State};
use farshore_sdk::up::{label, probe};
use providers::Provider;
use std::collections::BTreeMap;
use std::path::Path;

/// Added to the address of a bucket whose backups are to be locked.
pub const LOCK_OPTION: &str = "&lock=30d";

/// A store that has passed its test, and its address. With `recovers`, it must hold backups.
pub async fn test(
    provider: &Provider,
    answers: &[String],
    others: &[Store],
    recovers: bool,
) -> Result<(String, Store), Exit> {
    let answers = provider.fields.iter().zip(answers).map(|(field, answer)| field.read(answer));
    let (address, keys) = provider.store(&answers.collect::<Result<Vec<_>, _>>()?);
    let (_, mut store) = store::parse(&address)?;
    if !keys.is_empty() {
        // This shell's other variables may be meant for another store.
        store.variables.retain(|name, _| name.ends_with("_CA_BUNDLE"));
        store.variables.extend(keys);
    }
    if let Some(other) = others.iter().find(|other| other.overlaps(&store)) {
        let advice = if recovers { "leave that one out first" } else { "give each a place of its own" };
        return Err(Exit::failure(format!("it overlaps {}; {advice}", other.address())));
    }
    // A mistyped mount point would become a folder on this machine's own disk.
    let parent = if store.is_directory() { Path::new(&store.location).parent() } else { None };
    if let Some(missing) = parent.filter(|parent| matches!(parent.try_exists(), Ok(false))) {
        return Err(Exit::failure(format!(
            "{} does not exist; is it mistyped, or its disk not mounted?",
            missing.display()
        )));
    }
    if !probe::test(&store).await? && recovers {
        machines::check_is_store(&store).await?;
    }
    Ok((address, store))
}

/// Whether a directory is where desktops and people mount removable disks.
pub fn looks_removable(store: &Store) -> bool {
    let path = store.location.to_lowercase();
    store.is_directory()
        && (["/media/", "/run/media/"].iter().any(|top| path.starts_with(top)) || path.contains("usb"))
}

/// The address of a store that may be absent for some weeks.
pub fn with_away(address: &str) -> String {
    let joint = if split_options(address).1.is_empty() { '?' } else { '&' };
    format!("{address}{joint}{}", store::AWAY_OPTION)
}

/// Whether the store is a bucket with Object Lock.
pub async fn offers_locks(store: &Store) -> Result<bool, Exit> {
    let Some(bucket) = store.versioned().await? else { return Ok(false) };
    Ok(bucket.offers_locks().await)
}

/// Tests a store with new keys. Without any, it tests those that the store has.
pub async fn test_keys(store: &Store, keys: &BTreeMap<String, String>) -> Result<(), Exit> {
    let store = store.updated(Store { variables: keys.clone(), ..store.clone() });
    let tested = probe::test(&store).await;
    tested.map(drop).map_err(|exit| Exit::code(exit.code, format!("{}; nothing was changed", exit.message)))
}

/// A label for a new store beside the `given` ones. Empty if its address suggests none.
pub fn suggest_label(store: &Store, given: &[String]) -> String {
    let of_remote = store.rclone().and_then(|path| Some(format!("{}/main", path.split_once(':')?.0)));
    let of_remote = of_remote.or_else(|| {
        let host = store.sftp()?.host.to_lowercase();
        let name = host.split('.').next().filter(|name| name.starts_with(char::is_alphabetic));
        Some(format!("{}/main", name.unwrap_or("server")))
    });
    let known = label::of_bucket(store).or_else(|| labels::of_directory(store, given));
    known.map(|label| label.to_string()).or(of_remote).unwrap_or_default()
}

pub fn parse_label(text: &str) -> Result<Region, Exit> {
    let advice = "A label has two words of letters, digits and dashes, such as home/usb.";
    text.parse().map_err(|_| Exit::failure(advice))
}

/// Parses a typed label that none of the `given` stores has. Messages could not tell two such stores apart.
pub fn parse_new_label(text: &str, given: &[String]) -> Result<Region, Exit> {
    let label = parse_label(text)?;
    match given.iter().any(|other| other.starts_with(&format!("{label}="))) {
        true => Err(Exit::failure(format!("Another store is labelled {label}. Change the second word."))),
        false => Ok(label),
    }
}

/// The stores that stay, apart from one that is `replaced`, in the form of `given` above.
pub fn given_stores(state: &State, replaced: &str) -> Vec<String> {
    let others = state.staying().filter(|member| member.label.as_str() != replaced);
    others.map(|member| format!("{}=", member.label)).collect()
}

/// The only store with this label.
pub fn find_member<'a>(state: &'a State, label: &str) -> Result<&'a Member, Exit> {
    match Vec::from_iter(state.staying().filter(|member| member.label.as_str() == label))[..] {
        [only] => Ok(only),
        [] => Err(Exit::failure(format!("there is no store {label}"))),
        _ => Err(Exit::failure(format!(
            "several stores are labelled {label}; see `farshore help setup` to change one"
        ))),
    }
}

/// The provider whose questions ask for this store's key.
pub fn key_provider(store: &Store) -> Result<&'static Provider, Exit> {
    providers::of_bucket(&store.location).ok_or_else(|| {
        Exit::failure(match store.is_directory() {
            true => "a directory has no key",
            false if store.sftp().is_some() => "give ssh the new key, and then run `farshore maintain`",
            false => "enter the new key with `rclone config`, and then run `farshore maintain`",
        })
    })
}
