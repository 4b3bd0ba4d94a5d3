//! Retention with the real binary: policies, the trash, locks, stored policies and garbage
//! collection.

use crate::harness::{Dev, deadline, farshore, json_line, noise, temp_dir};
use serde_json::Value;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

fn backup(dev: &Dev, path: &Path, more: &[&str]) -> String {
    let args = [&["backup", path.to_str().unwrap(), "--json"], more].concat();
    json_line(&dev.ok(&args), "summary")["snapshot_id"].as_str().unwrap().to_owned()
}

fn value(dev: &Dev, args: &[&str]) -> Value {
    let out = dev.ok(&[args, &["--json"]].concat());
    serde_json::from_str(out.lines().next().unwrap_or_default())
        .unwrap_or_else(|e| panic!("{args:?}: {e}: {out}"))
}

/// Snapshot ids, oldest first.
fn snapshots(dev: &Dev) -> Vec<String> {
    ids(&value(dev, &["snapshots"]))
}

fn ids(list: &Value) -> Vec<String> {
    list.as_array().unwrap().iter().map(|s| s["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn the_streams_of_two_commands_are_two_series() {
    let repo = crate::harness::Repo::shared();
    let dump = |word| {
        let out = repo.ok(&["backup", "--json", "--stdin-from-command", "--", "echo", word]);
        json_line(&out, "summary")["snapshot_id"].as_str().unwrap().to_owned()
    };
    let made = ["shop", "wiki", "shop", "wiki"].map(dump);
    repo.ok(&["forget", "--keep-last", "1"]);
    assert_eq!(ids(&serde_json::from_str(&repo.ok(&["snapshots", "--json"])).unwrap()), made[2..]);
    assert_eq!(repo.ok(&["dump", "latest", "/stdin"]), "wiki\n");
}

#[test]
#[ignore = "slow"]
fn what_is_kept_and_why_and_the_way_back() {
    let work = temp_dir();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let mut made = Vec::new();
    for n in 0..4 {
        fs::write(source.join("file"), noise(n, 3_000_000 + n)).unwrap();
        made.push(backup(&dev, &source, &["--tag", if n == 0 { "first" } else { "later" }, "--host", "h"]));
    }

    // Nothing is removed without a policy, or by a policy that would keep nothing.
    dev.fails(&["forget"], 1, "which snapshots to forget");
    dev.fails(&["forget", "--unsafe-allow-remove-all"], 1, "--host, --tag or --path");
    dev.fails(&["forget", "--keep-tag", "nobody"], 1, "refusing to delete the last snapshot");
    dev.fails(&["forget", "--keep-last=-1"], 1, "is not a count");
    dev.fails(&["forget", "--keep-within", "7x"], 1, "not a retention span");
    dev.fails(&["forget", "abcd"], 1, "no snapshot matches");
    assert_eq!(snapshots(&dev), made);

    // The dry run uses restic's wording and order.
    let plan = value(&dev, &["forget", "--keep-last", "2", "--keep-tag", "first", "-n"]);
    let group = &plan[0];
    assert_eq!(plan.as_array().unwrap().len(), 1);
    assert_eq!((group["host"].as_str(), &group["tags"]), (Some("h"), &Value::Null));
    assert_eq!(group["paths"], Value::from(vec![source.to_str().unwrap()]));
    assert_eq!(ids(&group["keep"]), [made[3].clone(), made[2].clone(), made[0].clone()]);
    assert_eq!(ids(&group["remove"]), [made[1].clone()]);
    let matches: Vec<&Value> = group["reasons"].as_array().unwrap().iter().map(|r| &r["matches"]).collect();
    assert_eq!(matches[0], &Value::from(vec!["last snapshot"]));
    assert_eq!(matches[2], &Value::from(vec!["has tags [first]"]));
    assert_eq!(group["reasons"][2]["snapshot"]["id"], Value::from(made[0].clone()));
    let each = value(&dev, &["forget", "--keep-last", "1", "--group-by", "tags", "-n"]);
    assert_eq!(each.as_array().unwrap().len(), 2);
    let said = dev.ok(&["forget", "--keep-last", "2", "--keep-yearly", "5", "--explain", "-n"]);
    for part in [
        "Retention rules: keep 2 latest, 5 yearly snapshots",
        "last snapshot: until there are 1 newer",
        "no rule keeps it",
        "Without --dry-run, these snapshots go:",
    ] {
        assert!(said.contains(part), "{part}: {said}");
    }
    assert_eq!(snapshots(&dev), made);

    // A snapshot goes to the trash and is recovered intact.
    let said = dev.ok(&["forget", "--keep-last", "2"]);
    assert!(said.contains("2 snapshots moved to the trash for 7 days"), "{said}");
    assert_eq!(snapshots(&dev), made[2..]);
    let trash = value(&dev, &["undelete"]);
    assert_eq!(ids(&trash), made[..2]);
    assert!(trash[0]["gone_after"].as_str() > trash[0]["forgotten"].as_str(), "{trash}");
    dev.fails(&["restore", &made[1], "--target", "/nowhere"], 1, "no snapshot matches");
    assert_eq!(value(&dev, &["undelete", &made[1]])["undeleted"], 1);
    let target = work.path().join("back");
    dev.ok(&["restore", &made[1], "--target", target.to_str().unwrap()]);
    let back = fs::read(target.join(source.strip_prefix("/").unwrap()).join("file")).unwrap();
    assert!(back == noise(1, 3_000_001), "other bytes came back");
    dev.fails(&["undelete", &made[3]], 1, "no snapshot in the trash matches");

    // Empty snapshots, as of an unmounted source, are flagged and do not displace the last good
    // one.
    fs::remove_file(source.join("file")).unwrap();
    let empty: Vec<String> = (0..2).map(|_| backup(&dev, &source, &["--host", "h"])).collect();
    let plan = value(&dev, &["forget", "--keep-last", "1", "-n"]);
    assert_eq!(ids(&plan[0]["keep"]), [empty[1].clone(), empty[0].clone(), made[3].clone()]);
    assert_eq!(plan[0]["suspects"].as_array().unwrap().len(), 2);
    let said = dev.ok(&["forget", "--keep-last", "1", "-n"]);
    assert!(said.contains("shrunk from") && said.contains("does not count towards the rules"), "{said}");

    // With the flag and a filter, every matching snapshot is removed without a policy.
    dev.ok(&["forget", "--unsafe-allow-remove-all", "--host", "h"]);
    assert_eq!(snapshots(&dev), Vec::<String>::new());
    dev.stop();
}

#[test]
#[ignore = "slow"]
fn locks_hold_policies_run_and_garbage_goes() {
    let work = temp_dir();
    let source = work.path().join("source");
    let other = work.path().join("other");
    for (dir, seed) in [(&source, 1), (&other, 2)] {
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join("file"), noise(seed, 4_000_000)).unwrap();
    }
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let made: Vec<String> = (0..3).map(|_| backup(&dev, &source, &[])).collect();

    // A governance lock can be bypassed, and a compliance lock cannot. Both can be extended.
    dev.fails(&["lock", &made[0]], 1, "no duration specified");
    dev.fails(&["lock", &made[0], "--until", "2020-01-31"], 1, "nothing would be locked");
    let locks = value(&dev, &["lock", &made[0], "--for", "1d"]);
    assert_eq!(locks["snapshots"][0]["mode"], "governance");
    dev.fails(&["forget", &made[0]], 16, "is locked in governance mode until");
    let plan = value(&dev, &["forget", "--keep-last", "1", "-n"]);
    assert_eq!(ids(&plan[0]["remove"]), [made[1].clone()]);
    let why = plan[0]["reasons"][1]["matches"][0].as_str().unwrap().to_owned();
    assert!(why.starts_with("locked until "), "{why}");
    assert_eq!(plan[0]["reasons"][1]["by_newer"], false, "time alone ends a lock");
    dev.ok(&["lock", &made[0], "--mode", "compliance", "--until", "2100-01-31"]);
    dev.fails(&["forget", &made[0], "--bypass-governance"], 16, "until 2100-01-31T00:00:00.000Z");
    dev.fails(&["lock", &made[0], "--lift", "--bypass-governance"], 16, "extended only");
    dev.ok(&["lock", &made[1], "--for", "1d"]);
    dev.fails(&["lock", &made[1], "--lift"], 16, "extended only");
    dev.ok(&["lock", &made[1], "--lift", "--bypass-governance"]);
    dev.fails(&["lock", "--until", "2100-01-31"], 1, "after its commit");
    assert_eq!(value(&dev, &["lock", "--for", "1d"])["repository"]["seconds"], 86_400);
    dev.fails(&["forget", &made[1]], 16, "locked");
    assert_eq!(value(&dev, &["snapshots"])[1]["lock"]["mode"], "governance", "by the repository's lock");
    dev.ok(&["lock", "--lift", "--bypass-governance"]);
    assert_eq!(value(&dev, &["lock"])["repository"], Value::Null);

    // Refused attempts are in the audit log, which is tamper-evident.
    let audited = |what: &str| -> Vec<Value> {
        let lines = dev.ok(&["cluster", "audit", "--json", "--limit", "1000"]);
        let all = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        all.filter(|record| record["act"] == what).collect()
    };
    let forgets = audited("forget");
    let results: Vec<&Value> = forgets.iter().map(|record| &record["outcome"]["result"]).collect();
    assert_eq!(results, ["locked", "locked", "locked"], "{forgets:?}");
    assert_eq!(forgets[1]["outcome"]["mode"], "compliance");
    assert_eq!(forgets[1]["details"]["change"]["bypass"], true);
    assert_eq!(forgets[1]["details"]["change"]["snapshots"]["first"][0], Value::from(made[0].clone()));
    assert!(forgets.iter().all(|record| record["actor"]["client"].is_string()), "{forgets:?}");
    assert_eq!(audited("lock-snapshot").last().unwrap()["outcome"]["result"], "done");
    assert!(dev.ok(&["cluster", "audit"]).contains("REFUSED: "));
    let checked = json_line(&dev.ok(&["cluster", "audit", "--verify", "--json"]), "audit_verified");
    let head = checked["head"].as_str().unwrap().to_owned();
    assert!(head.starts_with(&format!("{}:", checked["records"])), "{checked}");

    // A stored policy is applied automatically to each group, and keeps locked snapshots.
    let lone = backup(&dev, &other, &["--tag", "x"]);
    dev.fails(&["forget", "--set-policy"], 1, "no policy specified");
    dev.fails(&["forget", "--use-policy", "-n"], 1, "has no policy");
    let stored = value(&dev, &["forget", "--keep-last", "1", "--keep-tag", "x", "--set-policy"]);
    assert_eq!(stored["text"], "keep 1 latest snapshots and all snapshots with tags [x]");
    assert!(stored["policy"].as_str().unwrap().starts_with("last=1 tag="), "{stored}");
    let wanted = vec![made[0].clone(), made[2].clone(), lone.clone()];
    let until = deadline();
    while snapshots(&dev) != wanted {
        assert!(Instant::now() < until, "{:?}, not {wanted:?}", snapshots(&dev));
        std::thread::sleep(Duration::from_millis(500));
    }
    // Another policy cannot remove what the stored policy keeps.
    let plan = value(&dev, &["forget", "--keep-tag", "nobody", "-n"]);
    let newest = plan.as_array().unwrap().iter().map(|group| &group["reasons"][0]["matches"][0]);
    assert_eq!(newest.collect::<Vec<_>>(), ["repository's own policy"; 2], "{plan}");
    let plan = value(&dev, &["forget", "--use-policy", "-n"]);
    assert!(plan.as_array().unwrap().iter().all(|group| ids(&group["remove"]).is_empty()), "{plan}");
    dev.ok(&["forget", "--unset-policy"]);
    assert_eq!(value(&dev, &["forget", "--show-policy"])["policy"], Value::Null);

    // A forgotten snapshot's data is kept while it is in the trash, and deleted once it is purged.
    let report = value(&dev, &["prune", "--dry-run"]);
    assert_eq!((&report["dropped"], &report["dry_run"]), (&Value::from(0), &Value::from(true)));
    dev.ok(&["forget", &lone, "--prune"]);
    assert_eq!(value(&dev, &["prune"])["dropped"], 0, "the trash needs it");
    dev.ok(&["undelete", &lone]);
    let packs = value(&dev, &["prune"])["packs"].as_u64().unwrap();
    dev.ok(&["forget", &lone, "--purge"]);
    dev.fails(&["undelete", &lone], 1, "no snapshot in the trash matches");
    let until = deadline();
    while value(&dev, &["prune", "--dry-run"])["packs"].as_u64().unwrap() >= packs {
        assert!(Instant::now() < until, "nothing was collected");
        dev.ok(&["prune"]);
        std::thread::sleep(Duration::from_millis(300));
    }
    dev.ok(&["check", "--read-data"]);

    // Garbage in a mostly live pack is reported too, because a user who erases data must know when
    // it is gone.
    fs::write(other.join("file"), noise(3, 16_000_000)).unwrap();
    let whole = backup(&dev, &other, &[]);
    fs::write(other.join("file"), noise(3, 14_000_000)).unwrap();
    backup(&dev, &other, &[]);
    dev.ok(&["forget", &whole, "--purge"]);
    let report = value(&dev, &["prune", "--dry-run"]);
    assert!(report["sparse_bytes"].as_u64() > Some(0), "{report}");

    // The checkpoint of an interrupted backup is not listed, but is purged with its host's
    // snapshots.
    let mut dying = farshore();
    dying.args(["backup", "--stdin", "--host", "gone"]).envs(dev.env());
    dying.env("FARSHORE_LOG", "farshore_client::backup=debug");
    dying.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut dying = dying.spawn().unwrap();
    // The pipe stays open, so the backup waits for more input.
    let mut input = dying.stdin.take().unwrap();
    let random = fs::File::open("/dev/urandom").unwrap();
    std::io::copy(&mut random.take(100 << 20), &mut input).unwrap();
    let mut said = BufReader::new(dying.stderr.take().unwrap()).lines();
    assert!(said.any(|line| line.unwrap().contains("checkpoint made")));
    dying.kill().unwrap();
    dying.wait().unwrap();
    let plan = value(&dev, &["forget", "--unsafe-allow-remove-all", "--host", "gone", "--purge", "-n"]);
    assert_eq!(plan[0]["remove"][0]["hostname"], "gone", "the JSON lists the checkpoint: {plan}");
    let said = dev.ok(&["forget", "--unsafe-allow-remove-all", "--host", "gone", "--purge"]);
    assert!(said.contains("1 snapshot permanently removed"), "{said}");

    // The cluster's own actions are audited too, and the hash chain still contains the earlier
    // head.
    let by_policy = audited("forget").pop().unwrap();
    assert!(audited("forget").iter().any(|record| record["actor"]["node"].is_string()), "{by_policy}");
    assert_eq!(audited("purge").pop().unwrap()["details"]["change"]["early"], true);
    let checked = json_line(&dev.ok(&["cluster", "audit", "--head", &head, "--json"]), "audit_verified");
    assert_eq!(checked["noted"], Value::from(head.clone()));
    let (seq, hash) = head.split_once(':').unwrap();
    let other = format!("{seq}:{}{}", if hash.starts_with('0') { '1' } else { '0' }, &hash[1..]);
    dev.fails(
        &["cluster", "audit", "--head", &other],
        15,
        &format!("record {seq} is not the one that was noted"),
    );
    dev.fails(&["cluster", "audit", "--head", &format!("99999:{hash}")], 15, "it was cut");
    dev.fails(&["cluster", "audit", "--head", "5"], 1, "write SEQ:HASH");
    dev.stop();
}
