//! `farshore join`: redeems a code of `farshore invite`, and makes that cluster the default.

use crate::args::{Global, JoinMachineArgs};
use crate::exit::{self, Exit};
use crate::install::membership::invitation::Welcome;
use crate::install::membership::joining;
use crate::install::node::enrol::{profile_of, read_code, redeem};
use crate::output::terminal::print_info;

/// Runs `farshore join`.
pub async fn run(args: &JoinMachineArgs, global: &Global) -> Result<u8, Exit> {
    joining::check(global, true)?;
    let joined = redeem(&read_code(&args.code)?, None).await?;
    let other =
        |_| Exit::failure("this code is not from `farshore invite`, and is now used up; get a new one");
    let welcome: Welcome = serde_json::from_str(&joined.extra).map_err(other)?;
    joining::finish(&profile_of(&joined, welcome.endpoints.clone()), &welcome, global).await?;
    if welcome.operator.is_some() {
        print_info(global, "You are an operator now. Check that your ssh reaches the nodes: farshore setup");
        return Ok(exit::OK);
    }
    let next = "Next:\n  farshore backup PATH\n  farshore schedule PATH --at daily --keep-daily 7";
    print_info(
        global,
        &format!(
            "This machine has joined. Its repository {} is the default, and needs no passphrase here.\n{next}",
            welcome.repository
        ),
    );
    Ok(exit::OK)
}
