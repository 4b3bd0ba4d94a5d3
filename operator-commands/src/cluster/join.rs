//! `farshore cluster join`: obtains a client profile with a one-time code.

use crate::args::JoinArgs;
use crate::exit::{self, Exit};
use crate::install::membership::invitation::Welcome;
use crate::install::node::enrol::{check_writable, profile_of, read_code, redeem};
use farshore_sdk::files::write;

/// Redeems the code and writes the profile.
pub(crate) async fn run(args: &JoinArgs) -> Result<u8, Exit> {
    let file = args.write.clone().unwrap_or_else(|| "profile.toml".into());
    if file.exists() {
        return Err(Exit::failure(format!("{} exists; name another file with --write", file.display())));
    }
    check_writable(&file)?;
    let joined = redeem(&read_code(&args.code)?, None).await?;
    if serde_json::from_str::<Welcome>(&joined.extra).is_ok() {
        return Err(Exit::failure(
            "this code was for `farshore join`, and is now used up; invite this machine again",
        ));
    }
    let profile = profile_of(&joined, joined.extra.lines().map(str::to_owned).collect());
    write(&file, &profile.to_toml(), true)?;
    println!(
        "{} has joined the cluster. Try:\n  FARSHORE_PROFILE={} farshore -r REPOSITORY snapshots",
        joined.who,
        file.display()
    );
    Ok(exit::OK)
}
