//! The other repositories of a cluster, for the commands that change or check only one.

use crate::args::Global;
use crate::exit::Exit;
use crate::output::terminal::{print_info, warn};
use farshore_client::{Client, Repository};
use farshore_sdk::health::groups::{SINGLE_MAX, some_names};

/// The names of all repositories, in order.
pub(crate) async fn repositories(client: &Client) -> Result<Vec<String>, Exit> {
    let mut names =
        Vec::from_iter(client.operator()?.repositories().await?.into_iter().map(|known| known.name));
    names.sort();
    Ok(names)
}

/// What a command that `verb`s only `own` leaves out. `None` if nothing, or if this client may not list that.
/// The `advice` gets the first of the others.
pub(crate) async fn describe(
    client: &Client,
    own: &str,
    verb: &str,
    advice: impl Fn(&str) -> String,
) -> Option<String> {
    let mut others = repositories(client).await.ok()?;
    others.retain(|name| name != own);
    let which = match others.len() {
        0 => return None,
        1 => "the other repository".into(),
        many => format!("the {many} other repositories"),
    };
    Some(format!(
        "This {verb} only the repository {own}, not {which}: {}. {}",
        some_names(&others, SINGLE_MAX),
        advice(&others[0])
    ))
}

/// Prints that.
pub(crate) async fn note(client: &Client, own: &str, verb: &str, advice: &str, global: &Global) {
    if !global.json && !global.quiet {
        describe(client, own, verb, |_| advice.into()).await.inspect(|text| print_info(global, text));
    }
}

/// The same for a change that `farshore fleet set` with these flags makes for all machines.
pub(crate) async fn note_change(client: &Client, own: &str, flags: &str, global: &Global) {
    note(client, own, "changes", &format!("For all invited machines: farshore fleet set {flags}"), global)
        .await;
}

/// The same for a command that has no form for all. Its standard output may be saved, as a recovery key is.
pub(crate) async fn note_each(repository: &Repository, verb: &str, global: &Global) {
    if !global.json && !global.quiet {
        let advice = |other: &str| format!("For another, add -r {other}");
        describe(repository.client(), repository.name().as_str(), verb, advice)
            .await
            .inspect(|text| warn(global, text));
    }
}
