//! Changes jobs in the text of a configuration. All that a change does not name stays, with its comments.

use crate::agent::config::Hook;
use crate::args::{JobArgs, Setting, SettingKind};
use crate::exit::Exit;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

/// A flag with a value, by its long and its short name.
#[derive(Clone, Copy)]
pub struct Flag<'a>(pub &'a str, Option<&'a str>);

pub const EXCLUDE: Flag = Flag("--exclude", Some("-e"));
pub(crate) const GROUP_BY: Flag = Flag("--group-by", Some("-g"));
pub const ACCEPT: Flag = Flag("--accept", None);
pub const KEEP: [Flag; 7] = [
    Flag("--keep-last", Some("-l")),
    Flag("--keep-hourly", Some("-H")),
    Flag("--keep-daily", Some("-d")),
    Flag("--keep-weekly", Some("-w")),
    Flag("--keep-monthly", Some("-m")),
    Flag("--keep-yearly", Some("-y")),
    Flag("--keep-within", None),
];

impl Flag<'_> {
    /// Each use among `words`: its position, its number of words, and its value.
    fn uses(self, words: &[impl AsRef<str>]) -> Vec<(usize, usize, String)> {
        let mut words = words.iter().map(AsRef::as_ref).take_while(|word| *word != "--").enumerate();
        let mut found = Vec::new();
        while let Some((at, word)) = words.next() {
            let long = word.strip_prefix(self.0).filter(|rest| rest.is_empty() || rest.starts_with('='));
            match long.or_else(|| word.strip_prefix(self.1?)) {
                Some("") => found.extend(words.next().map(|(_, value)| (at, 2, value.into()))),
                Some(rest) => found.push((at, 1, rest.strip_prefix('=').unwrap_or(rest).into())),
                None => {}
            }
        }
        found
    }

    pub fn values(self, words: &[String]) -> Vec<String> {
        self.uses(words).into_iter().map(|(.., value)| value).collect()
    }

    /// Removes the flag from `words`, and returns its values.
    pub(crate) fn take(self, words: &mut Vec<String>) -> Vec<String> {
        let uses = self.uses(words);
        uses.iter().rev().for_each(|(at, len, _)| drop(words.drain(*at..at + len)));
        uses.into_iter().map(|(.., value)| value).collect()
    }

    /// Gives the flag these values in the list `key`. A value is joined to its flag, so that it cannot
    /// become a flag itself.
    fn set(self, job: &mut Table, key: &str, values: &[&str]) {
        let (mut list, words, end) = words_of(job, key);
        let uses = self.uses(&words);
        if uses.iter().map(|(.., value)| value).eq(values) {
            return;
        }
        values
            .iter()
            .skip(uses.len())
            .rev()
            .for_each(|value| list.insert(end, format!("{}={value}", self.0)));
        for (number, (at, len, _)) in uses.into_iter().enumerate().rev() {
            let value = values.get(number).map(|value| list.replace(at, format!("{}={value}", self.0)));
            (usize::from(value.is_some())..len).rev().for_each(|word| remove_element(&mut list, at + word));
        }
        set(job, key, Some(list.into()));
    }

    /// Adds or removes a flag that has no value.
    fn switch(self, job: &mut Table, is_on: bool) {
        let (mut list, words, end) = words_of(job, "flags");
        let uses = Vec::from_iter((0..end).filter(|at| words[*at] == self.0 || Some(&*words[*at]) == self.1));
        match (is_on, uses.is_empty()) {
            (true, true) => list.insert(end, self.0),
            (false, false) => uses.into_iter().rev().for_each(|at| remove_element(&mut list, at)),
            _ => return,
        }
        set(job, "flags", Some(list.into()));
    }
}

/// A list of flags, its words, and the number of those before the command that may follow.
fn words_of(job: &Table, key: &str) -> (Array, Vec<String>, usize) {
    let list = job.get(key).and_then(Item::as_array).cloned().unwrap_or_default();
    let words = Vec::from_iter(list.iter().filter_map(Value::as_str).map(String::from));
    let end = words.iter().take_while(|word| *word != "--").count();
    (list, words, end)
}

/// Makes these words the job's paths, or the command whose output it backs up.
fn set_source(job: &mut Table, words: &[String], is_command: bool) {
    let (mut list, old, end) = words_of(job, "flags");
    if is_command || end < old.len() {
        (end..old.len()).rev().for_each(|at| remove_element(&mut list, at));
        list.extend(["--"].into_iter().chain(words.iter().map(String::as_str)).filter(|_| is_command));
        set(job, "flags", Some(list.into()));
    }
    if is_command { set(job, "paths", None) } else { set_list(job, "paths", words) }
}

fn set_hooks(job: &mut Table, args: &JobArgs) {
    if given_hooks(args).next().is_none() && args.hook_timeout.is_none() {
        return;
    }
    let Some(hooks) = job.entry("hooks").or_insert(toml_edit::table()).as_table_like_mut() else { return };
    let mut strict = hooks.get("strict").and_then(Item::as_array).cloned().unwrap_or_default();
    for (hook, command) in given_hooks(args) {
        set_text(hooks, hook.key(), &Some(command.into()));
        strict.retain(|key| key.as_str() != Some(hook.key()));
        // A condition is meant to fail, and `a | grep -q b` may end `a` with a signal.
        strict.extend((hook != Hook::Condition && !command.is_empty()).then(|| hook.key()));
    }
    strict.fmt();
    set(hooks, "strict", (!strict.is_empty()).then(|| strict.into()));
    set_text(hooks, "timeout", &args.hook_timeout);
}

/// The hooks that the flags set or remove.
pub(crate) fn given_hooks(args: &JobArgs) -> impl Iterator<Item = (Hook, &str)> {
    let texts = [&args.only_if, &args.before, &args.after, &args.on_failure, &args.finally];
    Hook::ALL.into_iter().zip(texts).filter_map(|(hook, text)| Some((hook, text.as_deref()?)))
}

/// The comment before an element ends the line of the previous one, so it stays.
fn remove_element(list: &mut Array, at: usize) {
    let removed = list.remove(at);
    let before = removed.decor().prefix().and_then(|text| text.as_str()).unwrap_or_default();
    match list.get_mut(at) {
        Some(next) if before.contains('#') || at == 0 => next.decor_mut().set_prefix(before),
        None if before.contains('#') => list.set_trailing(before),
        _ => {}
    }
}

/// Sets or removes a key, and keeps the comments around its value.
pub(crate) fn set(table: &mut dyn TableLike, key: &str, value: Option<Value>) {
    match (table.get_mut(key).and_then(Item::as_value_mut), value) {
        (Some(old), Some(mut new)) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
        }
        (None, Some(new)) => drop(table.insert(key, new.into())),
        (_, None) => drop(table.remove(key)),
    }
}

/// A switch that is off has no key.
pub(crate) fn set_switch(table: &mut Table, key: &str, is_on: bool) {
    set(table, key, is_on.then(|| true.into()));
}

/// Leaves the key alone for `None`, and removes it for an empty text.
fn set_text(table: &mut dyn TableLike, key: &str, text: &Option<String>) {
    if let Some(text) = text {
        set(table, key, (!text.is_empty()).then(|| text.into()));
    }
}

/// Sets a list of texts, unless it has them already.
pub(crate) fn set_list(table: &mut Table, key: &str, texts: &[impl AsRef<str>]) {
    let texts = || texts.iter().map(AsRef::as_ref);
    if !table
        .get(key)
        .and_then(Item::as_array)
        .is_some_and(|old| old.iter().filter_map(Value::as_str).eq(texts()))
    {
        set(table, key, Some(texts().collect()));
    }
}

pub(crate) fn jobs(document: &mut DocumentMut) -> Result<&mut ArrayOfTables, Exit> {
    let jobs = document.entry("job").or_insert(ArrayOfTables::new().into()).as_array_of_tables_mut();
    jobs.ok_or_else(|| Exit::failure("this file can be changed only if its jobs are [[job]] tables"))
}

fn position(jobs: &ArrayOfTables, name: &str) -> Option<usize> {
    jobs.iter().position(|job| job.get("name").and_then(Item::as_str) == Some(name))
}

/// The table of a job.
pub(crate) fn job<'a>(document: &'a mut DocumentMut, name: &str) -> Result<&'a mut Table, Exit> {
    apply(document, name, &JobArgs::default())
}

/// Creates or changes a job, and returns its table.
pub(crate) fn apply<'a>(
    document: &'a mut DocumentMut,
    name: &str,
    args: &JobArgs,
) -> Result<&'a mut Table, Exit> {
    let jobs = jobs(document)?;
    let at = position(jobs, name).unwrap_or_else(|| {
        jobs.push(Table::from_iter([("name", name)]));
        jobs.len() - 1
    });
    let job = jobs.get_mut(at).expect("the job was found or added");
    for Setting { long, short, kind, values } in &args.backup.0 {
        let flag = Flag(long, short.as_deref());
        match kind {
            SettingKind::Switch => flag.switch(job, !values.is_empty()),
            _ => flag.set(job, "flags", &Vec::from_iter(values.iter().map(String::as_str))),
        }
    }
    if !args.paths.is_empty() {
        let (_, flags, end) = words_of(job, "flags");
        let words =
            args.paths.iter().map(|path| crate::file::path_text(path)).collect::<Result<Vec<_>, _>>()?;
        set_source(job, &words, flags[..end].iter().any(|flag| flag == "--stdin-from-command"));
    }
    set_text(job, "schedule", &args.at);
    set_text(job, "jitter", &args.jitter);
    set_text(job, "promised", &args.promised);
    for (key, is_on) in [("on_ac_power", args.on_ac_power), ("may_be_empty", args.may_be_empty)] {
        is_on.into_iter().for_each(|is_on| set_switch(job, key, is_on));
    }
    let JobArgs {
        keep_last,
        keep_hourly,
        keep_daily,
        keep_weekly,
        keep_monthly,
        keep_yearly,
        keep_within,
        ..
    } = args;
    for (flag, value) in KEEP.iter().zip([
        keep_last,
        keep_hourly,
        keep_daily,
        keep_weekly,
        keep_monthly,
        keep_yearly,
        keep_within,
    ]) {
        if let Some(value) = value.as_deref().map(str::trim) {
            flag.set(job, "keep", Some(value).filter(|value| !matches!(*value, "" | "0")).as_slice());
        }
    }
    set_hooks(job, args);
    Ok(job)
}

/// Removes a job with the comment right above it. Comments before a blank line stay.
pub(crate) fn remove(document: &mut DocumentMut, name: &str) -> Result<(), Exit> {
    let above = |job: &Table| {
        job.decor().prefix().and_then(|text| text.as_str()).unwrap_or_default().replace('\r', "")
    };
    let jobs = jobs(document)?;
    let Some(at) = position(jobs, name) else { return Ok(()) };
    let comments = jobs.get(at).map(above).unwrap_or_default();
    let kept = &comments[..comments.rfind("\n\n").map_or(0, |end| end + 1)];
    jobs.remove(at);
    match jobs.get_mut(at) {
        Some(next) => {
            let both = format!("{kept}{}", above(next));
            next.decor_mut().set_prefix(both);
        }
        None => document.set_trailing(format!("{kept}{}", document.trailing().as_str().unwrap_or_default())),
    }
    Ok(())
}

/// A job's retention in words, such as `7 daily, 12 monthly`. Rules beyond [`KEEP`] keep their flags.
pub fn describe_keep(keep: &[String]) -> String {
    let mut rules = Vec::new();
    let mut others = keep.to_vec();
    for flag in KEEP {
        for value in flag.take(&mut others) {
            rules.push(match flag.0.trim_start_matches("--keep-") {
                "last" => format!("the last {value}"),
                "within" => format!("all within {value}"),
                period => format!("{value} {period}"),
            });
        }
    }
    rules.extend((!others.is_empty()).then(|| others.join(" ")));
    if rules.is_empty() { "every snapshot".into() } else { rules.join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_is_described_without_losing_a_rule() {
        let keep = ["--keep-within-daily=3d", "-m", "12", "--keep-last=2"].map(String::from);
        assert_eq!(describe_keep(&keep), "the last 2, 12 monthly, --keep-within-daily=3d");
    }

    const BY_HAND: &str = "# mine\nstate = '/s'\n\n# [[job]] off for now\n\n# about a\n[[job]]\nname = 'a'\npaths = ['/a'] # why\n\
        schedule = 'daily' # at night\nkeep = [\n  '-d', '7', # a week\n  '--keep-monthly=12', # a year\n]\n\n\
        [job.hooks]\nbefore = 'dump' # first\n\n# about b\n[[job]]\nname = 'b'\npaths = ['/b']\nwatch = {}\n";

    fn changed(name: &str, args: JobArgs) -> String {
        let mut document = BY_HAND.parse().unwrap();
        apply(&mut document, name, &args).unwrap();
        document.to_string()
    }

    #[test]
    fn a_change_keeps_other_rules_jobs_and_comments() {
        let args = JobArgs {
            at: Some("hourly".into()),
            keep_daily: Some("14".into()),
            paths: vec!["/a".into()],
            ..JobArgs::default()
        };
        assert_eq!(
            changed("a", args.clone()),
            BY_HAND.replace("'daily'", "\"hourly\"").replace("'-d', '7'", "\"--keep-daily=14\"")
        );
        assert!(changed("c", JobArgs { before: Some("x".into()), ..args }).starts_with(BY_HAND));
        let text = changed("a", JobArgs { keep_monthly: Some("0".into()), ..JobArgs::default() });
        assert!(text.contains("'-d', '7', # a week") && !text.contains("monthly"), "{text}");
    }

    #[test]
    fn a_value_cannot_become_a_flag_or_a_key() {
        let exclude = vec!["--stdin-from-command".into(), "\"]\n[job.hooks]\nbefore='x'".into()];
        let text = changed(
            "b",
            JobArgs {
                backup: crate::args::BackupFlags::only("exclude", exclude.clone()),
                ..JobArgs::default()
            },
        );
        let job = super::super::file::parse(&text.parse().unwrap()).unwrap().jobs.remove(1);
        assert_eq!((EXCLUDE.values(&job.flags), job.flags.len(), job.hooks.before), (exclude, 2, None));
    }

    #[test]
    fn only_a_newly_saved_hook_is_strict() {
        let text = changed(
            "a",
            JobArgs { finally: Some("x".into()), only_if: Some("y".into()), ..JobArgs::default() },
        );
        let job = super::super::file::parse(&text.parse().unwrap()).unwrap().jobs.remove(0);
        assert_eq!(job.hooks.strict, [Hook::Finally].into());
    }

    #[test]
    fn a_removal_takes_only_the_jobs_own_comments() {
        let mut document = BY_HAND.parse().unwrap();
        remove(&mut document, "a").unwrap();
        assert!(
            document
                .to_string()
                .starts_with("# mine\nstate = '/s'\n\n# [[job]] off for now\n\n# about b\n[[job]]")
        );
        remove(&mut document, "b").unwrap();
        assert_eq!(document.to_string(), "# mine\nstate = '/s'\n\n# [[job]] off for now\n");
    }
}
