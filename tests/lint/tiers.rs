//! An ignored test belongs to `cargo test-slow` or to `.ci/long`, which select it by its name.

use super::tidy::{all_rust, report};

fn misplaced(text: &str) -> Vec<usize> {
    let lines = Vec::from_iter(text.lines().map(str::trim));
    let is_misplaced = |(at, line): &(usize, &&str)| {
        let name = lines[*at..].iter().find(|line| !line.starts_with('#')).unwrap();
        (**line == r#"#[ignore = "slow"]"#) == name.contains("ci_long_")
    };
    let ignored = lines.iter().enumerate().filter(|(_, line)| line.starts_with("#[ignore"));
    ignored.filter(is_misplaced).map(|(at, _)| at + 1).collect()
}

#[test]
fn every_ignored_test_has_a_tier() {
    let advice = r#"give the reason "slow", or else begin the test's name with ci_long_"#;
    let mut faults = Vec::new();
    // tests/windows/check.py runs the tests for Windows.
    for (name, text) in all_rust().iter().filter(|(name, _)| !name.starts_with("tests/windows/")) {
        faults.extend(misplaced(text).iter().map(|line| format!("{name}:{line}: {advice}")));
    }
    report(faults);
    let sample = |reason: &str, name: &str| misplaced(&format!("#[ignore = {reason:?}]\nfn {name}() {{}}"));
    assert!(sample("slow", "a").is_empty() && sample("needs a server", "ci_long_a").is_empty());
    assert_eq!([sample("flaky", "a"), sample("slow", "ci_long_a")], [[1], [1]]);
}
