//! Flags of `farshore policy`.

use clap::Args;

#[derive(Args, Debug)]
pub struct PolicyArgs {
    /// Set the failures to survive: "1 region", "1 region + 1 node", "2 regions", "1 provider".
    /// "default" follows the topology.
    /// Repeat the current policy to re-encode packs for the current nodes
    #[arg(long, value_name = "GOAL")]
    pub survive: Option<String>,
    /// Wait at most this long until every pack is encoded as the policy requires
    #[arg(long, value_name = "DURATION")]
    pub wait: Option<String>,
}
