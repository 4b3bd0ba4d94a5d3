//! Changes jobs in the text of a configuration. All that a change does not name stays, with its comments.

use crate::args::JobArgs;
use crate::exit::Exit;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

/// A flag with a value, by its long and its short name.
#[derive(Clone, Copy)]
pub(crate) struct Flag(pub &'static str, Option<&'static str>);

pub(crate) const EXCLUDE: Flag = Flag("--exclude", Some("-e"));
pub(crate) const KEEP: [Flag; 7] = [
    Flag("--keep-last", Some("-l")),
    Flag("--keep-hourly", Some("-H")),
    Flag("--keep-daily", Some("-d")),
    Flag("--keep-weekly", Some("-w")),
    Flag("--keep-monthly", Some("-m")),
    Flag("--keep-yearly", Some("-y")),
    Flag("--keep-within", None),
];

impl Flag {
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

    /// Gives the flag these values in the list `key`. A value is joined to its flag, so that it cannot
    /// become a flag itself.
    fn set(self, job: &mut Table, key: &str, values: &[&str]) {
        let mut list = job.get(key).and_then(Item::as_array).cloned().unwrap_or_default();
        let words = |list: &Array| Vec::from_iter(list.iter().filter_map(Value::as_str).map(String::from));
        let (uses, end) =
            (self.uses(&words(&list)), words(&list).iter().take_while(|word| *word != "--").count());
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
pub(super) fn set(table: &mut dyn TableLike, key: &str, value: Option<Value>) {
    match (table.get_mut(key).and_then(Item::as_value_mut), value) {
        (Some(old), Some(mut new)) => {
            *new.decor_mut() = old.decor().clone();
            *old = new;
        }
        (None, Some(new)) => drop(table.insert(key, new.into())),
        (_, None) => drop(table.remove(key)),
    }
}

/// Leaves the key alone for `None`, and removes it for an empty text.
fn set_text(table: &mut dyn TableLike, key: &str, text: &Option<String>) {
    if let Some(text) = text {
        set(table, key, (!text.is_empty()).then(|| text.into()));
    }
}

/// Sets a list of texts, unless it has them already.
pub(super) fn set_list(table: &mut Table, key: &str, texts: &[impl AsRef<str>]) {
    let texts = || texts.iter().map(AsRef::as_ref);
    if !table
        .get(key)
        .and_then(Item::as_array)
        .is_some_and(|old| old.iter().filter_map(Value::as_str).eq(texts()))
    {
        set(table, key, Some(texts().collect()));
    }
}

fn jobs(document: &mut DocumentMut) -> Result<&mut ArrayOfTables, Exit> {
    let jobs = document.entry("job").or_insert(ArrayOfTables::new().into()).as_array_of_tables_mut();
    jobs.ok_or_else(|| Exit::failure("this file can be changed only if its jobs are [[job]] tables"))
}

fn position(jobs: &ArrayOfTables, name: &str) -> Option<usize> {
    jobs.iter().position(|job| job.get("name").and_then(Item::as_str) == Some(name))
}

/// Creates or changes a job, and returns its table.
pub(super) fn apply<'a>(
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
    if !args.paths.is_empty() {
        set_list(
            job,
            "paths",
            &args.paths.iter().map(|path| super::file::path_text(path)).collect::<Result<Vec<_>, _>>()?,
        );
    }
    set_text(job, "schedule", &args.at);
    set_text(job, "promised", &args.promised);
    args.on_ac_power.into_iter().for_each(|waits| set(job, "on_ac_power", waits.then(|| true.into())));
    if !args.exclude.is_empty() {
        EXCLUDE.set(
            job,
            "flags",
            &Vec::from_iter(args.exclude.iter().map(String::as_str).filter(|text| !text.is_empty())),
        );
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
    for (key, command) in [("condition", &args.only_if), ("before", &args.before), ("finally", &args.finally)]
    {
        if command.is_some()
            && let Some(hooks) = job.entry("hooks").or_insert(toml_edit::table()).as_table_like_mut()
        {
            set_text(hooks, key, command);
        }
    }
    Ok(job)
}

/// Removes a job with the comment right above it. Comments before a blank line stay.
pub(super) fn remove(document: &mut DocumentMut, name: &str) -> Result<(), Exit> {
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

#[cfg(test)]
mod tests {
    use super::*;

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
        let text = changed("b", JobArgs { exclude: exclude.clone(), ..JobArgs::default() });
        let job = super::super::file::parse(&text.parse().unwrap()).unwrap().jobs.remove(1);
        assert_eq!((EXCLUDE.values(&job.flags), job.flags.len(), job.hooks.before), (exclude, 2, None));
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
