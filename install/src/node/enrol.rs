//! Helpers shared by the invite, join and renew commands.

use crate::exit::{self, Exit};
use crate::input::passphrase::ask;
use farshore_client::local::host_with_proxy;
use farshore_proto::join::{BadCode, JoinCode, JoinError, Joined, join};
use farshore_proto::pki::{Authority, NewKey};
use farshore_proto::profile::Profile;
use farshore_sdk::files::{read_pem, write};
use std::io::{BufRead as _, IsTerminal as _, Read as _};
use std::path::Path;
use std::time::Duration;

/// A router may drop the packets for the inviter without an answer.
const DIAL_WAIT: Duration = Duration::from_secs(10);
/// Upper bound on the length of a join code read from standard input.
const CODE_BYTES_MAX: u64 = 1 << 10;

/// Loads the CA's certificate and key from a cluster's directory.
pub fn authority(dir: &Path) -> Result<Authority, Exit> {
    let read = |name: &str| {
        let path = dir.join("pki").join(name);
        let explain = |e: Exit| {
            Exit::failure(format!(
                "{}; this command needs the CA key (docs/cluster/certificates.md)",
                e.message
            ))
        };
        read_pem(&path).map_err(explain)
    };
    Authority::load(&read("ca.pem")?, &read("ca.key")?).map_err(Exit::failure)
}

/// Checks that a file can be created beside this path. Call it before redeeming a one-time code.
pub fn check_writable(beside: &Path) -> Result<(), Exit> {
    let trial = beside.with_extension("trial");
    write(&trial, "", true)?;
    fs_err::remove_file(&trial).map_err(Exit::failure)
}

/// Reads the join code from the arguments, the terminal or standard input.
pub fn read_code(given: &Option<String>) -> Result<String, Exit> {
    match given {
        Some(code) => Ok(code.clone()),
        None if std::io::stdin().is_terminal() => ask("code: "),
        None => {
            let mut line = String::new();
            let read = std::io::stdin().lock().take(CODE_BYTES_MAX).read_line(&mut line);
            read.map_err(|e| Exit::failure(format!("cannot read the code from standard input: {e}")))?;
            Ok(line.trim_start_matches('\u{feff}').to_owned())
        }
    }
}

/// The profile of a client that has joined.
pub fn profile_of(joined: &Joined, endpoints: Vec<String>) -> Profile {
    let ca_cert = joined.ca_pem.clone();
    let cert = joined.cert_pem.clone();
    let key = joined.key_pem.clone();
    Profile { cluster: joined.cluster, endpoints, ca_cert, cert, key }
}

/// Redeems a one-time code for a node or for a client.
pub async fn redeem(code: &str, is_node: bool, key: Option<NewKey>) -> Result<Joined, Exit> {
    // The whole command may be pasted in place of its code.
    let mut words = code.split_whitespace().map(|word| word.trim_matches(['\'', '"']));
    let code: JoinCode = words.find_map(|word| word.parse().ok()).ok_or_else(|| Exit::failure(BadCode))?;
    let host = host_with_proxy()?;
    let unreachable = |why: std::io::Error| {
        let next = "the inviter's --advertise names its address, and `farshore invite --ssh` needs none";
        Exit::code(exit::UNAVAILABLE, format!("cannot reach {}: {why}; {next}", code.addr))
    };
    let dialled = tokio::time::timeout(DIAL_WAIT, host.net.dial(&code.addr)).await;
    let stream = dialled.unwrap_or_else(|late| Err(late.into())).map_err(unreachable)?;
    join(stream, &code, is_node, key).await.map_err(|e| match e {
        JoinError::Refused(_) | JoinError::Stranger => Exit::code(exit::WRONG_CREDENTIAL, e),
        other => Exit::failure(other),
    })
}
