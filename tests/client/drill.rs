//! Restore drills against a real cluster: lost nodes are not read, and missing data fails the
//! drill.

use crate::harness::{Dev, json_line, temp_dir, tree_differences};
use serde_json::Value;
use std::fs;

#[test]
#[ignore = "slow"]
fn a_drill_says_what_would_come_back() {
    let work = temp_dir();
    let source = work.path().join("source");
    for n in 0..200_u32 {
        let path = source.join(format!("{}/{n}", n % 7));
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, n.to_le_bytes().repeat(2_000)).unwrap();
    }
    let noise = |n: u32| (n.wrapping_mul(2_654_435_761) >> 13) as u8;
    fs::write(source.join("large"), (0..20_000_000).map(noise).collect::<Vec<u8>>()).unwrap();
    let dev = Dev::start(&work.path().join("dev"));
    dev.init();
    dev.ok(&["backup", source.to_str().unwrap()]);
    let regions: Vec<String> =
        dev.nodes().iter().map(|node| format!("region={}", node["region"].as_str().unwrap())).collect();
    let one = &regions[0];
    let other = regions.iter().find(|region| **region != regions[0]).unwrap();
    let verified = || {
        let list: Value = serde_json::from_str(&dev.ok(&["snapshots", "--json"])).unwrap();
        !list[0]["verified"].is_null()
    };

    // A sample, with one region lost.
    let drill = json_line(&dev.ok(&["drill", "--json", "--lose", one, "--sample", "30%"]), "drill");
    assert!((20..120).contains(&drill["files"].as_u64().unwrap()), "{drill}");
    assert_eq!((&drill["passed"], &drill["noted"]), (&true.into(), &false.into()), "{drill}");
    let lost: Vec<&Value> =
        drill["regions"].as_array().unwrap().iter().filter(|r| r["lost"] == true).collect();
    assert_eq!((lost.len(), &lost[0]["bytes"]), (1, &0.into()), "{drill}");
    assert!(!verified());

    // A full restore that is written, read back and reported.
    let back = work.path().join("back");
    let page = work.path().join("drill.html");
    let to = back.to_str().unwrap();
    let report = page.to_str().unwrap();
    let said = dev.ok(&["drill", "--full", "--lose", one, "--target", to, "--report", report]);
    assert!(said.starts_with("Drill passed") && said.contains("201 files"), "{said}");
    assert!(verified(), "the cluster knows of it");
    assert_eq!(tree_differences(&source, &back.join(source.strip_prefix("/").unwrap())), "");
    dev.fails(&["drill", "--full", "--target", to], 1, "is not empty");
    let page = fs::read_to_string(report).unwrap();
    assert!(page.contains("Restore drill <b>passed</b>") && page.contains("class=\"lost\""), "{page}");
    assert!(!page.contains("http"), "it needs nothing else");

    // Two regions are more than this repository survives.
    let failed = dev.run(&["drill", "--json", "--full", "--lose", one, "--lose", other, "--report", report]);
    assert_eq!(failed.status.code(), Some(15));
    let drill = json_line(&String::from_utf8(failed.stdout).unwrap(), "drill");
    assert!(drill["passed"] == false && drill["problems"].as_u64().unwrap() > 0, "{drill}");
    assert_eq!(drill["catalogue_has_quorum"], false);
    let page = fs::read_to_string(report).unwrap();
    // Which path comes first depends on the tree nodes that lie in the two surviving shards.
    let rows = page.split_once("Paths that were not restored</h2>\n<table>\n<tr><th>").map(|(_, rows)| rows);
    assert!(rows.is_some_and(|rows| rows.contains("<td>stored data ")), "{page}");
    dev.fails(&["drill", "--lose", "region=mars"], 1, "unknown region mars");
    dev.fails(&["drill", "--lose", one.split_once('=').unwrap().1], 1, "write region=NAME");
    dev.stop();
}
