//! House rules that the compiler does not check: dependencies between crates and modules, file
//! headers and length, one home for each foreign crate, and the project's vocabulary.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A crate's source folder and the workspace crates it may use.
const DEPENDENCIES: [(&str, &str); 15] = [
    ("core/src", ""),
    ("proto/src", "core"),
    ("bucket/src", "core proto"),
    ("node/src", "core proto bucket"),
    ("client/src", "core proto bucket"),
    ("sdk/src", "core proto bucket node client"),
    ("sim/src", "core proto node client sdk"),
    ("fuzz/src", "core proto bucket node client sim sdk cli monitor install jobs console operator"),
    ("cli-io/src", "core proto bucket node client sdk"),
    ("monitor/src", "core proto bucket node client sdk cli"),
    ("install/src", "core proto bucket node client sdk cli monitor"),
    ("jobs/src", "core proto bucket client sdk cli monitor install"),
    ("console/src", "core proto bucket client sdk cli monitor install jobs"),
    ("operator-commands/src", "core proto bucket node client sdk cli monitor install"),
    ("src", "core proto bucket node client sdk cli monitor install jobs console operator"),
];

fn crate_of(file: &str) -> (&'static str, &'static str) {
    DEPENDENCIES.into_iter().find(|(folder, _)| Path::new(file).starts_with(folder)).unwrap()
}

/// A foreign crate, as named in code, and the only files or folders that may name it.
const HOMES: [(&str, &[&str]); 36] = [
    ("lettre", &["monitor/src/notify/mail.rs"]),
    ("toml_edit", &["jobs/src/", "sdk/src/provision/node_config.rs"]),
    ("reed_solomon_erasure", &["core/src/erasure/"]),
    ("fjall", &["node/src/kv/"]),
    ("lsm_tree", &["node/src/kv/"]),
    ("xxhash_rust", &["node/src/kv/journal.rs", "node/src/kv/fjall/verify.rs", "fuzz/src/node.rs"]),
    ("sled", &["node/src/kv/"]),
    ("object_store", &["bucket/", "node/src/disk/", "sim/src/story/bucket.rs"]),
    (
        "reqwest",
        &[
            "monitor/src/notify/",
            "install/src/node/ready.rs",
            "bucket/src/rclone/",
            "bucket/src/transport/",
            "bucket/src/address.rs",
        ],
    ),
    ("openraft", &["node/src/raft/", "node/src/rpc/raft.rs", "fuzz/src/node.rs"]),
    // The simulator and the fuzzer play unauthenticated peers with their own TLS setup.
    (
        "rustls",
        &[
            "proto/src/tls",
            "proto/src/pki",
            "bucket/src/failure.rs",
            "bucket/src/transport/certificates.rs",
            "sim/src/unauthorised.rs",
            "fuzz/src/wire.rs",
        ],
    ),
    ("tokio_rustls", &["proto/src/tls.rs", "sim/src/unauthorised.rs"]),
    ("webpki", &["proto/src/tls", "proto/src/pki", "bucket/src/transport/certificates.rs"]),
    ("rcgen", &["proto/src/pki", "bucket/src/transport/certificates.rs", "fuzz/src/cluster/harness.rs"]),
    (
        "tonic",
        &[
            "proto/",
            "node/src/rpc/",
            "node/src/raft/",
            "client/src/transport/",
            "monitor/src/http/",
            "sim/src/unauthorised.rs",
            "fuzz/src/wire.rs",
            "fuzz/src/cluster/proxy.rs",
        ],
    ),
    ("prost", &["proto/", "fuzz/src/"]),
    (
        "aws_lc_rs",
        &["client/src/crypto/", "bucket/src/", "sdk/src/up/rescue.rs", "src/commands/import/format.rs"],
    ),
    ("aes", &["src/commands/import/format.rs"]),
    ("argon2", &["client/src/crypto/"]),
    ("x25519_dalek", &["client/src/crypto/exchange.rs"]),
    ("zstd", &["client/src/backup/seal.rs", "client/src/format/", "src/commands/import/format.rs"]),
    ("tar", &["client/src/dump/as_tar.rs"]),
    ("zip", &["client/src/dump/as_zip.rs"]),
    ("fuser", &["src/commands/mount/"]),
    ("hyper", &["proto/src/", "bucket/src/transport/"]),
    ("maud", &["console/src/"]),
    ("axum", &["monitor/src/http/", "console/src/", "fuzz/src/cluster/proxy.rs"]),
    ("prost_reflect", &["fuzz/src/cluster/proxy.rs"]),
    ("x509_parser", &["proto/src/"]),
    ("notify", &["jobs/src/agent/"]),
    ("opentelemetry", &["proto/src/trace.rs", "cli-io/src/trace.rs"]),
    ("tracing_opentelemetry", &["proto/src/trace.rs", "cli-io/src/trace.rs"]),
    ("tonic_health", &["proto/src/", "node/src/rpc/health.rs"]),
    ("tonic_reflection", &["proto/src/"]),
    ("clap", &["src/", "cli-io/", "operator-commands/", "jobs/src/", "sim/src/"]),
    ("indicatif", &["src/", "cli-io/", "operator-commands/"]),
];

/// A longer file has more than one job.
const LINES_MAX: usize = 900;

/// The names and contents of the files with an extension below some folders.
pub fn files(folders: &[&str], extension: &str) -> Vec<(String, String)> {
    let mut queue: Vec<PathBuf> = folders.iter().map(|folder| Path::new(ROOT).join(folder)).collect();
    let mut found = Vec::new();
    while let Some(path) = queue.pop() {
        if path.is_dir() {
            queue.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|found| found == extension) {
            let name = path.strip_prefix(ROOT).unwrap().to_str().unwrap().to_owned();
            found.push((name, fs::read_to_string(path).unwrap()));
        }
    }
    assert!(!found.is_empty(), "no .{extension} file below {folders:?}");
    found.sort();
    found.dedup();
    found
}

pub fn sources() -> Vec<(String, String)> {
    files(&DEPENDENCIES.map(|(folder, _)| folder), "rs")
}

/// All Rust files, with the tests, examples and build scripts.
pub fn all_rust() -> Vec<(String, String)> {
    let crates = DEPENDENCIES.map(|(folder, _)| folder.trim_end_matches("/src"));
    files(&[&crates[..], &["tests", "build.rs"]].concat(), "rs")
}

/// Test code is not shipped, so it may import any module.
pub fn is_test(name: &str) -> bool {
    name.contains("/tests/")
        || ["_test.rs", "/tests.rs", "/testing.rs", "/testkit.rs"].iter().any(|end| name.ends_with(end))
}

fn code_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//"))
}

/// Whether `line` names `word::`, as a path and not as the tail of another word.
fn names(line: &str, word: &str) -> bool {
    let path = format!("{word}::");
    line.match_indices(&path).any(|(at, _)| {
        at == 0 || !line[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':')
    })
}

pub fn report(faults: Vec<String>) {
    assert!(faults.is_empty(), "\n{}\n", faults.join("\n"));
}

#[test]
fn every_file_opens_with_a_header() {
    report(
        sources()
            .iter()
            .filter(|(_, text)| !text.starts_with("//!"))
            .map(|(name, _)| format!("{name}: first line must be `//!` saying what the file is for"))
            .collect(),
    );
}

#[test]
fn files_stay_short() {
    report(
        sources()
            .iter()
            .filter(|(_, text)| text.lines().count() > LINES_MAX)
            .map(|(name, text)| format!("{name}: {} lines, more than {LINES_MAX}", text.lines().count()))
            .collect(),
    );
}

#[test]
fn crates_know_only_what_lies_below() {
    let mut faults = Vec::new();
    for (name, text) in sources() {
        let (folder, allowed) = crate_of(&name);
        for (other, _) in DEPENDENCIES.into_iter().filter(|(other, _)| *other != folder) {
            // A crate is named after the first word of its folder.
            let other = other.split(['-', '/']).next().unwrap();
            let word = format!("farshore_{other}");
            if !text.contains(&word)
                || allowed.split(' ').any(|allowed| allowed == other)
                || (other == "sim" && is_test(&name))
            {
                continue;
            }
            for (at, line) in code_lines(&text).filter(|(_, line)| names(line, &word)) {
                faults.push(format!("{name}:{}: {folder} must not use {word}: {}", at + 1, line.trim()));
            }
        }
    }
    report(faults);
}

#[test]
fn foreign_crates_stay_at_home() {
    let mut faults = Vec::new();
    for (name, text) in sources().into_iter().filter(|(name, _)| !is_test(name)) {
        for (word, homes) in HOMES {
            if !text.contains(word) || homes.iter().any(|home| name.starts_with(home)) {
                continue;
            }
            for (at, line) in code_lines(&text).filter(|(_, line)| names(line, word)) {
                faults.push(format!("{name}:{}: {word} belongs to {homes:?}: {}", at + 1, line.trim()));
            }
        }
    }
    report(faults);
}

/// `lib.rs` lists modules top-down; `crate::x` in module y is allowed only if x is y itself or
/// below it.
#[test]
fn modules_use_only_those_below() {
    let mut faults = Vec::new();
    let sources = sources();
    for (folder, _) in DEPENDENCIES {
        let root = format!("{folder}/");
        let lib = &sources.iter().find(|(name, _)| *name == format!("{root}lib.rs")).unwrap().1;
        let order: BTreeMap<&str, usize> = lib
            .lines()
            .filter_map(|line| line.trim_start_matches("pub ").strip_prefix("mod ")?.split([';', ' ']).next())
            .filter(|module| *module != "testing")
            .enumerate()
            .map(|(rank, module)| (module, rank))
            .collect();
        for (name, text) in sources.iter().filter(|(name, _)| !is_test(name)) {
            let Some(rest) = name.strip_prefix(&root) else { continue };
            let own = rest.split(['/', '.']).next().unwrap();
            let Some(own_rank) = order.get(own) else { continue };
            for (at, line) in code_lines(text) {
                for (start, _) in line.match_indices("crate::") {
                    let used =
                        line[start + 7..].split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap();
                    if let Some(rank) = order.get(used)
                        && rank < own_rank
                    {
                        faults.push(format!("{name}:{}: {own} lies below {used}: {}", at + 1, line.trim()));
                    }
                }
            }
        }
    }
    report(faults);
}

/// The module path of a source file, starting with its crate's source folder.
fn module_of(name: &str) -> Vec<String> {
    let (folder, rest) = name.split_at(crate_of(name).0.len());
    let steps = rest.trim_end_matches(".rs").split('/').filter(|step| !["", "mod", "lib"].contains(step));
    std::iter::once(folder).chain(steps).map(String::from).collect()
}

/// Reads `a::{b, c::d}` from the start of `text` as the paths `a::b` and `a::c::d` below `base`.
fn read_paths(text: &mut &str, mut base: Vec<String>, paths: &mut Vec<Vec<String>>) {
    loop {
        if let Some(rest) = text.strip_prefix('{') {
            *text = rest;
            loop {
                *text = text.trim_start();
                read_paths(text, base.clone(), paths);
                let end = text.find([',', '}']).unwrap();
                let is_last = text[end..].starts_with('}');
                *text = &text[end + 1..];
                if is_last {
                    return;
                }
            }
        }
        let (step, rest) = text.split_at(text.find(|c: char| !c.is_alphanumeric() && c != '_').unwrap());
        match step {
            "crate" => base.truncate(1),
            "super" => drop(base.pop()),
            _ => base.push(step.into()),
        }
        *text = rest;
        let Some(rest) = text.strip_prefix("::") else { return paths.push(base) };
        *text = rest;
    }
}

/// For each module, the siblings that it or one of its children names by `crate::` or `super::`.
fn sibling_imports() -> BTreeMap<String, BTreeSet<String>> {
    let mut sources = sources();
    sources.retain(|(name, _)| !is_test(name));
    let modules: BTreeSet<_> = sources.iter().map(|(name, _)| module_of(name)).collect();
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for (name, text) in &sources {
        let shipped = text.split("\nmod tests {").next().unwrap();
        let code: String = code_lines(shipped).flat_map(|(_, line)| [line, "\n"]).collect();
        let own = module_of(name);
        let mut paths = Vec::new();
        for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
            if !code[..at].ends_with("::") {
                read_paths(&mut &code[at..], own.clone(), &mut paths);
            }
        }
        for path in paths {
            let Some(fork) = own.iter().zip(&path).position(|(a, b)| a != b) else { continue };
            if modules.contains(&path[..=fork]) {
                imports.entry(own[..=fork].join("/")).or_default().insert(path[..=fork].join("/"));
            }
        }
    }
    imports
}

#[test]
fn siblings_do_not_import_each_other() {
    let imports = sibling_imports();
    let reachable = |from: &String| {
        let mut seen = BTreeSet::<&String>::new();
        let mut queue = Vec::from_iter(imports.get_key_value(from).map(|e| e.0));
        while let Some(module) = queue.pop() {
            queue.extend(imports.get(module).into_iter().flatten().filter(|next| seen.insert(*next)));
        }
        seen
    };
    let cycle_of = |module| {
        let members = reachable(module).into_iter().filter(|other| reachable(other).contains(module));
        members.map(String::as_str).collect::<Vec<_>>().join(" ")
    };
    let cycles: BTreeSet<_> = imports.keys().map(cycle_of).filter(|cycle| !cycle.is_empty()).collect();
    assert_eq!(cycles, BTreeSet::new());
}

/// A parent names its children directly; any other path into `commands` leads to another command.
#[test]
fn a_command_imports_no_other() {
    let mut faults = Vec::new();
    for (name, text) in sources().iter().filter(|(name, _)| name.starts_with("src/commands/")) {
        for (at, line) in code_lines(text).filter(|(_, line)| line.contains("crate::commands")) {
            faults.push(format!("{name}:{}: {}", at + 1, line.trim()));
        }
    }
    report(faults);
}

#[test]
fn the_tree_carries_no_leftovers() {
    // Written so that this file does not find itself.
    let marks =
        [concat!("FIX", "ME"), concat!("X", "XX"), concat!("todo", "!("), concat!("unimplemented", "!(")];
    let mut faults = Vec::new();
    for (name, text) in sources() {
        for (at, line) in text.lines().enumerate() {
            if marks.iter().any(|mark| line.contains(mark)) {
                faults.push(format!("{name}:{}: {}", at + 1, line.trim()));
            }
        }
    }
    report(faults);
}

/// Released identifiers and stored names may still contain these words; prose may not.
#[test]
fn comments_and_docs_use_standard_terms() {
    let dialect = ["whoever", "mend", "mends", "mended", "anew", "spoilt"];
    let has_dialect = |prose: &str| {
        let outside_code = prose.split('`').step_by(2);
        let mut words = outside_code.flat_map(|part| part.split(|c: char| !c.is_alphabetic()));
        words.any(|word| dialect.contains(&word.to_lowercase().as_str()))
    };
    let code = sources().into_iter().chain(files(&["tests", "node/tests"], "rs"));
    let mut faults = Vec::new();
    for (name, text) in code.chain(files(&["proto"], "proto")).chain(files(&["README.md", "docs"], "md")) {
        for (at, line) in text.lines().enumerate() {
            let prose = if name.ends_with(".md") { line } else { line.split_once("//").map_or("", |s| s.1) };
            if has_dialect(prose) {
                faults.push(format!("{name}:{}: {}", at + 1, line.trim()));
            }
        }
    }
    report(faults);
}
