//! Flags of `farshore nbd`.

use super::Filter;
use clap::Args;
use std::net::SocketAddr;
use std::path::PathBuf;

#[derive(Args, Debug)]
#[group(id = "address", required = true, multiple = false, args = ["socket", "listen"])]
pub struct NbdArgs {
    /// The image: `latest`, an id or an id prefix, followed by `:PATH`
    #[arg(value_name = "SNAPSHOT:PATH")]
    pub image: String,
    /// Listen on this Unix socket, which only you can use
    #[arg(long, value_name = "PATH")]
    pub socket: Option<PathBuf>,
    /// Listen on this loopback address, which every local user can reach
    #[arg(long, value_name = "IP:PORT")]
    pub listen: Option<SocketAddr>,
    #[command(flatten)]
    pub filter: Filter,
}
