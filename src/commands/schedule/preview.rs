//! `farshore schedule --dry-run`: shows what a job would back up and leave out.

use crate::args::{Global, JobArgs};
use crate::exit::Exit;
use crate::input::signals::interruptible;
use crate::jobs::file::JobsFile;
use crate::jobs::{preview, save};
use crate::output::json;
use crate::output::progress::Line;
use crate::output::table::{Table, left, right};
use crate::output::terminal::{display_path, print_info, sanitize_for_stdout};
use crate::output::text::count;
use farshore_client::builders::{LeftOut, Portion, Preview};
use farshore_core::units::Bytes;
use schemars::JsonSchema;
use serde::Serialize;

pub(super) async fn run(file: &JobsFile, args: JobArgs, global: &Global) -> Result<(), Exit> {
    let (job, notes) = save::draft(file, args, global)?;
    let line = Line::new(global);
    line.show("scanning".into());
    let found = interruptible(async { Ok(preview::of(&job, global).await) }).await??;
    drop(line);
    if global.json {
        json::print(&Output::new(job.name.as_str(), &found));
    }
    let title = format!("Job {} would back up {}. Nothing was changed.", job.name, amount(&found.saved));
    let parts = [Some(title), folders(&found), left_out(&found), unreadable(&found)];
    print_info(global, &sanitize_for_stdout(Vec::from_iter(parts.into_iter().flatten()).join("\n\n")));
    notes.print(global);
    Ok(())
}

fn amount(portion: &Portion) -> String {
    format!("{}, {}", count(portion.files, "file"), Bytes(portion.bytes))
}

fn folders(found: &Preview) -> Option<String> {
    let mut table = Table::new([right(""), right(""), left("")]);
    for Portion { path, files, bytes, .. } in &found.folders {
        table.row([format!("  {}", Bytes(*bytes)), count(*files, "file"), display_path(path)]);
    }
    (!found.folders.is_empty()).then(|| format!("Largest folders\n{table}"))
}

fn left_out(found: &Preview) -> Option<String> {
    let mut table = Table::new([right(""), left("")]);
    for LeftOut { portion, is_measured, why, .. } in &found.left_out {
        let size = if *is_measured { Bytes(portion.bytes).to_string() } else { "?".into() };
        table.row([format!("  {size}"), format!("{} ({why})", display_path(&portion.path))]);
    }
    let rest = others(found.left_out_count, found.left_out.len());
    (!found.left_out.is_empty()).then(|| format!("Left out: {}\n{table}{rest}", amount(&found.excluded)))
}

fn unreadable(found: &Preview) -> Option<String> {
    let lines = found.unreadable.iter().map(|(path, why)| format!("\n  {}: {why}", display_path(path)));
    let rest = others(found.unreadable_count, found.unreadable.len());
    (found.unreadable_count > 0).then(|| format!("Cannot be read now{}{rest}", String::from_iter(lines)))
}

fn others(all: u64, named: usize) -> String {
    match all - named as u64 {
        0 => String::new(),
        rest => format!("\n  and {}", count(rest, "other path")),
    }
}

/// The output of `farshore schedule --dry-run --json`.
#[derive(Serialize, JsonSchema)]
struct Output {
    /// Name of the job.
    job: String,
    /// Number of files that it would back up.
    files: u64,
    /// Their size in bytes.
    bytes: u64,
    /// The largest folders among them.
    folders: Vec<Part>,
    /// Number of files that it would leave out, as far as they are measured.
    excluded_files: u64,
    /// Their size in bytes.
    excluded_bytes: u64,
    /// The largest paths that are left out, and the first that are not measured.
    excluded: Vec<Part>,
    /// Number of paths that cannot be listed or examined.
    unreadable_paths: u64,
}

/// A file or a folder.
#[derive(Serialize, JsonSchema)]
struct Part {
    /// Its absolute path.
    path: String,
    /// Its size in bytes; null for another file system and for Farshore's own files.
    bytes: Option<u64>,
    /// The rule that leaves it out; null if it is backed up.
    rule: Option<String>,
}

impl Output {
    fn new(job: &str, found: &Preview) -> Self {
        let folder =
            |one: &Portion| Part { path: display_path(&one.path), bytes: Some(one.bytes), rule: None };
        let excluded = |one: &LeftOut| Part {
            bytes: one.is_measured.then_some(one.portion.bytes),
            rule: Some(one.why.clone()),
            ..folder(&one.portion)
        };
        Output {
            job: job.into(),
            files: found.saved.files,
            bytes: found.saved.bytes,
            folders: found.folders.iter().map(folder).collect(),
            excluded_files: found.excluded.files,
            excluded_bytes: found.excluded.bytes,
            excluded: found.left_out.iter().map(excluded).collect(),
            unreadable_paths: found.unreadable_count,
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("schedule-dry-run");
    }
}
