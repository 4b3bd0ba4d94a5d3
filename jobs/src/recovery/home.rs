//! Moves the jobs and the files of a lost home to that of this user.

use crate::agent::config::ConfigFile;
use crate::exit::Exit;
use crate::file::path_text;
use crate::input::prompt;
use crate::install::identity::Identity;
use crate::output::terminal::is_for_console;
use crate::record::{self, Record, has_saved, own_home};
use farshore_client::Repository;
use farshore_client::paths::overlap;
use farshore_client::snapshot_index::{HomeMove, SnapshotIndex};
use farshore_core::host::{WallClock, real::SystemClock};
use farshore_core::os;
use farshore_sdk::files::shell_word;
use std::path::{Path, PathBuf};
use toml_edit::visit_mut::VisitMut;
use toml_edit::{DocumentMut, Formatted};

/// The move from the home that `--old-home` names. `None` if that is this user's.
pub(super) fn given_move(
    old: &Path,
    index: &SnapshotIndex,
    machine: Option<&str>,
) -> Result<Option<HomeMove>, Exit> {
    let stored = |path: &Path| path_text(&os::from_bytes(&os::stored_path(path)));
    let mut moved = HomeMove {
        from: stored(&PathBuf::from_iter(old.components()))?,
        to: stored(own_home().unwrap_or_default().as_ref())?,
        ..Default::default()
    };
    let bad = |why: &str| Exit::failure(format!("--old-home {}: {why}", old.display()));
    if moved.from == moved.to {
        return Ok(None);
    } else if !moved.is_valid() {
        return Err(bad("give an absolute path that is neither within this user's home nor above it"));
    }
    let mut own = index.saved.iter().rev().filter(|one| machine.is_none_or(|name| name == one.machine));
    let last =
        own.find(|one| one.snapshot.info.paths.iter().any(|path| overlap(path, moved.from.as_bytes())));
    let last = last.ok_or_else(|| bad("no snapshot has files there"))?;
    moved.machine.clone_from(&last.machine);
    // The clock of a new machine may be wrong.
    moved.at_ms = SystemClock.now_ms().max(last.date_ms.saturating_add(1));
    Ok(Some(moved))
}

/// Refuses a mistyped `--old-home`, and names the right one if it is recorded.
pub async fn check_old_home(old: &Path, repository: &Repository) -> Result<(), Exit> {
    let Err(exit) = given_move(old, &repository.snapshot_index().await?, None) else { return Ok(()) };
    let recorded = record::load(repository).await?.into_iter().find_map(|(record, _)| record.home);
    let hint = recorded.map(|home| format!("; the last backup had the home {home}")).unwrap_or_default();
    Err(Exit::failure(format!("{}{hint}. Nothing was changed", exit.message)))
}

/// The home of the last backups, if their jobs here still name it although it is not this user's.
pub async fn lost_home(config: &ConfigFile, repository: &Repository) -> Result<Option<String>, Exit> {
    let unsaved = config.jobs.iter().filter(|job| !has_saved(config, job));
    let paths = Vec::from_iter(unsaved.flat_map(|job| &job.paths));
    let mut homes = record::load(repository).await?.into_iter().filter_map(|(record, _)| record.home);
    Ok(homes.find(|old| Some(old) != own_home().as_ref() && paths.iter().any(|path| path.starts_with(old))))
}

/// Offers the move if the recorded jobs back up another home. Without an answer, `warnings` gets the command.
pub(super) async fn offer(
    record: &Record,
    index: &SnapshotIndex,
    may_ask: bool,
    warnings: &mut Vec<String>,
) -> Result<Option<HomeMove>, Exit> {
    let Ok(config) = ConfigFile::parse_any(&record.jobs) else { return Ok(None) };
    let of_state = || Some(config.state.to_str()?.split_once("/.local/state/")?.0.to_owned());
    let old = record
        .home
        .clone()
        .or_else(of_state)
        .filter(|old| config.jobs.iter().flat_map(|job| &job.paths).any(|path| path.starts_with(old)));
    let Some(moved) = old.and_then(|old| given_move(old.as_ref(), index, Some(&record.host)).ok()?) else {
        return Ok(None);
    };
    let HomeMove { from, to, .. } = &moved;
    if may_ask && prompt::is_possible() {
        let question = format!("The lost home was {}. Move its files and jobs to {to}?", from.escape_debug());
        return Ok(prompt::confirm(&question, true).await?.then_some(moved));
    } else if is_for_console() {
        return Ok(None);
    }
    warnings.push(format!(
        "the lost home was {from}. To move its files and jobs to {to}, run this before the restore:\n    \
         farshore schedule recover --old-home {}",
        shell_word(from)
    ));
    Ok(None)
}

/// Has later restores follow these moves. A repeated command adds none.
pub(super) fn remember<'a>(state: &Path, moves: impl Iterator<Item = &'a HomeMove>) -> Result<(), Exit> {
    for new in moves {
        Identity::update(state, |own| {
            let is_repeated =
                own.moves.last().is_some_and(|last| (&last.from, &last.to) == (&new.from, &new.to));
            if !is_repeated && !own.moves.contains(new) {
                own.moves.push(new.clone());
            }
        })?;
    }
    Ok(())
}

/// Changes the paths, flags and commands of the jobs that have not run here.
pub(super) fn move_jobs(document: &mut DocumentMut, moved: &HomeMove) -> Result<(), Exit> {
    let config = crate::file::parse(document)?;
    for job in config.jobs.iter().filter(|job| !has_saved(&config, job)) {
        Mover(moved).visit_table_mut(crate::edit::job(document, job.name.as_str())?);
    }
    Ok(())
}

struct Mover<'a>(&'a HomeMove);

impl VisitMut for Mover<'_> {
    fn visit_string_mut(&mut self, text: &mut Formatted<String>) {
        let mut new = Formatted::new(replace(text.value(), self.0));
        if new.value() != text.value() {
            *new.decor_mut() = text.decor().clone();
            *text = new;
        }
    }
}

/// Replaces the old home wherever a path starts with it.
pub(super) fn replace(text: &str, HomeMove { from, to, .. }: &HomeMove) -> String {
    let [local_from, local_to] =
        &[from, to].map(|path| os::local_path(path.as_bytes()).display().to_string());
    let mut spellings = vec![(local_from.clone(), local_to.clone())];
    if local_from != from {
        spellings.push((local_from.replace('\\', "/"), local_to.replace('\\', "/")));
        spellings.push((from.clone(), to.clone()));
    }
    spellings.iter().fold(text.into(), |text, (from, to)| replace_spelling(&text, from, to))
}

fn replace_spelling(text: &str, from: &str, to: &str) -> String {
    let fold = |text: &str| if os::IGNORES_CASE { text.to_ascii_lowercase() } else { text.into() };
    let is_in_name = |c: char| c.is_alphanumeric() || "-_.".contains(c);
    let mut new = text.to_owned();
    for (at, _) in fold(text).rmatch_indices(&fold(from)) {
        let end = at + from.len();
        // After a colon, the path is on another machine.
        if !text[..at].ends_with(|c| is_in_name(c) || c == ':') && !text[end..].starts_with(is_in_name) {
            new.replace_range(at..end, to);
        }
    }
    new
}

#[test]
fn only_whole_local_paths_move() {
    let moved = HomeMove { from: "/home/me".into(), to: "/u".into(), ..Default::default() };
    let others = "/home/meg /mnt/home/me nas:/home/me";
    assert_eq!(
        replace(&format!("--exclude=/home/me/x {others} /home/me"), &moved),
        format!("--exclude=/u/x {others} /u")
    );
}
