//! Flags of `farshore invite` and `farshore join`.

use clap::Args;
use farshore_core::catalogue::Role;
use farshore_core::topology::Name;
use std::path::PathBuf;

#[derive(Args, Debug)]
#[command(group(clap::ArgGroup::new("through_ssh").args(["ssh", "hosts"])))]
pub struct InviteArgs {
    /// Name of the machine, and of its repository
    #[arg(required_unless_present_any = ["hosts", "node"])]
    pub name: Option<Name>,
    /// Invite through ssh each host in this file, or `-`, which has a line `[NAME] [USER@]HOST` for each
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "operator", "listen", "advertise", "ttl"])]
    pub hosts: Option<PathBuf>,
    /// Set the machine up through your own ssh, instead of printing a code
    #[arg(long, value_name = "[USER@]HOST", conflicts_with_all = ["listen", "advertise", "ttl"])]
    pub ssh: Option<String>,
    /// Set it up for root through sudo, so that its backups can read every file
    #[arg(long, requires = "through_ssh", conflicts_with = "operator")]
    pub sudo: bool,
    /// Make a second operator, who gets the CA key and can run `setup` and `invite`
    #[arg(long)]
    pub operator: bool,
    /// Give it only this role of `cluster grant`, and no repository or key; --repo limits it to one repository
    #[arg(long, value_name = "ROLE", conflicts_with_all = ["through_ssh", "operator", "replace"])]
    pub role: Option<Role>,
    /// Invite a storage node with this name, region and address
    #[arg(long, value_name = "NAME=PROVIDER/REGION=HOST:PORT",
        conflicts_with_all = ["name", "through_ssh", "operator", "replace", "role"])]
    pub node: Option<String>,
    /// Move the name to this machine, although the one that has it still answers
    #[arg(long)]
    pub replace: bool,
    /// Directory of the cluster's CA key [default: that of the profile]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    #[command(flatten)]
    pub invitation: InvitationArgs,
}

#[derive(Args, Debug)]
pub struct InvitationArgs {
    /// Address on which to wait for the new machine
    #[arg(long, value_name = "HOST:PORT", default_value = "[::]:7499")]
    pub listen: String,
    /// Address at which the new machine reaches this one [default: this host's name]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise: Option<String>,
    /// How long the code is valid
    #[arg(long, value_name = "DURATION", default_value = "1h")]
    pub ttl: String,
    /// How many days the certificate is valid [default: as long as the CA]
    #[arg(long, value_name = "DAYS")]
    pub days: Option<u64>,
}

#[derive(Args, Debug)]
pub struct JoinArgs {
    /// The code from `farshore invite`; omit it to be prompted, since other users can read arguments
    pub code: Option<String>,
    /// Write the profile to this file; a code of `invite --role` changes no default
    #[arg(long, value_name = "PATH")]
    pub write: Option<PathBuf>,
}
