//! `farshore cluster status`: the health of the cluster.

use crate::args::{Global, StatusArgs};
use crate::context::profile;
use crate::exit::{self, Exit};
use crate::health::report::{Report, load_report};
use crate::output::watch;
use farshore_core::units::parse_duration;
use std::time::Duration;
use tokio::time::Instant;

fn shown(seen: &Report, global: &Global) -> String {
    if global.json { format!("{}\n", seen.json()) } else { seen.text() }
}

pub async fn run(args: &StatusArgs, global: &Global) -> Result<u8, Exit> {
    let client = profile::connect(global).await?;
    if let Some(seconds) = args.watching.watch {
        return watch::every(seconds, global, || async { Ok(shown(&load_report(&client).await?, global)) })
            .await;
    }
    let wait = args.wait.as_deref().map(parse_duration).transpose().map_err(Exit::failure)?;
    let deadline = Instant::now() + wait.unwrap_or(Duration::ZERO);
    let mut seen = load_report(&client).await;
    while wait.is_some() && !seen.as_ref().is_ok_and(Report::settled) && Instant::now() < deadline {
        tokio::time::sleep(Duration::from_millis(250)).await;
        seen = load_report(&client).await;
    }
    let seen = seen?;
    print!("{}", shown(&seen, global));
    if wait.is_some() && !seen.settled() {
        return Err(Exit::failure(
            "the cluster is not at full strength yet; `farshore cluster status` says why",
        ));
    }
    Ok(exit::OK)
}
