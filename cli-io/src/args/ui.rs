//! Flags of `farshore ui`.

use clap::Args;

#[derive(Args, Debug)]
pub struct UiArgs {
    /// Address to listen on; port 0 selects a free one. Only --service takes one beyond loopback
    #[arg(long, default_value = "127.0.0.1:0", value_name = "HOST:PORT")]
    pub listen: String,
    /// Install the console as a service of this user, and print its new password
    ///
    /// Its address can be bookmarked. It is http://127.0.0.1:8400/ unless --listen gives another port.
    #[arg(long, group = "action")]
    pub install: bool,
    /// Remove that service and its password
    #[arg(long, group = "action")]
    pub uninstall: bool,
    /// Run as that service does: ask for its password, and let the cluster stop while nobody looks
    #[arg(long, group = "action")]
    pub service: bool,
    /// Print a new password for --service. The old one stops working
    #[arg(long, group = "action")]
    pub new_password: bool,
    /// Let --service answer to this host name too, as behind a TLS proxy; repeatable
    #[arg(long, env = "FARSHORE_UI_HOSTS", value_name = "NAME", value_delimiter = ',')]
    pub allow_host: Vec<String>,
}
