//! Files as editors save them, and values as people type them.

use crate::harness::block_on;
use crate::harness::runner::Ran;
use crate::harness::scratch::Scratch;
use farshore_client::Client;
use farshore_client::crypto::KdfParams;
use farshore_client::format::RepoConfig;
use std::os::unix::fs::symlink;

#[test]
fn files_and_values_are_read_as_they_were_meant() {
    let s = Scratch::start();
    s.write("src/a", "1");
    s.write("src/secret/key", "2");
    lists_and_rules(&s);
    passphrases(&s);
    a_passphrase_that_an_earlier_release_took_literally(&s);
    recovery_keys(&s);
    configurations(&s);
    durations_and_times(&s);
}

/// The same text in the encodings and line endings of several editors.
fn as_saved(text: &str) -> [Vec<u8>; 4] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = |bytes: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(bytes).collect();
    [
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
        text.replace('\n', " \n").into(),
        windows.clone().into(),
    ]
}

fn lists_and_rules(s: &Scratch) {
    symlink(s.path("rules"), s.path("src/.backupignore")).unwrap();
    for (rules, list) in as_saved("secret\n").into_iter().zip(as_saved(&s.expand("@/src/a\n"))) {
        s.write("rules", rules);
        s.write("list", list);
        for flags in
            ["src --exclude-file rules", "src --custom-ignorefile .backupignore", "--files-from list"]
        {
            s.ok(&format!("backup {flags}"));
            assert_eq!(s.saved(), "a", "{flags}");
        }
    }
}

fn passphrases(s: &Scratch) {
    for saved in as_saved(&format!("{}\n", s.repo.env()["FARSHORE_PASSWORD"])) {
        s.write("passphrase", saved);
        s.ok("snapshots --password-file passphrase");
    }
    s.write("passphrase", "\u{feff}hunter2 \r\n");
    s.ok("-r second init --password-file passphrase");
    Ran::of(s.command("-r second snapshots").env("FARSHORE_PASSWORD", "hunter2")).ends(0, "");
}

fn a_passphrase_that_an_earlier_release_took_literally(s: &Scratch) {
    let create = async {
        let client = Client::from_profile(&s.repo.env()["FARSHORE_PROFILE"]).await?;
        let policy = "1 region".parse().unwrap();
        let config = RepoConfig::default();
        client.create_repository_as("old", policy, "\u{feff}hunter2 ", KdfParams::CHEAPEST, config).await
    };
    block_on(create).unwrap();
    s.ok("-r old snapshots --password-file passphrase");
}

fn recovery_keys(s: &Scratch) {
    for flag in ["", "--json"] {
        let printed = s.ok(&format!("key add --recovery {flag}"));
        for saved in [printed.clone().into(), as_saved(&printed)[0].clone()] {
            s.write("paper", saved);
            s.ok("snapshots --recovery-key-file paper");
        }
    }
}

fn configurations(s: &Scratch) {
    let profile = std::fs::read_to_string(&s.repo.env()["FARSHORE_PROFILE"]).unwrap();
    let agent =
        s.expand("state = '@/state'\n[[job]]\nname = 'j'\npaths = ['@/src']\nschedule = 'quarterly'\n");
    for (profile, agent) in as_saved(&profile).into_iter().zip(as_saved(&agent)) {
        s.write("profile.toml", profile);
        s.write("agent.toml", agent);
        s.ok("snapshots --profile profile.toml");
        assert!(s.ok("agent run --config agent.toml --check").contains("is right"));
    }
}

fn durations_and_times(s: &Scratch) {
    s.ok("backup src --tag dated --time 2020-03-04T05:06:07Z");
    assert!(s.ok("snapshots --json --tag dated").contains("2020-03-04T"));
    let plan = s.ok("forget --dry-run --tag dated --keep-within 1y2mo3w");
    assert!(plan.contains(" Date ") && !plan.contains(" Time "), "{plan}");
    s.ok("cluster audit --since 2weeks");
    s.ok("cluster audit --since 2020-03-04T05:06:07Z");
    s.run("lock --for 6m").ends(1, "write mo for months");
    s.run("lock latest --for 1y6m").ends(1, "write mo for months");
    assert!(s.ok("lock").ends_with("no default lock\n"));
    assert_eq!(s.run("lock --for 6mo").err, "");
}
