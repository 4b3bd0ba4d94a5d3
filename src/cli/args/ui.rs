//! Flags of `farshore ui`.

use clap::Args;

#[derive(Args, Debug)]
pub struct UiArgs {
    /// Loopback address to listen on; port 0 selects a free one
    #[arg(long, default_value = "127.0.0.1:0", value_name = "HOST:PORT")]
    pub listen: String,
}
