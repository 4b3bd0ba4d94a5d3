//! Asks for the stores of `setup`, and tests each at once. A mistake costs no other answer.

use crate::args::SetupArgs;
use crate::exit::Exit;
use crate::input::prompt;
use crate::install::guide::providers::{Field, Provider, STORES};
use crate::install::guide::{
    LOCK_OPTION, looks_removable, offers_locks, parse_new_label, suggest_label, test, with_away,
};
use crate::install::ssh::GivenNode;
use crate::output::text::count;
use farshore_core::topology::Region;
use farshore_sdk::store::Store;
use farshore_sdk::up::label;

const NEW: &str =
    "Farshore spreads each backup over several stores. With three at different providers, any one
may be lost, and they hold 1.5 times your data. Choose with the arrow keys; Ctrl-C changes nothing.";
const RECOVERY: &str = "Name every store that is left. Choose with the arrow keys; Ctrl-C changes nothing.";
const MACHINES: &str = "Other machines, reached with ssh, in place of stores";
/// The guide suggests to stop at this many stores.
const STORES_ADVISED: usize = 3;

/// Fills in the stores and their keys.
pub(super) async fn ask_for_stores(args: &mut SetupArgs) -> Result<(), Exit> {
    eprintln!("{}", if args.recover { RECOVERY } else { NEW });
    let mut stores = Vec::<Store>::new();
    loop {
        let last = match stores.len() {
            0 => MACHINES.into(),
            given => format!("No other: go on with {}", count(given as u64, "store")),
        };
        let items = STORES.iter().map(|provider| provider.name.into()).chain([last]).collect();
        let default = if stores.len() < STORES_ADVISED { 0 } else { STORES.len() };
        eprintln!();
        match STORES.get(prompt::select(&format!("Store {}", stores.len() + 1), items, default).await?) {
            Some(provider) => {
                if let Some((mut text, store)) = ask_for_address(provider, &stores, args.recover).await? {
                    if !args.recover {
                        text = format!("{}={text}", ask_for_label(&store, &args.labelled_stores).await?);
                    }
                    args.labelled_stores.push(text);
                    args.keys.0.push(store.variables.clone());
                    stores.push(store);
                }
            }
            None if stores.is_empty() => return ask_for_machines(&mut args.labelled_stores).await,
            None => return Ok(()),
        }
    }
}

/// A store that has passed its test, and its address. `None` if the user gives it up.
pub(super) async fn ask_for_address(
    provider: &Provider,
    others: &[Store],
    recovers: bool,
) -> Result<Option<(String, Store)>, Exit> {
    if !recovers {
        eprintln!("{}", provider.advice);
    }
    let mut answers = Vec::from_iter(provider.fields.iter().map(|field| field.initial.to_owned()));
    loop {
        for (field, answer) in provider.fields.iter().zip(&mut answers) {
            *answer = ask(field, answer).await?;
        }
        eprintln!("Testing it...");
        match prompt::interruptible(async { Ok(test(provider, &answers, others, recovers).await) }).await? {
            Ok((address, store)) => {
                eprintln!("It works.");
                let address = match provider.away_question() {
                    _ if recovers => address,
                    Some(question) if prompt::confirm(question, looks_removable(&store)).await? => {
                        eprintln!("It may then be away for 30 days without an alarm.");
                        with_away(&address)
                    }
                    _ => address + offer_lock(&store).await?,
                };
                return Ok(Some((address, store)));
            }
            Err(exit) => eprintln!("It does not work: {}", exit.message),
        }
        if !prompt::confirm("Correct your answers?", true).await? {
            return Ok(None);
        }
    }
}

/// What to add to the address of a bucket that has Object Lock.
async fn offer_lock(store: &Store) -> Result<&'static str, Exit> {
    if !prompt::interruptible(offers_locks(store)).await? {
        return Ok("");
    }
    eprintln!("This bucket has Object Lock. Neither ransomware nor you can delete what is locked.");
    let is_wanted =
        prompt::confirm("Lock the backups until 30 days after they are forgotten?", false).await?;
    Ok(if is_wanted { LOCK_OPTION } else { "" })
}

/// Offers the last answer again. A secret one stays if nothing is typed.
pub(super) async fn ask(field: &Field, last: &str) -> Result<String, Exit> {
    if !field.is_secret {
        // The manual quotes addresses for the shell.
        return Ok(prompt::text(field.question, last).await?.trim_matches(['\'', '"']).into());
    }
    let keep = if last.is_empty() { "" } else { ", or Enter to keep it" };
    let typed = prompt::hidden(&format!("{}{keep}", field.question)).await?;
    Ok(Some(typed.trim()).filter(|typed| !typed.is_empty()).unwrap_or(last).into())
}

pub(super) async fn ask_for_label(store: &Store, given: &[String]) -> Result<Region, Exit> {
    if let Some(label) = label::of_bucket(store) {
        return Ok(label);
    }
    let mut text = suggest_label(store, given);
    eprintln!("Its label is PROVIDER/REGION. Stores with one provider, such as home, may be lost together.");
    loop {
        text = prompt::text("Label", &text).await?;
        match parse_new_label(&text, given) {
            Ok(label) => return Ok(label),
            Err(exit) => eprintln!("{}", exit.message),
        }
    }
}

/// `setup` checks all machines before it changes any.
async fn ask_for_machines(machines: &mut Vec<String>) -> Result<(), Exit> {
    eprintln!("Write each as PROVIDER/REGION=node://USER@HOST/DIRECTORY, and end with an empty line.");
    let mut line = String::new();
    loop {
        line = prompt::text(&format!("Machine {}", machines.len() + 1), &line).await?;
        match line.parse::<GivenNode>() {
            _ if line.is_empty() => return Ok(()),
            Ok(_) => machines.push(std::mem::take(&mut line)),
            Err(why) => eprintln!("That is no machine: {why}"),
        }
    }
}
