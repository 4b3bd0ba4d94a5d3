//! `farshore invite --hosts`: invites a list of hosts, several at a time. One that fails does not stop the others.

use super::inviter::Inviter;
use super::{hosts, is_here};
use crate::args::{Global, InviteArgs};
use crate::exit::{self, Exit};
use crate::install::local::sheet;
use crate::install::machines::clients::{AT_ONCE, Namesake, Newcomer, Registry};
use crate::install::membership::{enrolments, invitation};
use crate::install::ssh::Login;
use crate::output::terminal::{print_info, warn};
use farshore_client::{Repository, Secret};
use farshore_core::topology::Name;
use farshore_proto::pki::Authority;
use farshore_sdk::files;
use farshore_sdk::health::groups::some_names;
use futures_util::{StreamExt, stream};
use std::path::Path;

/// The hosts that share one change of the roster. Each holds a connection meanwhile.
const BATCH: usize = 50;
/// The failed hosts that the last line names.
const NAMED_MAX: usize = 10;

/// A host that has its repository and its role.
struct Prepared {
    newcomer: Newcomer,
    repository: Repository,
    displaces: bool,
}

struct Batch<'a> {
    inviter: Inviter<'a>,
    authority: Authority,
    secret: Secret,
}

#[derive(Default)]
struct Outcome {
    joined: usize,
    present: usize,
    failed: Vec<(Name, u8)>,
    /// What the last host that has joined is to do.
    next: String,
}

pub(super) async fn run(dir: &Path, args: &InviteArgs, global: &Global) -> Result<u8, Exit> {
    let path = args.hosts.as_deref().filter(|path| *path != "-").unwrap_or("/dev/stdin".as_ref());
    let hosts = hosts::parse(&files::read(path)?)
        .map_err(|why| Exit::failure(format!("{}: {why}", path.display())))?;
    let mut registry = Registry::open(dir, global).await?;
    let inviter = Inviter::new(&Vec::from_iter(hosts.iter().map(|(name, _)| name)), args, global).await?;
    let authority =
        invitation::check(dir, hosts.iter().all(|(_, login)| is_here(login)), &inviter.client, global)
            .await?;
    let batch = Batch { secret: inviter.secret().await?, inviter, authority };
    let mut outcome = Outcome::default();
    for hosts in hosts.chunks(BATCH) {
        Box::pin(batch.invite(hosts, &mut registry, &mut outcome)).await?;
    }
    registry.close().await;
    sheet::update(global).await;
    let Outcome { joined, present, failed, next } = outcome;
    print_info(
        global,
        &format!(
            "Of {} hosts, {joined} have joined, {present} were members, and {} failed.",
            hosts.len(),
            failed.len()
        ),
    );
    print!("{}", next.replace("that machine", "each new machine").replace("Its backups", "Their backups"));
    let Some((_, code)) = failed.first() else { return Ok(exit::OK) };
    let names = some_names(&Vec::from_iter(failed.iter().map(|(name, _)| name.as_str())), NAMED_MAX);
    Err(Exit::code(*code, format!("not invited: {names}; repeat this command once that is fixed")))
}

impl Batch<'_> {
    /// The roster comes before the enrolments, so that of two operators only one goes on.
    async fn invite(
        &self,
        hosts: &[(Name, Login)],
        registry: &mut Registry<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), Exit> {
        let Inviter { client, args, global, .. } = &self.inviter;
        let mut fail = |name: &Name, exit: Exit| {
            warn(global, &format!("{name}: {exit}"));
            outcome.failed.push((name.clone(), exit.code));
        };
        let prepared = stream::iter(hosts).map(|(name, login)| self.prepare(name, login, registry));
        let prepared: Vec<_> = prepared.buffered(AT_ONCE).collect().await;
        let mut ready = Vec::new();
        for ((name, login), prepared) in hosts.iter().zip(prepared) {
            match prepared {
                Ok(Some(prepared)) => {
                    registry.set_client(name, Some(login.clone()), args.sudo);
                    outcome.next = self.inviter.next_step(name, &prepared.newcomer);
                    ready.push(prepared);
                }
                Ok(None) => {
                    print_info(global, &format!("{name}: is a member already"));
                    outcome.present += 1;
                }
                Err(exit) => fail(name, exit),
            }
        }
        if ready.is_empty() {
            return Ok(());
        }
        registry.save().await?;
        let enrol = async |Prepared { newcomer, repository, displaces }| {
            let enrolled = self.inviter.enrol(newcomer, &repository, &self.authority).await;
            (repository.name().clone(), enrolled, displaces)
        };
        let mut enrolled = stream::iter(ready).map(enrol).buffer_unordered(AT_ONCE);
        let mut joined = Vec::new();
        while let Some((name, enrolment, displaces)) = enrolled.next().await {
            match enrolment {
                Ok(enrolment) => {
                    print_info(global, &format!("{name}: has joined"));
                    joined.push((name, enrolment, displaces));
                }
                Err(exit) => fail(&name, exit),
            }
        }
        outcome.joined += joined.len();
        enrolments::record_joined(client, joined, global).await;
        Ok(())
    }

    /// `None` for a host that is a working member.
    async fn prepare(
        &self,
        name: &Name,
        login: &Login,
        registry: &Registry<'_>,
    ) -> Result<Option<Prepared>, Exit> {
        let Batch { inviter, authority, secret } = self;
        let namesake = inviter.check_name(name, Some(login), Some(registry)).await?;
        let mut newcomer = Newcomer::reach(login, inviter.args.sudo, inviter.global).await?;
        let is_listed =
            registry.roster.clients.get(name) == Some(login) && matches!(namesake, Namesake::None);
        if is_listed && inviter.is_granted(name) && newcomer.is_connected(name, authority).await {
            newcomer.close().await;
            return Ok(None);
        }
        let displaces = inviter.displaces(name, &namesake, &mut newcomer, authority).await;
        let (repository, displaces) = inviter.open_or_create(name, secret, displaces).await?;
        inviter.grant(&repository).await?;
        Ok(Some(Prepared { newcomer, repository, displaces }))
    }
}
