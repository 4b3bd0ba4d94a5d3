//! The steps of `setup --recover` before and after the takeover.

use crate::args::{Global, MachinesArgs, SetupArgs};
use crate::exit::{self, Exit};
use crate::input::{prompt, secret};
use crate::install::local::approval;
use crate::install::local::run::preview_recovery;
use crate::jobs::control::Notes;
use crate::jobs::credentials;
use crate::jobs::file::JobsFile;
use crate::jobs::recovery::{self, Choices};
use crate::output::progress::Line;
use crate::output::terminal::{print_info, warn};
use crate::output::text::count;
use farshore_sdk::files::shell_word;
use farshore_sdk::on_demand;
use farshore_sdk::recovery::Plan;
use farshore_sdk::up::state::State;
use std::cell::{Cell, OnceCell};
use std::path::Path;

/// What is learnt before the takeover, and needed after it.
#[derive(Default)]
pub(super) struct Approval {
    /// False if this run only finishes an interrupted recovery, and so has not checked the passphrase.
    is_granted: Cell<bool>,
    /// Set once the user was asked.
    passphrase: OnceCell<Option<String>>,
}

impl Approval {
    /// Checks the passphrase, and on a terminal asks whether to lock the old machine out.
    pub async fn ask(&self, mut plan: Plan, flags: &MachinesArgs, global: &Global) -> Result<State, Exit> {
        if secret::is_given(global) {
            check(&plan, flags, global).await?;
        } else if prompt::is_possible() {
            let typed = prompt::right_passphrase("Passphrase", global, async |given| {
                check(&plan, flags, given).await
            })
            .await?;
            let _ = self.passphrase.set(typed.and_then(|((), given)| given.password));
        }
        approval::confirm(&plan, flags.yes).await?;
        self.is_granted.set(true);
        let mut pending = plan.state.pending_setup.take().unwrap_or_else(|| plan.pending_setup());
        pending.repository = global.repo.clone().filter(|_| global.repo_typed).unwrap_or(pending.repository);
        pending.old_home = flags.old_home.clone().or(pending.old_home);
        plan.state.pending_setup = Some(pending);
        prompt::interruptible(plan.accept()).await
    }

    /// The cluster is recovered whatever happens here, so only an interruption or an unchecked, wrong passphrase
    /// is an error. A machine that may only have operated others is not asked for a passphrase.
    pub async fn recover_jobs(
        &self,
        flags: &MachinesArgs,
        state: Option<&State>,
        global: &Global,
    ) -> Result<Notes, Exit> {
        let old_home = flags.old_home.clone().or_else(|| state?.pending_setup.as_ref()?.old_home.clone());
        let flag =
            old_home.as_ref().map(|old| format!(" --old-home {}", shell_word(old))).unwrap_or_default();
        let later = |why: &str| Notes {
            warnings: vec![format!(
                "to bring back this machine's jobs, run `farshore schedule recover{flag}`{why}"
            )],
            ..Notes::default()
        };
        if state.is_none() {
            return Ok(later(""));
        }
        let global =
            &Global { password: self.passphrase.get().unwrap_or(&global.password).clone(), ..global.clone() };
        let recovered = async {
            let mut file = JobsFile::read(None)?;
            let mut notes = recovery::note(&file.config, global).await?;
            if recovery::is_intact(&file.config) {
                // The recovered catalogue may be older than the jobs' key.
                notes.info.extend(credentials::renew(global).await.unwrap_or_default());
                return Ok(notes);
            } else if !secret::is_given(global) && (self.passphrase.get().is_some() || !prompt::is_possible())
            {
                return Ok(later(""));
            }
            let choices = Choices { enables_commands: flags.yes, old_home, ..Choices::default() };
            let mut of_jobs = recovery::run(&mut file, &choices, global).await?;
            of_jobs.warnings.extend(notes.warnings);
            Ok::<_, Exit>(of_jobs)
        };
        let is_resumed = !self.is_granted.get() && state.is_some_and(|state| state.pending_setup.is_some());
        match recovered.await {
            Err(exit) if is_resumed && exit.code == exit::WRONG_CREDENTIAL => Err(Exit::code(
                exit.code,
                format!("{}. To bring back the jobs, run `farshore setup` again", exit.message),
            )),
            Err(exit) if exit.code != exit::INTERRUPTED => Ok(later(&format!(": {}", exit.message))),
            recovered => recovered,
        }
    }
}

pub(super) async fn dry_run(args: &SetupArgs, flags: &MachinesArgs, global: &Global) -> Result<(), Exit> {
    let plan = preview_recovery(args, global).await?;
    let secret = match secret::is_given(global) {
        true => check(&plan, flags, global).await.map(|()| "is right")?,
        false => "was not given",
    };
    let snapshots = count(plan.snapshots, "snapshot");
    print_info(global, &plan.describe_activity());
    print_info(global, &format!("A recovery would lock it out, and continue from {snapshots}."));
    print_info(global, &format!("The passphrase {secret}. Nothing was changed."));
    Ok(())
}

/// The secret must open a repository of the lost cluster, if that has any, and `--old-home` must be in it.
async fn check(plan: &Plan, flags: &MachinesArgs, global: &Global) -> Result<(), Exit> {
    let access = approval::unlock(plan, global).await?;
    match flags.old_home.as_ref().zip(access.as_ref().and_then(|access| access.whole().ok())) {
        Some((old, repository)) => recovery::check_old_home(old, repository).await,
        None => Ok(()),
    }
}

/// Waits until a store that replaces a lost one has its share.
pub(super) async fn fill_new_store(dir: &Path, global: &Global) -> Result<(), Exit> {
    print_info(global, "Rebuilding what the lost store held. After Ctrl-C, `farshore maintain` goes on.");
    let line = Line::new(global);
    let repair = on_demand::maintain(dir, |so_far| {
        line.show(format!("{} left", count(so_far.packs_degraded, "data block")))
    });
    let left = prompt::interruptible(repair).await?.packs_degraded;
    if left > 0 {
        warn(
            global,
            &format!("{} could not be repaired yet; see farshore status", count(left, "data block")),
        );
    }
    Ok(())
}
