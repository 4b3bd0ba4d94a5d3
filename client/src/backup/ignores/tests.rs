//! Compares what a backup lists with what the real git keeps.
#![expect(clippy::disallowed_methods, reason = "git needs real files")]

use crate::backup::git_index::GitIndex;
use crate::backup::listing::{Found, Pages};
use crate::backup::{Options, Rules};
use crate::files::{FileKind, RealSource};
use crate::testing::host;
use farshore_core::host::task::splitmix;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::Command;

type Paths = BTreeSet<PathBuf>;

fn git(dir: &Path, words: &str) -> Vec<u8> {
    let mut command = Command::new("git");
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("GIT_CONFIG_NOSYSTEM", "1");
    command.args(["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "protocol.file.allow=always"]);
    let output = command.current_dir(dir).args(words.split(' ')).output().unwrap();
    assert!(output.status.success(), "git {words}: {}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

fn put(path: PathBuf, bytes: impl AsRef<[u8]>) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, bytes).unwrap();
}

/// The files below `dir` that git tracks or does not ignore, also in nested work trees.
fn kept_by_git(dir: &Path) -> Paths {
    let listed = git(dir, "ls-files -z --cached --others --exclude-standard");
    let mut all = Paths::new();
    for name in listed.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let path = dir.join(OsStr::from_bytes(name));
        if path.is_dir() { all.extend(kept_by_git(&path)) } else { all.extend([path]) }
    }
    all
}

/// What a backup of `dir` lists apart from directories, and its notices.
async fn listed(dir: &Path, ignore_files: &[&str]) -> (Paths, Vec<String>) {
    let host = host();
    let source = std::sync::Arc::new(RealSource::new(host.compute.clone()));
    let ignore_files = ignore_files.iter().map(|name| name.as_bytes().to_vec()).collect();
    let rules = Rules { ignore_files, ..Rules::default() };
    let options = Options { paths: vec![dir.as_os_str().as_bytes().to_vec()], rules, ..Options::default() };
    let mut pages = Pages::start(&host, source, &options);
    let mut paths = Paths::new();
    let mut notices = Vec::new();
    while let Some(page) = pages.next().await {
        for found in page.found {
            match found {
                Found::Entry { path, stat, .. } if stat.kind != FileKind::Dir => {
                    paths.insert(OsStr::from_bytes(&path).into());
                }
                Found::Notice(text) => notices.push(text),
                _ => {}
            }
        }
    }
    (paths, notices)
}

/// The backup must have what git keeps, and all of git's own files.
async fn assert_agrees(dir: &Path, context: &str) {
    let is_gits = |path: &PathBuf| path.iter().any(|name| name == ".git");
    let mut expected = kept_by_git(dir);
    expected.extend(listed(dir, &[]).await.0.into_iter().filter(is_gits));
    let (saved, notices) = listed(dir, &[".gitignore"]).await;
    assert_eq!(notices, [""; 0], "{context}");
    assert!(saved == expected, "lost {:?}, extra {:?}: {context}", &expected - &saved, &saved - &expected);
}

const DIRS: [&str; 6] = ["", "a", "a/b", "a/b/a", "b.x", "{a,b}"];
const NAMES: &[u8] = b"c|A|1|ab|c.x|c |c\t| c|#c|!c|[c]|]|-|*|\\|{|c\r|\xff|\xc3\xa9";
const PIECES: &[u8] = b"a|b|c|c|A|.x|/|/|/|*|*|*|?|??|**|**/|/**|/**/|***|{a,b}|{|\\|\\ |\\*|\\/|\\#|\\!| |\t|\r|\0|#|!|\
    \xff|\xc3\xa9|[|]|-|[a-c]|[!a]|[^c]|[]]|[c-a]|[a-]|[--1]|[\\]]|[a/b]|[\xc3\xff]|[[:upper:]]|[![:alpha:]1]|\
    [[:space:]]|[[:punct:]]|[[:no:]]|[[:]";

struct Draws(u64);

impl Draws {
    fn below(&mut self, end: usize) -> usize {
        self.0 += 1;
        splitmix(116, self.0) as usize % end
    }

    fn pick(&mut self, choices: &'static [u8]) -> &'static [u8] {
        let all = Vec::from_iter(choices.split(|byte| *byte == b'|'));
        all[self.below(all.len())]
    }

    fn rules(&mut self) -> Vec<u8> {
        let mut text = self.pick(b"|||\xef\xbb\xbf").to_vec();
        for _ in 0..self.below(7) {
            let mut pattern = Vec::new();
            for _ in 0..=self.below(3) {
                pattern.extend(self.pick(PIECES));
            }
            // Before 2.52, and against its manual, git lets the stars in `a**/b` cross directories.
            let wildcard = pattern.iter().position(|byte| b"*?[\\".contains(byte)).unwrap_or(0);
            if wildcard > 0 && pattern[wildcard - 1] != b'/' && pattern[wildcard..].starts_with(b"**") {
                continue;
            }
            text.extend(
                [self.pick(b"||!"), &pattern[..], self.pick(b"||||/| "), self.pick(b"\n|\n|\r\n")].concat(),
            );
        }
        text.truncate(text.len().saturating_sub(self.below(2)));
        text
    }
}

#[tokio::test]
async fn generated_rules_leave_out_what_git_ignores() {
    let temp = tempfile::tempdir().unwrap();
    let top = &temp.path().canonicalize().unwrap();
    git(top, "init -q");
    // Each tree has rules of its own, so that one call of git judges many.
    let trees = Vec::from_iter((0..10).map(|tree| top.join(tree.to_string())));
    for dir in trees.iter().flat_map(|tree| DIRS.map(|dir| tree.join(dir))) {
        NAMES.split(|byte| *byte == b'|').for_each(|name| put(dir.join(OsStr::from_bytes(name)), ""));
    }
    git(top, "add 0/c 1/a/b/c.x 2/a/b/a/A 3/b.x");
    let mut draws = Draws(0);
    let rounds = std::env::var("PROPTEST_CASES").map_or(25, |cases| cases.parse().unwrap());
    for round in 0..rounds {
        let lists =
            trees.iter().flat_map(|tree| ["", "a", "a/b"].map(|dir| tree.join(dir).join(".gitignore")));
        let mut context = format!("round {round}");
        for list in lists.chain([top.join(".git/info/exclude")]) {
            let rules = draws.rules();
            context += &format!("\n{}: {}", list.display(), rules.escape_ascii());
            put(list, rules);
        }
        assert_agrees(top, &context).await;
    }
}

#[tokio::test]
async fn tracked_files_and_repositories_are_kept_in_every_layout() {
    let layouts = [
        ("init -q", "update-index --index-version 2"),
        ("init -q", "add -N -f later.log"),
        ("init -q --object-format=sha256", "update-index --index-version 4"),
        ("init -q", "update-index --split-index"),
    ];
    for (init, change) in layouts {
        let temp = tempfile::tempdir().unwrap();
        let base = &temp.path().canonicalize().unwrap();
        let top = &base.join("top");
        for dir in [&base.join("library"), top, &top.join("nested")] {
            put(dir.join(".gitignore"), "*.tmp\n");
            for name in ["kept.tmp", "a.log", "src/kept.log", "build/deep/kept", "plain"] {
                put(dir.join(name), name);
            }
            git(dir, init);
            git(dir, "add -f kept.tmp src build .gitignore");
            git(dir, "commit -q -m first");
            git(dir, "gc -q");
        }
        git(top, "submodule -q add ../library module.log");
        git(top, "worktree add -q linked");
        put(top.join(".gitignore"), "*.log\n*.idx\nHEAD\nlogs/\n.*\nbuild/\n!new\n");
        put(top.join(".git/info/exclude"), "private\n");
        for dir in ["", "src", "build", "build/deep", "nested", "module.log", "linked"] {
            for name in ["new", "later.log", "new.tmp", "private"] {
                put(top.join(dir).join(name), "");
            }
        }
        put(base.join("rules"), "*\n");
        std::os::unix::fs::symlink("../../rules", top.join("src/.gitignore")).unwrap();
        git(top, change);
        assert_agrees(top, change).await;
        assert_agrees(&top.join("src"), change).await;
        assert!(listed(&top.join("build"), &[".gitignore"]).await.0.contains(&top.join("build/private")));

        git(top, "clone -q --bare ../library bare");
        let saved = listed(top, &[".gitignore"]).await.0;
        assert!(listed(&top.join("bare"), &[]).await.0.is_subset(&saved));

        let index = fs::read(top.join(".git/index")).unwrap();
        for at in 0..index.len() {
            GitIndex::parse(&[&index[..at], b"\xff", &index[at + 1..]].concat());
        }
        put(top.join(".git/index"), &index[..index.len() - 1]);
        let (saved, notices) = listed(top, &[".gitignore"]).await;
        assert!(saved.contains(&top.join("src/kept.log")), "it is unknown what is tracked");
        assert!(notices.concat().contains("index: it is damaged"), "{notices:?}");
    }
}
