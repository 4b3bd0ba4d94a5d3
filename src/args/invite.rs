//! Flags of `farshore invite` and `farshore join`.

use clap::Args;
use farshore_core::topology::Name;

#[derive(Args, Debug)]
pub struct InviteMachineArgs {
    /// Name of the machine, and of its repository
    pub name: Name,
    #[command(flatten)]
    pub invitation: InvitationArgs,
}

#[derive(Args, Debug)]
pub struct InvitationArgs {
    /// Address on which to wait for the new machine
    #[arg(long, value_name = "HOST:PORT", default_value = "0.0.0.0:7499")]
    pub listen: String,
    /// Address at which the new machine reaches this one [default: this host's name]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// How long the code is valid
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub ttl: String,
    /// How many days the certificate is valid
    #[arg(long, value_name = "DAYS", default_value_t = 825)]
    pub days: u64,
}

#[derive(Args, Debug)]
pub struct JoinMachineArgs {
    /// The code from `farshore invite`; omit it to be prompted, since other users can read arguments
    pub code: Option<String>,
}
