//! Repeated SIGKILL at random moments. A backup survives the death of any one node, including the
//! leader, and acknowledged snapshots restore after all nodes die at once.
//!
//! `FARSHORE_ROUNDS` sets the number of rounds, and `FARSHORE_SEED` the random seed.

use crate::harness::{Dev, farshore, json_line, noise, wait_for};
use std::fs;
use std::process::{Command, Stdio};
use std::time::Duration;

struct Rng(u64);

impl Rng {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| text.parse().unwrap())
}

#[test]
fn nothing_acknowledged_is_lost_by_sigkill() {
    let rounds = number("FARSHORE_ROUNDS", 2);
    let mut rng = Rng(number("FARSHORE_SEED", 7));
    let work = tempfile::tempdir().unwrap();
    let source = work.path().join("source");
    fs::create_dir_all(&source).unwrap();
    let mut dev = Dev::start(&work.path().join("dev"));
    dev.init();
    let mut kept = Vec::new();
    for round in 0..rounds {
        for file in 0..20 {
            let len = 400_000 + rng.below(400_000) as usize;
            fs::write(source.join(format!("{}", (round * 7 + file) % 60)), noise(rng.below(1 << 30), len))
                .unwrap();
        }
        // The victim is the leader in every third round, and otherwise a random node.
        let victim = match (round % 3, dev.leader()) {
            (0, Some(leader)) => leader,
            _ => ["a1", "a2", "b1", "b2", "c1", "c2"][rng.below(6) as usize].to_owned(),
        };
        let backup = farshore()
            .envs(dev.env())
            .args(["backup", source.to_str().unwrap(), "--json"])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        std::thread::sleep(Duration::from_millis(rng.below(900)));
        dev.kill_nodes(&[&victim]);
        let output = backup.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        let code = output.status.code();
        assert!(matches!(code, Some(0 | 14)), "round {round}, {victim} killed: {code:?} {said}");
        let summary = json_line(&String::from_utf8_lossy(&output.stdout), "summary");
        let id = summary["snapshot_id"].as_str().unwrap().to_owned();
        // Keeps a copy of the acknowledged state. The source does not change between backup and
        // copy.
        let copy = work.path().join(format!("copy-{round}"));
        assert!(Command::new("cp").arg("-a").args([&source, &copy]).status().unwrap().success());
        kept.push((id, copy));
        eprintln!("round {round}: {victim} killed, backup ended with {code:?}");

        if round % 4 == 3 || round + 1 == rounds {
            dev.kill_all();
            dev.restart();
            for (id, copy) in &kept {
                dev.restores(id, &source, copy);
            }
            eprintln!("round {round}: all killed and started again, {} snapshots restored", kept.len());
        } else {
            dev.start_node(&victim);
            let (id, copy) = kept.last().unwrap();
            dev.restores(id, &source, copy);
        }
        if kept.len() > 6 {
            let (_, copy) = kept.remove(0);
            fs::remove_dir_all(copy).unwrap();
        }
    }
    dev.stop();
}

/// A service manager or an operator may restart a node before its previous process has exited.
#[test]
#[ignore = "slow"]
fn a_node_waits_for_the_one_before_it() {
    let work = tempfile::tempdir().unwrap();
    let dir = work.path().join("dev");
    let mut dev = Dev::start(&dir);
    dev.start_node("a2");
    wait_for("it waits", || {
        fs::read_to_string(dir.join("a2.log")).unwrap().contains("waiting for it to exit")
    });
    dev.kill_nodes(&["a2"]);
    wait_for("the first has ended", || {
        fs::read_to_string(dir.join("dev.log")).unwrap().contains("node a2 ended")
    });
    dev.listens("a2");
    dev.stop();
}
