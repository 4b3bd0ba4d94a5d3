//! Flags of `farshore init`.

use clap::Args;

#[derive(Args, Debug)]
pub struct InitArgs {
    /// Failures to survive: "1 region", "1 region + 1 node", "2 regions", "1 provider" [default: "1
    /// provider" if the nodes allow it, else "1 region"]
    #[arg(long, env = "FARSHORE_SURVIVE", value_name = "GOAL")]
    pub survive: Option<String>,
}
