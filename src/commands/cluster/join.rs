//! `farshore cluster join`: obtains a client profile with a one-time code.

use crate::args::JoinArgs;
use crate::context::files::write;
use crate::exit::{self, Exit};
use crate::provision::enrol::{check_writable, read_code, redeem};
use farshore_core::host::real;
use farshore_proto::profile::Profile;

/// Redeems the code and writes the profile.
pub async fn run(args: &JoinArgs) -> Result<u8, Exit> {
    let file = args.write.clone().unwrap_or_else(|| "profile.toml".into());
    if file.exists() {
        return Err(Exit::failure(format!("{} exists; name another file with --write", file.display())));
    }
    check_writable(&file)?;
    let joined = redeem(&read_code(args)?, &real::client_host(), None).await?;
    let profile = Profile {
        cluster: joined.cluster,
        endpoints: joined.extra.lines().map(str::to_owned).collect(),
        ca_cert: joined.ca_pem,
        cert: joined.cert_pem,
        key: joined.key_pem,
    };
    write(&file, &profile.to_toml(), true)?;
    println!(
        "{} has joined the cluster. Try:\n  FARSHORE_PROFILE={} farshore snapshots",
        joined.who,
        file.display()
    );
    Ok(exit::OK)
}
