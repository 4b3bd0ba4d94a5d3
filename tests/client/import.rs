//! `import restic`, with a script in place of restic. tests/restic/imports.py uses the real one.

use crate::harness::json_line;
use crate::harness::runner::Ran;
use crate::harness::scratch::Scratch;
use aes::cipher::{KeyIvInit, StreamCipher};
use farshore_core::id::hex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// Serves the files beside it. The key is all zeros.
const SCRIPT: &str = r#"#!/bin/sh
cd "${0%/*}" && shift 2
. ./hook
case "$1 $2" in
  list*) ls "$2" ;;
  snapshots*) echo "[$(cat snapshots/* | paste -sd,)]" ;;
  "cat masterkey") echo '{"encrypt":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="}' ;;
  "cat index") cat "index/$3" ;;
  "cat snapshot") grep . "snapshots/$3" ;;
  "cat pack") echo "$3" >>fetched && cat "packs/$3" ;;
esac
"#;
const TIME: &str = "2019-06-01T12:00:00Z";

fn hash(bytes: impl AsRef<[u8]>) -> String {
    hex(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, bytes.as_ref()).as_ref())
}

fn file(name: &str, text: &str) -> Value {
    json!({"name": name, "type": "file", "mtime": TIME, "content": [hash(text)]})
}

/// A restic repository, in a directory that is named after its host.
struct Restic<'a> {
    s: &'a Scratch,
    host: &'a str,
}

impl<'a> Restic<'a> {
    fn new(s: &'a Scratch, host: &'a str) -> Self {
        let restic = Restic { s, host };
        restic.write("hook", "");
        restic.write("restic", SCRIPT);
        fs::set_permissions(restic.path("restic"), fs::Permissions::from_mode(0o755)).unwrap();
        restic
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.s.path(self.host).join(name)
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        self.s.write(&format!("{}/{name}", self.host), bytes);
    }

    /// Returns the name of the pack's file.
    fn pack(&self, texts: &[impl AsRef<[u8]>]) -> String {
        let mut pack = Vec::new();
        let mut blobs = Vec::new();
        for text in texts {
            let mut body = text.as_ref().to_vec();
            ctr::Ctr128BE::<aes::Aes256>::new(&[0; 32].into(), &[0; 16].into()).apply_keystream(&mut body);
            blobs.push(json!({"id": hash(text), "offset": pack.len(), "length": body.len() + 32}));
            pack.extend([&[0; 16], &body[..], &[0; 16]].concat());
        }
        let id = hash(&pack);
        self.write(&format!("index/{id}"), json!({"packs": [{"id": id, "blobs": blobs}]}).to_string());
        self.write(&format!("packs/{id}"), pack);
        format!("packs/{id}")
    }

    /// Adds a snapshot with these entries in `/d`.
    fn snapshot(&self, day: u8, nodes: &[Value]) {
        let dir = json!({"nodes": nodes}).to_string();
        let root = json!({"nodes": [{"name": "d", "type": "dir", "mtime": TIME, "subtree": hash(&dir)}]});
        let root = root.to_string();
        let id = hash([day]);
        let time = format!("2020-01-{day:02}T00:00:00Z");
        self.pack(&[&dir, &root]);
        let snapshot = json!({"id": id, "tree": hash(root), "time": time, "hostname": self.host});
        self.write(&format!("snapshots/{id}"), format!("{snapshot}\n"));
    }

    fn command(&self, flags: &str) -> Command {
        self.write("fetched", "");
        let mut command = self.s.command(&format!("import restic --json {flags}"));
        command.env("PATH", format!("{}:{}", self.path("").display(), std::env::var("PATH").unwrap()));
        command
    }

    fn import(&self, flags: &str) -> Ran {
        Ran::of(&mut self.command(flags))
    }

    /// The downloads of the last import, and the number of different packs among them.
    fn downloads(&self) -> (usize, usize) {
        let log = fs::read_to_string(self.path("fetched")).unwrap();
        (log.lines().count(), log.lines().collect::<BTreeSet<_>>().len())
    }
}

/// The numbers of imported, present and damaged snapshots.
fn counts(out: &str) -> [u64; 3] {
    ["imported", "skipped", "damaged"].map(|field| json_line(out, "summary")[field].as_u64().unwrap())
}

#[test]
fn odd_entries_are_reported_and_the_rest_is_imported() {
    let s = Scratch::start();
    let restic = Restic::new(&s, "odd");
    restic.pack(&["one", "two"]);
    let mut null = file("null", "one");
    let mut invalid = file("invalid", "two");
    (null["mtime"], null["atime"], null["uid"]) = (Value::Null, Value::Null, Value::Null);
    (invalid["mtime"], invalid["ctime"]) = ("soon".into(), TIME.into());
    restic.snapshot(1, &[null, invalid]);
    restic.import("").ends(3, "2 paths without a valid mtime");
    assert_eq!(s.ok("dump latest /d/null"), "one");
    let invalid = s.entries("latest").into_iter().find(|entry| entry["name"] == "invalid").unwrap();
    assert!(invalid["mtime"].as_str().unwrap().starts_with("2019-06"));

    let irregular = json!({"name": "b", "type": "irregular"});
    let garbled = json!({"name": "c", "uid": "x"});
    restic.snapshot(
        2,
        &[file("..", "one"), file("a", "one"), file("a", "two"), irregular, garbled, file("z", "two")],
    );
    assert_eq!(counts(&restic.import("").ends(3, "/d/b")), [1, 1, 0]);
    assert_eq!([s.saved(), s.ok("dump latest /d/a")], ["a z", "one"]);
    assert_eq!(counts(&restic.import("").ends(3, "lacks 4 paths")), [0, 2, 0]);
}

#[test]
fn damage_skips_a_snapshot_and_an_outage_stops_the_import() {
    let s = Scratch::start();
    let restic = Restic::new(&s, "damaged");
    let texts = ["first", "corrupt", "corrupt", "truncated", "missing", "unindexed", "last"];
    let packs = texts.map(|text| restic.pack(&[text]));
    (1..).zip(texts).for_each(|(day, text)| restic.snapshot(day, &[file("f", text)]));
    restic.write(&packs[1], [0; 100]);
    restic.write(&packs[3], "");
    fs::remove_file(restic.path(&packs[4])).unwrap();
    fs::remove_file(restic.path(&packs[5].replace("packs", "index"))).unwrap();
    restic.write(&format!("snapshots/{}", hash("unreadable")), "");
    restic.write(&format!("snapshots/{}", hash("treeless")), "{\"tree\":null}\n");
    assert_eq!(counts(&restic.import("").ends(3, "/d/f: pack")), [2, 0, 7]);
    assert_eq!(restic.downloads(), (10, 10));
    assert_eq!(counts(&restic.import(&hash("unreadable")).ends(3, "cannot be read")), [0, 0, 1]);

    texts.iter().for_each(|text| drop(restic.pack(&[text])));
    restic.write("hook", r#"[ "$2" != pack ] || { echo "$3" >>fetched; echo timeout >&2; exit 1; }"#);
    restic.import("").ends(1, "timeout; run import again");
    assert_eq!(restic.downloads(), (1, 1));
    restic.write("hook", r#"[ "$1" = list ] || exit 1"#);
    restic.import("").ends(1, "`restic cat config` failed");
    // A restic whose `snapshots` fails if one of them is damaged.
    restic.write("hook", r#"[ "$1" != snapshots ] || exit 1"#);
    assert_eq!(counts(&restic.import("").ends(3, "")), [5, 2, 2]);
    assert_eq!(s.ok("dump latest /d/f"), "last", "imports count by their own time");
}

#[test]
fn restic_messages_show_before_it_ends() {
    let s = Scratch::start();
    let restic = Restic::new(&s, "slow");
    // It ends with 7 only if its line is passed on while it waits.
    let wait = "for _ in $(seq 600); do grep -q retrying stderr && exit 7; sleep 0.1; done; exit 1";
    restic.write("hook", format!(r"printf 'retrying \033[2J\377\n' >&2; {wait}"));
    Ran::of(restic.command("--quiet").stderr(File::create(restic.path("stderr")).unwrap())).ends(1, "");
    let said = fs::read_to_string(restic.path("stderr")).unwrap();
    assert!(said.contains("exit status: 7"), "{said}");
    assert_eq!(json_line(&said, "warning")["message"], "restic: retrying \u{fffd}[2J\u{fffd}");
}

#[test]
fn each_pack_is_downloaded_once() {
    const PACKS: usize = 70;
    let s = Scratch::start();
    let text = |pack: usize, blob: usize| format!("{pack:02} {blob:02}").repeat(100 + 5 * pack);
    // The second spool holds the three blobs of each pack that are needed, but not all ten.
    for (host, flags, fits) in
        [("large", "", true), ("exact", "--spool-size 700KiB", true), ("small", "--spool-size 100KiB", false)]
    {
        let restic = Restic::new(&s, host);
        for pack in 0..PACKS {
            restic.pack(&(0..10).map(|blob| text(pack, blob)).collect::<Vec<_>>());
        }
        for (day, blobs) in [(1, [0, 1]), (2, [2, 0])] {
            let mut scattered = file("f", "");
            scattered["content"] =
                blobs.iter().flat_map(|blob| (0..PACKS).map(|pack| hash(text(pack, *blob)))).collect();
            restic.snapshot(day, &[scattered]);
        }
        restic.import(flags).ends(0, "");
        let (downloads, packs) = restic.downloads();
        assert_eq!(downloads == packs, fits, "{host}: {downloads} downloads of {packs} packs");
    }
}
