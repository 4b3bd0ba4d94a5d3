//! Rewritten and copied snapshots keep their dates.

use super::site::Site;
use crate::harness::runner::failed;
use crate::harness::wait_for;

#[test]
#[ignore = "slow"]
fn dated_snapshots_count_by_their_date_everywhere_but_in_locks() {
    let site = Site::start();
    site.write("file", "today");
    let today = site.back_up(&[]);
    for time in ["2021-03-20", "2021-01-15", "2021-03-10", "2021-02-15"] {
        site.write("file", time);
        site.ok(&["rewrite", &site.back_up(&[]), "--forget", "--new-time", &format!("{time} 12:00")]);
    }
    let days = |flags: &[&str]| {
        let times = site.column("time", flags);
        Vec::from_iter(times.iter().map(|time| time.strip_prefix("2021-").map_or("now", |day| &day[..5])))
            .join(" ")
    };
    site.ok(&["-r", "copy", "init"]);
    for id in site.column("id", &[]).iter().rev() {
        let copied = site.up.run(&["-r", "copy", "copy", "--from-repo", "main", id]);
        assert!(copied.status.success(), "{copied:?}");
    }
    for flags in [&[][..], &["-r", "copy"], &["--store=./a", "--store=./b", "--store=./c"]] {
        assert_eq!(days(flags), "01-15 02-15 03-10 03-20 now", "{flags:?}");
    }
    assert_eq!(site.ok(&["dump", "latest", site.path("source/file").to_str().unwrap()]), "today");
    failed(site.up.run(&["rewrite", "--new-time", "2020-01-01 12:00"]), 1, "name those to change");
    failed(site.up.run(&["rewrite", "latest", "--new-time", "2999-01-01 12:00"]), 1, "in the future");

    site.ok(&["-r", "copy", "forget", "--keep-monthly=3"]);
    assert_eq!(days(&["-r", "copy"]), "02-15 03-20 now");
    site.ok(&["forget", "--keep-monthly=3", "--set-policy"]);
    wait_for("the stored policy is applied", || days(&[]) == "02-15 03-20 now");
    site.ok(&["forget", "--unset-policy"]);
    site.back_up(&["--time", "2001-01-01 12:00"]);
    assert_eq!(site.column("parent", &[]).pop(), Some(today), "a backup cannot backdate itself");

    site.ok(&["lock", "--for", "1h"]);
    let ids = site.column("id", &[]);
    failed(site.up.run(&["forget", &ids[0]]), 16, "locked");
    failed(site.up.run(&["rewrite", &ids[0], "--forget", "--new-host", "other"]), 16, "is locked until");
    assert_eq!(site.column("id", &[]), ids);
    assert!(site.ok(&["cluster", "audit"]).contains("replace-snapshot"));
}
