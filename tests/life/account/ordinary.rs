//! Bounds the noise: an ordinary year raises no finding, and keeps no more than the rules say.

use super::files::{DIRS, MOUNT};
use super::task::{IGNORE_FILE, Setting, Task};
use super::{Life, block_on};
use farshore_core::units::DAY_MS;
use std::collections::BTreeSet;

pub const FLAGS: [&str; 2] = ["forget --keep-daily", "forget --keep-monthly"];

#[test]
fn an_ordinary_year_raises_no_finding_and_keeps_what_the_rules_say() {
    block_on(async {
        let mut life = Life::new(0).await;
        let switches = [Setting::Ignore, Setting::Marker, Setting::Size, Setting::ExcludeFile].into();
        let keep = "daily=7 monthly=12";
        let job = Task { job: Some("home".into()), paths: vec![DIRS[0]], switches, keep, ..Task::default() };
        life.lists.excluded = Some("x.tmp");
        life.write(&format!("/top/{IGNORE_FILE}"), Some("build\n*.o"));
        life.write(&format!("{MOUNT}/archive"), None);
        for night in 0..365 {
            life.wait(DAY_MS);
            life.work();
            let dir = life.dice.pick(&DIRS);
            match life.dice.roll(6) {
                0 => life.write(&format!("{dir}/build/{night}"), None),
                1 => life.write(&format!("{dir}/{night}.o"), None),
                2 => life.delete(&format!("{dir}/build")),
                3 => life.disks.boots += 1,
                _ => {}
            }
            // For a week, more is ignored than a snapshot can list.
            match night {
                100 => (0..400).for_each(|unit| life.write(&format!("/top/b/{unit:0200}.o"), None)),
                107 => life.disks.files.retain(|(_, path), _| path.len() < 200),
                _ => {}
            }
            let report = life.back_up(&job, true).await.unwrap();
            assert_eq!((report.incomplete, report.summary.info.has_collapsed()), (Vec::new(), false));
            assert!(life.law.made.iter().filter(|one| life.machine.has(one.id)).count() <= 7 + 12);
            if night % 7 == 5 {
                let (files, is_whole) =
                    life.law.check_restore(&life.machine, &life.disks, None).await.unwrap();
                let last = &life.law.made.last().unwrap().files;
                assert_eq!((BTreeSet::from_iter(&files), is_whole), (BTreeSet::from_iter(last), true));
            }
        }
    });
}
