//! Tests of the agent's configuration, and the generator of its reference page.

use super::*;
use crate::output::json::testing::assert_generated;
use serde_json::Value;

const INTRODUCTION: &str = "\
# Agent configuration

<!-- Generated from jobs/src/agent/config.rs by FARSHORE_BLESS=1 cargo test --workspace --lib -->

`farshore agent run --config FILE` reads this TOML file, and `--check` validates it. Unknown keys
are errors. Durations are strings such as `\"30s\"`, `\"15m\"` or `\"30d\"`.
[Write jobs by hand](../one-machine/jobs.md) has a complete example.
";

fn prose(schema: &Value) -> String {
    schema["description"]
        .as_str()
        .expect("every key is documented")
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// The schema of the nested table that a key holds, if any, and the table's heading.
fn nested_table<'a>(path: &str, key: &'a Value) -> Option<(String, &'a Value)> {
    if key["items"]["properties"].is_object() {
        return Some((format!("`[[{path}]]`"), &key["items"]));
    }
    key["properties"].is_object().then(|| (format!("`[{path}]`"), key))
}

fn default_of(table: &Value, name: &str) -> String {
    let is_required = table["required"].as_array().is_some_and(|names| names.contains(&name.into()));
    match &table["properties"][name]["default"] {
        _ if is_required => "required".into(),
        Value::Null => String::new(),
        value => format!("`{value}`"),
    }
}

/// The section of one TOML table, followed by those of its nested tables.
fn sections(prefix: &str, heading: &str, about: &str, table: &Value) -> String {
    let mut own = format!("\n## {heading}\n\n{about}\n\n| key | default | meaning |\n|---|---|---|\n");
    let mut nested = String::new();
    for (name, key) in table["properties"].as_object().unwrap() {
        let path = format!("{prefix}{name}");
        match nested_table(&path, key) {
            Some((heading, inner)) => nested += &sections(&format!("{path}."), &heading, &prose(key), inner),
            None => own += &format!("| `{name}` | {} | {} |\n", default_of(table, name), prose(key)),
        }
    }
    own + &nested
}

#[test]
fn the_reference_page_is_current() {
    let settings = schemars::generate::SchemaSettings::default().with(|s| s.inline_subschemas = true);
    let schema = settings.into_generator().into_root_schema_for::<ConfigFile>().to_value();
    let page = INTRODUCTION.to_owned() + &sections("", "Top level", &prose(&schema), &schema);
    assert_generated("docs/reference/agent-config.md", &page);
}

/// The defaults of durations are written into the schema by hand.
#[test]
fn documented_durations_are_the_defaults() {
    assert_eq!((parse_duration("30s").unwrap(), parse_duration("10m").unwrap()), (quiet(), at_most()));
    assert_eq!(parse_duration("1m").unwrap(), notify_after());
}

#[test]
fn the_documented_example_is_valid() {
    let page = include_str!("../../../../docs/one-machine/jobs.md");
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let config = ConfigFile::parse(example).unwrap();
    assert!(config.jobs.len() >= 2 && config.jobs.iter().any(|job| job.watch.is_some()));
    assert!(config.jobs.iter().any(|job| job.hooks.before.is_some() && job.drill.is_some()));
}

#[test]
fn a_job_that_could_never_run_is_refused() {
    let job = |rest: &str| {
        ConfigFile::parse(&format!("state = \"/s\"\n[[job]]\nname = \"a\"\npaths = [\"/x\"]\n{rest}"))
    };
    assert!(job("schedule = \"daily\"").is_ok());
    // A flag that the agent also adds is allowed.
    assert!(
        job("schedule = \"daily\"\nflags = [\"--kind\", \"differential\", \"--skip-if-unchanged\"]").is_ok()
    );
    for bad in [
        "",
        "schedule = \"some day\"",
        "schedule = \"daily\"\nevery = \"1d\"",
        "schedule = \"daily\"\n[[job]]\nname = \"a\"\npaths = [\"/y\"]\nschedule = \"daily\"",
        "schedule = \"daily\"\n[[job]]\nname = \"b\"\npaths = [\"y\"]\nschedule = \"daily\"",
        "schedule = \"daily\"\n[job.drill]\nschedule = \"never\"",
        "schedule = \"daily\"\nflags = [\"--kindly\"]",
        // A dry run would count as a good backup.
        "schedule = \"daily\"\nflags = [\"--dry-run\"]",
        "schedule = \"daily\"\nkeep = [\"--keep-last\"]",
        "schedule = \"daily\"\n[job.drill]\nschedule = \"daily\"\nflags = [\"--loose\"]",
    ] {
        assert!(job(bad).is_err(), "{bad}");
    }
}

/// The agent's own flags must go before `--`.
#[test]
fn a_command_that_is_backed_up_gets_no_flags_of_the_backup() {
    let job = "name = 'a'\nschedule = 'daily'\nflags = ['--stdin-from-command', '--', 'pg_dump', '-a']";
    let job = ConfigFile::parse(&format!("state = '/s'\n[[job]]\n{job}")).unwrap().jobs.remove(0);
    let args = backup_args(&job, &["--kind", "full"]);
    assert!(args.ends_with(&["--kind", "full", "--", "pg_dump", "-a"].map(OsString::from)), "{args:?}");
    assert_eq!(job.dump_command(), ["pg_dump", "-a"]);
}

#[test]
fn only_a_name_that_schedule_may_have_taken_from_a_path_is_hidden() {
    let cluster_id = |header: &str, name: &str, source: &str| {
        let text = format!("{header}state = '/s'\n[[job]]\nname = '{name}'\nschedule = 'daily'\n{source}\n");
        ConfigFile::parse(&text).unwrap().jobs[0].cluster_id().to_string()
    };
    let long = "x".repeat(DERIVED_NAME_BYTES_MAX);
    for (name, source) in [
        ("my-papers", "paths = ['/home/My Papers']"),
        ("my-papers-2", "paths = ['/etc', '/home/my_papers/new']"),
        ("work", "id = 'papers'\npaths = ['/papers']"),
        (long.as_str(), format!("paths = ['/{long}yz']").as_str()),
        ("dump-shop-sh", "flags = ['--stdin-from-command', '--', '/opt/dump-shop.sh']"),
        ("list", "flags = ['--files-from', '/etc/list']"),
    ] {
        assert!(cluster_id(HEADER, name, source).starts_with("id-"), "{name}");
    }
    assert_eq!(cluster_id(HEADER, "nightly", "paths = ['/etc']"), "nightly");
    assert_eq!(cluster_id(HEADER, "etc", "paths = ['/etc']\nalias = 'etc'"), "etc");
    assert_eq!(cluster_id("", "etc", "paths = ['/etc']"), "etc", "it was written by hand");
}
