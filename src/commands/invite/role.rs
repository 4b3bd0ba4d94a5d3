//! `farshore invite --role`: admits a client that gets no repository of its own.

use crate::args::{Global, InvitationArgs};
use crate::exit::Exit;
use crate::input::profile::connect;
use crate::install::membership::enrolments::Enrolment;
use crate::install::membership::grants::{FIRST_GRANT, scope};
use crate::install::membership::invitation::{Invitation, endpoints, refuse_revoked};
use farshore_core::catalogue::Role;
use farshore_core::topology::Name;
use farshore_proto::join::Guest;
use std::path::Path;

/// Prints a code, waits until a machine redeems it, and grants the role.
pub(super) async fn run(
    name: &Name,
    role: Role,
    dir: &Path,
    args: &InvitationArgs,
    global: &Global,
) -> Result<(), Exit> {
    let client = connect(global).await?;
    refuse_revoked(&client, name).await?;
    let repo = scope(&client, global).await?;
    let invitation = Invitation::open(dir, args, &client, global).await?;
    let endpoints = endpoints(&client).await?;
    let enrolment = Enrolment::new(&invitation.authority, &endpoints);
    invitation.admit(&Guest::Client(name.clone()), "join --write profile.toml", &endpoints).await?;
    enrolment.record(&client, name, false, global).await;
    let is_first = client.operator()?.grant(name, role, repo).await?;
    println!("{name} has joined, with the role {role}");
    if is_first {
        println!("{FIRST_GRANT}");
    }
    Ok(())
}
