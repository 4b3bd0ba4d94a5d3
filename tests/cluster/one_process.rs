//! The nodes of `up` share a process: they fail alone, and have a local data path.

use super::up::{bucket, source};
use crate::harness::runner::{assert_restores, passed};
use crate::harness::s3::S3;
use crate::harness::up::Up;
use crate::harness::{temp_dir, wait_for};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fs, io, thread};

const THREE: [&str; 3] = ["a/x=a", "b/x=b", "c/x=c"];

fn sh(work: &Path, script: &str) -> String {
    passed(Command::new("sh").args(["-ec", script]).current_dir(work).output().unwrap())
}

#[test]
#[ignore = "slow"]
fn a_node_that_fails_is_restarted_while_the_others_go_on() {
    let work = temp_dir();
    let work = work.path();
    let source = source(work);
    let up = Up::start(work, "shore", &THREE);
    up.init();
    let nodes = up.nodes();
    assert!(nodes.len() == 6 && nodes.iter().all(|node| node["pid"] == up.pid()), "{nodes:?}");
    up.stop();

    // The node fails last thing in its start, with its databases open and its tasks running.
    let squatter = TcpListener::bind(nodes[2]["http"].as_str().unwrap()).unwrap();
    let up = Up::start(work, "shore", &[]);
    wait_for("it fails", || up.log().contains("b-x-1 ended and will be restarted: cannot listen"));
    // The failing node answers for a moment at each attempt.
    assert!(matches!(up.run(&["backup", "source"]).status.code(), Some(0 | 14)));
    assert_eq!(sh(work, "grep -rl 'cannot listen' shore/nodes --include=log"), "shore/nodes/b-x-1/log\n");
    drop(squatter);
    wait_for("it is back", || TcpStream::connect(nodes[2]["http"].as_str().unwrap()).is_ok());
    // Otherwise the status would take the node's own port for another program's.
    wait_for("its error is withdrawn", || up.nodes()[2]["error"].is_null());
    assert_restores(&mut up.command(), &source);
}

/// Stands between the nodes' sockets and their clients, and counts the bytes up and down. It drops
/// file descriptors.
fn tap(sockets: &Path) -> Arc<[AtomicU64; 2]> {
    let bytes = Arc::<[AtomicU64; 2]>::default();
    for path in Vec::from_iter(sockets.read_dir().unwrap().map(|entry| entry.unwrap().path())) {
        let node = path.with_extension("real");
        let bytes = bytes.clone();
        fs::rename(&path, &node).unwrap();
        let listener = UnixListener::bind(path).unwrap();
        thread::spawn(move || {
            for client in listener.incoming() {
                let ends = Arc::new([client.unwrap(), UnixStream::connect(&node).unwrap()]);
                for (from, ends, bytes) in [0, 1].map(|from| (from, ends.clone(), bytes.clone())) {
                    thread::spawn(move || {
                        bytes[from].fetch_add(
                            io::copy(&mut &ends[from], &mut &ends[1 - from]).unwrap_or(0),
                            Relaxed,
                        );
                        ends[1 - from].shutdown(Shutdown::Write)
                    });
                }
            }
        });
    }
    bytes
}

#[test]
#[ignore = "slow"]
fn shards_take_the_local_path_and_are_verified() {
    let work = tempfile::tempdir_in("/tmp").unwrap();
    let server = S3::start();
    let work = work.path();
    let source = source(work);
    let up = Up::start(work, "shore", &["a/x=a", "b/x=b"]);
    up.init();
    passed(up.run(&["backup", "source"]));
    let sockets = up.dir.join("sockets");
    assert_eq!(sockets.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    let read_by_nodes = || {
        let total = || {
            sh(work, &format!("sed -n 's/rchar: //p' /proc/{}/io", up.pid())).trim().parse::<u64>().unwrap()
        };
        let before = total();
        assert_restores(&mut up.command(), &source);
        total() - before
    };
    wait_for("the client reads the files itself", || read_by_nodes() < 1 << 19);

    // The client's finding makes the node look, and the shard is repaired.
    sh(work, "printf ruined | dd of=$(find a b -name '*-0.shard' -size +100k) bs=1 seek=9999 conv=notrunc");
    assert_restores(&mut up.command(), &source);
    wait_for("the shard is repaired", || sh(work, "grep -rl ruined a b || true").is_empty());

    tap(&sockets);
    assert!(read_by_nodes() >= 1 << 20, "without descriptors, the nodes send the blocks");
    fs::remove_dir_all(sockets).unwrap();
    assert!(read_by_nodes() >= 1 << 20, "so they do without sockets");
    drop(up);

    let up = Up::start(work, "cloud", &[&bucket(work, "a/x", &server)]);
    let bytes = tap(&up.dir.join("sockets"));
    passed(up.run(&["init"]));
    passed(up.run(&["backup", "source"]));
    assert_restores(&mut up.command(), &source);
    wait_for("the payload takes the sockets", || {
        bytes[0].load(Relaxed) >= 3 << 19 && bytes[1].load(Relaxed) >= 1 << 20
    });
}
