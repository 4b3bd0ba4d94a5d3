//! `farshore node join`: obtains a node's certificate and configuration with a one-time code.

use crate::args::JoinArgs;
use crate::context::files::write;
use crate::exit::{self, Exit};
use crate::provision::enrol::{check_writable, read_code, redeem};
use farshore_core::host::real;
use farshore_proto::pki::NewKey;
use std::fs;
use std::io::ErrorKind;

/// Redeems the code and writes the node's files. A node that already has a key keeps it and gets a
/// new certificate.
pub async fn run(args: &JoinArgs) -> Result<u8, Exit> {
    let dir = args.write.clone().unwrap_or_else(|| "/etc/farshore".into());
    let (config, own) = (dir.join("node.toml"), dir.join("node.key"));
    let known = match farshore_client::local::read_text(&own) {
        Ok(pem) => Some(NewKey::load(&pem).map_err(|e| Exit::failure(format!("{}: {e}", own.display())))?),
        Err(e) if e.kind() == ErrorKind::NotFound => None,
        // Generating a new key here would change the node's identity.
        Err(e) => return Err(Exit::failure(format!("cannot read {}: {e}", own.display()))),
    };
    let is_new = known.is_none();
    fs::create_dir_all(&dir).map_err(|e| Exit::failure(format!("cannot create {}: {e}", dir.display())))?;
    check_writable(&own)?;
    let joined = redeem(&read_code(&args.code)?, &real::client_host(), known).await?;
    write(&dir.join("ca.pem"), &joined.ca_pem, false)?;
    write(&dir.join("node.pem"), &joined.cert_pem, false)?;
    // A rewritten key file would belong to the current user, and the node might not be able to read
    // it.
    if is_new {
        write(&own, &joined.key_pem, true)?;
    }
    if config.exists() {
        println!("{} has a new certificate; a running node reloads it within a minute", joined.who);
        return Ok(exit::OK);
    }
    write(&config, &joined.extra, false)?;
    println!(
        "{} has joined the cluster. Check `capacity` and `data_dir` in {}, then run:",
        joined.who,
        config.display()
    );
    println!("  farshore node run --config {}", config.display());
    Ok(exit::OK)
}
