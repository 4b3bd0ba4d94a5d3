//! The sizes that `init` takes, and turning bundles on later.

use crate::harness::attributes::random_bytes;
use crate::harness::scratch::Scratch;
use serde_json::Value;

#[test]
fn a_repository_without_bundles_can_turn_them_on() {
    let s = Scratch::start();
    let json = |words: &str| serde_json::from_str::<Value>(s.ok(words).lines().last().unwrap()).unwrap();
    let add_files =
        |dir: &str| (0..300).for_each(|n| s.write(&format!("src/{dir}/{n}"), random_bytes(2_000)));
    assert_eq!(json("config --json")["bundle_bytes"], 16_384);
    s.run("init -r big --chunk-size 3M").ends(1, "--chunk-size must be between");
    assert!(s.ok("init -r big --preset large --target-pack-size 40M --no-bundles").contains("no bundles"));
    let config = json("config -r big --json");
    assert_eq!([&config["chunk_bytes"], &config["pack_bytes"]], [2 << 20, 40 << 20]);

    add_files("old");
    let first = json("backup -r big src --json");
    assert_eq!(first["data_blobs"], 300);
    assert!(s.ok("config -r big --enable-bundles").contains("bundles of files up to"));
    add_files("new");
    let second = json("backup -r big src --json");
    assert!(second["data_blobs"].as_u64().unwrap() < 50, "{second}");
    assert_eq!(second["files_unmodified"], 300);
    s.ok("check -r big --read-data");
    s.ok("restore -r big latest:@/src --target back --verify");
    assert_eq!(crate::harness::tree_differences(&s.path("src/new"), &s.path("back/new")), "");
}
