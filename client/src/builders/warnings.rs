//! Collects what the user must know after a restore, over all its steps.

use crate::files::RelPath;
use crate::files::accounts::{AccountId, AccountKind, Accounts};
use crate::files::shared::{SAVED_SUFFIX, Shared};
use crate::pattern::{Pattern, PatternList, names};
use crate::progress::{Event, Progress};
use crate::wording::name_some;
use farshore_core::os::ESCAPE_ADVICE;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

pub(super) struct Warnings {
    pub shared: Arc<Shared>,
    /// The paths of this machine's disks, boot and network that the restore replaces.
    pub replaced: Vec<RelPath>,
    pub is_by_name: bool,
    /// Whether the target gets the saved accounts, which the saved numbers fit.
    pub brings_accounts: bool,
    target: PathBuf,
    /// This machine's, before the restore.
    accounts: Accounts,
    includes: Vec<Pattern>,
    compiled: PatternList,
    unmatched: Mutex<BTreeSet<usize>>,
}

impl Warnings {
    pub fn new(target: &Path, includes: &[Pattern], shared: Shared) -> Self {
        let compiled = PatternList::new(includes);
        Warnings {
            shared: Arc::new(shared),
            replaced: Vec::new(),
            is_by_name: false,
            brings_accounts: false,
            target: target.into(),
            accounts: Accounts::read("/"),
            includes: includes.into(),
            unmatched: Mutex::new(compiled.plain().collect()),
            compiled,
        }
    }

    /// Each step must report to this.
    pub fn watch(self: &Arc<Self>, progress: Arc<dyn Progress>) -> Arc<dyn Progress> {
        if self.includes.is_empty() {
            progress
        } else {
            Arc::new(Watcher { warnings: self.clone(), progress })
        }
    }

    pub(crate) fn texts(&self) -> Vec<String> {
        let list = |paths: &[RelPath]| {
            let all = Vec::from_iter(
                paths.iter().map(|path| self.target.join(path.to_string()).display().to_string()),
            );
            (!all.is_empty()).then(|| all.join(", "))
        };
        let kept = list(&self.shared.kept).map(|paths| {
            format!(
                "left as this machine has them: {paths}; the saved versions go beside them, as NAME{SAVED_SUFFIX}"
            )
        });
        let replaced = list(&self.replaced).map(|paths| {
            format!("this restore includes {paths}; before a restart, check that they fit this machine's disks and network")
        });
        let holes = self.shared.has_forced_holes.load(Ordering::Relaxed).then(|| {
            "the target may be too small for the whole snapshot, so runs of zeros became holes, as with --sparse".into()
        });
        let unmatched =
            self.unmatched().into_iter().filter(|include| !include.is_literal()).map(describe_unmatched);
        [kept, replaced, holes].into_iter().chain(self.of_accounts()).flatten().chain(unmatched).collect()
    }

    /// The paths that were selected by name, and that no step has found.
    pub(crate) fn absent(&self) -> Vec<String> {
        self.unmatched().into_iter().filter(|include| include.is_literal()).map(Pattern::to_string).collect()
    }

    fn unmatched(&self) -> Vec<&Pattern> {
        self.unmatched.lock().expect("lock poisoned").iter().map(|index| &self.includes[*index]).collect()
    }

    fn of_accounts(&self) -> [Option<String>; 3] {
        let local = Accounts::read("/");
        let unknown = self.shared.unknown.lock().expect("lock poisoned");
        let changed = self.accounts.names.iter().filter(|_| local.names != self.accounts.names);
        let changed = changed.filter_map(|(account, name)| {
            let is_gone = account.0 == AccountKind::User && local.number(account.0, name).is_none();
            if is_gone {
                Some(format!("user {name} is gone"))
            } else {
                describe_change(&local, *account, name)
            }
        });
        let nameless = self.shared.nameless.lock().expect("lock poisoned");
        let nameless = if self.is_by_name { Vec::from_iter(nameless.iter()) } else { Vec::new() };
        [
            name_some(unknown.iter().map(|(kind, name)| format!("{} {name}", word(*kind)))).map(|all| {
                format!("these accounts do not exist here, and others have their numbers: {all}. Root has their files, and ACLs leave them out; create them and restore again, or give --ownership-by-number")
            }),
            name_some(changed).map(|all| {
                format!("this machine's accounts were replaced: {all}. Its other files keep their numbers; test a login before you log out")
            }),
            name_some(nameless.iter().map(|(kind, number)| format!("{} {number}", word(*kind))))
                .map(|all| format!("these ACL entries keep their numbers, because the snapshot has no name for them: {all}")),
        ]
    }
}

/// `None` if the number still means this name, or neither is known.
fn describe_change(now: &Accounts, account @ (kind, number): AccountId, name: &str) -> Option<String> {
    match (now.number(kind, name), now.names.get(&account)) {
        (own, _) if name.is_empty() || own == Some(number) => None,
        (_, Some(other)) => {
            (other != name).then(|| format!("{} {number} was {name} and is {other}", word(kind)))
        }
        (own, None) => Some(format!("{} {name} was {number} and is {}", word(kind), own?)),
    }
}

fn word(kind: AccountKind) -> &'static str {
    match kind {
        AccountKind::User => "user",
        AccountKind::Group => "group",
    }
}

fn describe_unmatched(include: &Pattern) -> String {
    let text = include.to_string();
    let hint = if text.contains(['[', '\\']) { format!("; {ESCAPE_ADVICE}") } else { String::new() };
    format!("nothing was restored for the include pattern {text}{hint}")
}

struct Watcher {
    warnings: Arc<Warnings>,
    progress: Arc<dyn Progress>,
}

impl Progress for Watcher {
    fn event(&self, event: Event<'_>) {
        if let Event::Restored { path, .. }
        | Event::Kept { path, .. }
        | Event::Removed { path }
        | Event::Problem { path, .. } = event
        {
            let mut unmatched = self.warnings.unmatched.lock().expect("lock poisoned");
            if !unmatched.is_empty() {
                self.warnings
                    .compiled
                    .for_each_match(&Vec::from_iter(names(path)), |index| _ = unmatched.remove(&index));
            }
        }
        self.progress.event(event);
    }
}
