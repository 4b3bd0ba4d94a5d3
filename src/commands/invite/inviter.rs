//! The steps of an invitation, for one machine or for many.

use crate::args::{Global, InviteArgs};
use crate::exit::Exit;
use crate::input::{profile, secret};
use crate::install::machines::clients::{Namesake, Newcomer, Registry};
use crate::install::membership::enrolments::Enrolment;
use crate::install::membership::invitation::{self, Revoked, Welcome, endpoints};
use crate::install::ssh::Login;
use crate::output::terminal::warn;
use farshore_client::client::NewKey;
use farshore_client::client::fleet::admission;
use farshore_client::client::fleet::settings::Settings;
use farshore_client::crypto::KdfParams;
use farshore_client::list::Filter;
use farshore_client::transport::access::KnownClient;
use farshore_client::{Client, CreateOptions, Error, Repository, Secret};
use farshore_core::catalogue::Role;
use farshore_core::host::real::OsEntropy;
use farshore_core::topology::Name;
use farshore_proto::pki::Authority;
use std::collections::{BTreeMap, BTreeSet};

/// What the cluster had when the command began.
pub(super) struct Inviter<'a> {
    pub client: Client,
    pub args: &'a InviteArgs,
    pub global: &'a Global,
    clients: BTreeMap<Name, KnownClient>,
    /// The repositories that have jobs.
    scheduled: BTreeSet<String>,
    revoked: Revoked,
    fleet: Settings,
}

impl<'a> Inviter<'a> {
    /// Refuses these names if the cluster has no place for all of them.
    pub async fn new(names: &[&Name], args: &'a InviteArgs, global: &'a Global) -> Result<Self, Exit> {
        let client = profile::connect(global).await?;
        let listed = client.operator()?.clients().await?;
        if listed.is_empty() {
            return Err(Exit::failure("this cluster has no roles yet; see docs/cluster/clients.md"));
        }
        let clients = BTreeMap::from_iter(listed.iter().map(|known| (known.name.clone(), known.clone())));
        let new = names.iter().filter(|name| !clients.contains_key(name)).count();
        if !args.operator {
            admission::check_room(&client, &listed, new).await?;
        }
        Ok(Inviter {
            scheduled: client
                .operator()?
                .jobs(None)
                .await?
                .into_iter()
                .map(|known| known.repo_name)
                .collect(),
            revoked: if new > 0 { Revoked::load(&client).await? } else { Revoked::default() },
            fleet: Settings::load(&client).await?,
            client,
            args,
            global,
            clients,
        })
    }

    pub fn is_granted(&self, name: &Name) -> bool {
        self.clients.contains_key(name)
    }

    /// Refuses a name that this machine must not have. Returns where the name is today.
    pub async fn check_name(
        &self,
        name: &Name,
        login: Option<&Login>,
        registry: Option<&Registry<'_>>,
    ) -> Result<Namesake, Exit> {
        self.refuse_taken(name)?;
        let Some(registry) = registry else { return Ok(Namesake::Unknown) };
        let namesake = registry.find_namesake(&self.client, name, login, self.args.sudo).await?;
        self.refuse_namesake(name, &namesake).map(|()| namesake)
    }

    /// A certificate has all the roles of its name.
    fn refuse_taken(&self, name: &Name) -> Result<(), Exit> {
        let known = self.clients.get(name);
        if known.is_none() {
            self.revoked.refuse(name)?;
        }
        if self.args.operator {
            return match known.is_none_or(|known| known.grants.cluster == Some(Role::Admin)) {
                true => Ok(()),
                false => Err(Exit::failure(format!(
                    "the client {name} would become an administrator too; choose another name"
                ))),
            };
        }
        if known.is_some_and(|known| known.grants.cluster == Some(Role::Admin)) {
            let advice = "choose another, or add --operator if that is meant";
            return Err(Exit::failure(format!(
                "the name {name} would give access to other backups, as an operator's; {advice}"
            )));
        }
        let has_more = known.is_some_and(|known| {
            known.grants.cluster.is_some() || known.names.values().any(|repo| repo != name.as_str())
        });
        if has_more || profile::repo_name(self.global)? == name.as_str() {
            return Err(Exit::failure(format!(
                "the name {name} would give access to other backups; choose another"
            )));
        }
        Ok(())
    }

    /// A name belongs to one machine, because renewals reach only one.
    fn refuse_namesake(&self, name: &Name, namesake: &Namesake) -> Result<(), Exit> {
        let replaces = self.args.replace;
        let warning = match namesake {
            Namesake::OtherUser(_) if self.scheduled.contains(name.as_str()) && !replaces => {
                return Err(Exit::failure(format!(
                    "another user of that machine has the jobs of {name}. Give --sudo as at its last invitation, or \
                     first run `farshore schedule remove JOB` as that user, or choose another name"
                )));
            }
            Namesake::Alive(login) if !replaces => {
                return Err(Exit::failure(format!(
                    "{name} is the client at {login}, which still answers. Choose another name, or add --replace to \
                     move the name; a new CA then locks that machine out"
                )));
            }
            Namesake::Alive(login) | Namesake::Silent(login) => {
                format!("{name} at {login} gets no further updates, and a new CA will lock it out")
            }
            Namesake::OtherUser(login) => {
                format!("another user of {} has {name} now, and a new CA will lock that one out", login.host)
            }
            _ => return Ok(()),
        };
        warn(self.global, &warning);
        Ok(())
    }

    /// Whether the name may be that of another machine, which has joined with a code and so cannot be asked.
    pub async fn displaces(
        &self,
        name: &Name,
        namesake: &Namesake,
        newcomer: &mut Newcomer,
        authority: &Authority,
    ) -> bool {
        let displaces = self.is_granted(name)
            && matches!(namesake, Namesake::Unknown)
            && !newcomer.has_name(name, authority).await;
        if displaces {
            warn(
                self.global,
                &format!("if another machine has joined as {name} before, a new CA will lock that one out"),
            );
        }
        displaces
    }

    /// The operator's secret. It is tried on this machine's repository, so that a typo cannot become a new one's.
    pub async fn secret(&self) -> Result<Secret, Exit> {
        let own = &self.client.find_repository(profile::repo_name(self.global)?).await?;
        let verify = |secret: Secret| async move {
            self.client.unlock_with(own.clone(), secret.clone()).await.map(|_| secret)
        };
        profile::unlock_with(secret::candidates(self.global)?, verify).await
    }

    /// Also says whether the machine still `displaces` one. An invitation that has failed leaves a grant too, but no
    /// backup.
    pub async fn open_or_create(
        &self,
        name: &Name,
        secret: &Secret,
        displaces: bool,
    ) -> Result<(Repository, bool), Exit> {
        let sealed = match self.client.find_repository(name.as_str()).await {
            Err(Error::RepositoryMissing(_)) => {
                return Ok((
                    self.client.create(name.as_str(), secret.clone(), CreateOptions::default()).await?,
                    false,
                ));
            }
            found => found?,
        };
        let repository = self.client.unlock_with(sealed, secret.clone()).await?;
        let has_backups = !repository.snapshots(&Filter::default()).await?.is_empty();
        let settings = if has_backups && self.fleet != Settings::default() {
            " It keeps its settings; see farshore fleet."
        } else {
            ""
        };
        println!("The repository {name} exists, and the new machine gets its snapshots.{settings}");
        Ok((repository, displaces && has_backups))
    }

    /// Gives the machine its role, and the fleet's settings.
    pub async fn grant(&self, repository: &Repository) -> Result<(), Exit> {
        let name = repository.name();
        let present =
            self.clients.get(name).and_then(|known| known.grants.repos.get(&repository.id()).copied());
        Ok(admission::admit(&self.client, name, repository.id(), present).await?)
    }

    /// Adds a key for the machine. Returns what it is sent, the record of that, and the key's id.
    pub async fn welcome(
        &self,
        repository: &Repository,
        authority: &Authority,
    ) -> Result<(Welcome, Enrolment, String), Exit> {
        let name = repository.name();
        let endpoints = endpoints(&self.client).await?;
        let enrolment = Enrolment::new(authority, &endpoints);
        let endpoints = endpoints.lines().map(String::from).collect();
        let (secret, key) = Secret::new_key_file(&OsEntropy);
        let note = secret::note(None, Some(name.to_string()));
        let slot = repository.add_key(&NewKey { secret, kdf: KdfParams::default(), note }).await?;
        let welcome = Welcome { endpoints, repository: name.to_string(), key: key.to_vec(), operator: None };
        Ok((welcome, enrolment, slot.id.to_string()))
    }

    /// After a failure the machine may have its key, which must then keep working.
    pub async fn enrol(
        &self,
        newcomer: Newcomer,
        repository: &Repository,
        authority: &Authority,
    ) -> Result<Enrolment, Exit> {
        let (welcome, enrolment, _) = self.welcome(repository, authority).await?;
        let validity = invitation::validity(authority, &self.args.invitation);
        newcomer.enrol(repository.name(), authority, validity, welcome, self.global).await.map(|()| enrolment)
    }

    pub fn next_step(&self, name: &Name, newcomer: &Newcomer) -> String {
        let limit = match newcomer.is_root() {
            true => "",
            false => {
                "Its backups have only the files that this user can read. For all, invite it with --sudo.\n"
            }
        };
        let sudo = if self.args.sudo { "sudo " } else { "" };
        let (which, arguments) = match self.scheduled.contains(name.as_str()) {
            true => (", if it has lost its jobs", "recover"),
            false if self.fleet.has_retention() => ("", "PATH --at daily"),
            false => ("", "PATH --at daily --keep-daily 7"),
        };
        format!("{limit}Next, on that machine{which}:\n  {sudo}{} schedule {arguments}\n", newcomer.program())
    }
}
