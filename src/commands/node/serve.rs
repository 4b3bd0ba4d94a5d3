//! `farshore node run`: runs a node until it is stopped.

use crate::args::NodeRunArgs;
use crate::context::signals::{listen, stop_signal};
use crate::exit::Exit;
use crate::provision::local_node::end_with_parent;
use crate::provision::service::{Ended, Hosting, serve};
use farshore_bucket::environment::Environment;
use futures_util::FutureExt;
use tokio::signal::unix::SignalKind;

pub async fn run(args: NodeRunArgs) -> Result<u8, Exit> {
    if args.with_parent {
        end_with_parent()?;
    }
    let hosting = Hosting::Alone { hangup: listen(SignalKind::hangup())? };
    // A retired node exits successfully, or a service manager would restart it forever.
    if let Ended::Retired(why) =
        serve(&args.config, &Environment::of_process(), hosting, stop_signal().boxed()).await?
    {
        println!("{why}");
    }
    Ok(crate::exit::OK)
}
