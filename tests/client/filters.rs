//! Patterns, path lists and listing flags, as restic's users write them.

use crate::harness::compare::walk;
use crate::harness::scratch::Scratch;
use crate::harness::temp_dir;
use farshore_client::testing::skip;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use serde_json::Value;
use std::fs;

#[test]
fn patterns_and_lists_select_what_restic_selects() {
    let s = Scratch::start();
    for name in ["papers/a.txt", "papers/2026/b.txt", "junk/c.txt", "Ä.md"] {
        s.write(&format!("home/{name}"), name);
    }
    a_negation_takes_back_a_directory(&s);
    wildcards_match_characters(&s);
    an_unset_variable_excludes_nothing(&s);
    restic_flags_are_accepted(&s);
    listings_are_sorted_and_exported(&s);
    attributes_are_filtered(&s);
    a_long_list_is_saved_and_restored(&s);
}

fn restored(s: &Scratch, flags: &str) -> String {
    let target = temp_dir();
    s.ok(&format!("restore latest --target {} {flags}", target.path().display()));
    let mut names = Vec::new();
    walk(target.path(), &mut |path, _| {
        names.extend(path.extension().and(path.file_name()).map(|name| name.to_str().unwrap().to_owned()));
    });
    names.sort();
    names.join(" ")
}

fn a_negation_takes_back_a_directory(s: &Scratch) {
    for (excluded, kept) in [("*.txt", "b.txt a.txt Ä.md"), ("@/home/**/*", "b.txt a.txt")] {
        s.write("ex", s.expand(&format!("{excluded}\n!@/home/papers\n")));
        s.ok("backup home --exclude-file ex");
        assert_eq!(s.saved(), kept, "{excluded}");
    }
    s.ok("backup home");
    assert_eq!(restored(s, "--exclude *.txt --exclude !papers"), "a.txt b.txt Ä.md");
    assert_eq!(restored(s, "--include *.txt --include !papers"), "c.txt");
}

fn wildcards_match_characters(s: &Scratch) {
    for flags in ["--exclude ?.md", "--exclude [À-Ö].md", "--iexclude ä.MD"] {
        s.ok(&format!("backup home {flags}"));
        assert_eq!(s.saved(), "c.txt b.txt a.txt", "{flags}");
    }
    s.ok("backup home");
    assert!(s.ok("find --ignore-case ä.MD").contains("/home/Ä.md"));
}

fn an_unset_variable_excludes_nothing(s: &Scratch) {
    s.write("ex", "$NO_SUCH_DIR/**\n");
    s.run("backup home --exclude-file ex").ends(0, "NO_SUCH_DIR");
    assert_eq!(s.saved(), "c.txt b.txt a.txt Ä.md");
    s.run("restore latest --target back --include-file ex").ends(1, "has no pattern");
}

fn restic_flags_are_accepted(s: &Scratch) {
    assert_eq!(s.ok("help backup"), s.ok("backup --help"));
    s.ok("--compression max -o s3.connections=4 snapshots --no-lock --cleanup-cache");
    s.ok("--compression max backup home --pack-size 64 --no-scan");
    s.run("backup home --compression tight").ends(1, "tight");
    s.ok("prune --max-unused 5% --repack-small --dry-run");
    s.write("name", "\u{feff}elsewhere \r\n");
    s.run("snapshots --repository-file name").ends(10, "elsewhere");
}

fn listings_are_sorted_and_exported(s: &Scratch) {
    s.write("sizes/a", vec![0; 3 << 10]);
    s.write("sizes/b", "1");
    s.write("sizes/c", "22");
    s.ok("backup sizes");
    let names = |flags: &str| -> String {
        let files = s.entries(&format!("latest {flags}")).into_iter().filter(|entry| entry["type"] == "file");
        files.map(|file| file["name"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!((names("--sort size"), names("--sort size --reverse")), ("bca".into(), "acb".into()));
    assert!(s.ok("ls latest --long --human-readable").contains("KiB"));
    let export: Value = serde_json::from_str(&s.ok("ls latest:@/sizes --ncdu")).unwrap();
    assert_eq!((&export[0], &export[3][1]["asize"]), (&1.into(), &3_072.into()), "{export}");
}

fn attributes_are_filtered(s: &Scratch) {
    s.write("labelled/f", "");
    for name in ["user.keep", "user.drop"] {
        if let Err(error) = setxattr(s.path("labelled/f"), name, b"1", XattrFlags::empty()) {
            return skip(format!("no user attributes here: {error}"));
        }
    }
    s.ok("backup labelled");
    for (target, flag) in [("x1", "--include-xattr user.k*"), ("x2", "--exclude-xattr user.drop")] {
        s.ok(&format!("restore latest:@/labelled --target {target} {flag}"));
        let has = |name: &str| getxattr(s.path(target).join("f"), name, &mut [0u8; 8]).is_ok();
        assert!(has("user.keep") && !has("user.drop"), "{flag}");
    }
}

/// The list of paths is too long to fit in a snapshot's metadata.
fn a_long_list_is_saved_and_restored(s: &Scratch) {
    let names: Vec<String> = (0..5_000).map(|n| format!("many/{n:0240}")).collect();
    names.iter().for_each(|name| s.write(name, ""));
    s.write("many/unlisted", "");
    s.write("list", names.join("\n"));
    s.ok("backup --files-from-verbatim list");
    assert!(s.ok("snapshots --json --latest 1").contains("/many/./5000 paths "));
    s.write(
        "wanted",
        names.iter().step_by(50).map(|name| s.expand(&format!("@/{name}\n"))).collect::<String>(),
    );
    s.ok("restore latest --target some --include-file wanted");
    assert_eq!(fs::read_dir(s.expand("@/some@/many")).unwrap().count(), 100);
    s.ok("restore latest:@/many --target many --delete --overwrite never");
    assert!(s.path("many/unlisted").exists(), "the snapshot does not know the directory whole");
}
