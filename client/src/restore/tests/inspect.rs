//! Tests of listing and checking hand-built repositories, including corrupt snapshots and wrong
//! passphrases.

use super::{assert_files, plant, restore};
use crate::check::{self, Share, Subset};
use crate::error::Error;
use crate::list::Filter;
use crate::progress::Silent;
use crate::restore::Options;
use crate::retention::Keep;
use crate::testing::{Planter, host};
use farshore_core::id::PackNo;

#[tokio::test]
async fn listing_goes_down_only_if_asked() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let (snapshot, _) = repo.resolve(b"latest", &Filter::default()).await.unwrap();
    let mut flat = Vec::new();
    repo.ls(&snapshot, b"/home/x", false, &mut |e| flat.push(e.path)).await.unwrap();
    assert_eq!(flat.len(), 7);
    assert_eq!(flat[0], b"/home/x/big");
    let mut all = Vec::new();
    repo.ls(&snapshot, b"", true, &mut |e| all.push(e.path)).await.unwrap();
    assert_eq!(all.len(), files.len() + 4 + 2);
    let mut one = Vec::new();
    repo.ls(&snapshot, b"/home/x/big", true, &mut |e| one.push(e.path)).await.unwrap();
    assert_eq!(one, [b"/home/x/big".to_vec()]);
}

#[tokio::test(start_paused = true)]
async fn a_check_names_what_is_bad_and_where() {
    let (p, _) = plant(200_000).await;
    let repo = p.repository().await;
    let deep = check::Options { read: Subset::All };
    let report = repo.check(deep, &Silent).await.unwrap();
    report.verdict().unwrap();
    assert!(report.packs > 10 && report.chunks > 400 && report.shards == report.packs * 6);
    let nodes = p.cluster.node_ids();
    p.cluster.rot(nodes[2]);
    let report = repo.check(deep, &Silent).await.unwrap();
    assert_eq!(report.verdict().unwrap_err().exit_code(), 15);
    assert_eq!(report.damaged.len() as u64, report.packs);
    assert!(report.damaged.iter().all(|d| d.readable && d.shards.len() == 1 && d.shards[0].node == "n2"));
    assert!(report.damaged.iter().all(|d| d.shards[0].trouble == check::Trouble::Corrupt));
    assert!(
        repo.check(check::Options::default(), &Silent).await.unwrap().verdict().is_ok(),
        "structure is sound"
    );
    p.cluster.set_down([nodes[0], nodes[1]]);
    let report = repo.check(deep, &Silent).await.unwrap();
    assert!(report.damaged.iter().all(|d| !d.readable && d.shards.len() == 3));
}

#[tokio::test]
async fn a_snapshot_that_does_not_open_leaves_the_others_within_reach() {
    let (p, files) = plant(200_000).await;
    let root = p.repository().await.resolve(b"latest", &Filter::default()).await.unwrap().0.info.root;
    let mut p = p;
    let rotten = p.snapshot(0xcd, "h", root).await;
    for (key, record) in p.cluster.state().snapshots.iter_mut().filter(|(key, _)| key.1 == rotten) {
        assert_eq!(key.1, record.id);
        record.sealed[40] ^= 1;
    }
    let repo = p.repository().await;
    let all = Filter::default();
    let dir = tempfile::tempdir().unwrap();
    restore(&repo, b"latest", Options::default(), dir.path()).await;
    assert_files(dir.path(), &files);
    assert!(matches!(repo.resolve(b"cdcd", &all).await, Err(Error::Corrupt { .. })));
    let report = repo.check(check::Options::default(), &Silent).await.unwrap();
    assert_eq!((report.snapshots, report.broken.len(), report.broken[0].id), (2, 1, rotten));

    // Retention neither counts nor forgets the corrupt snapshot. It can be forgotten by id.
    let keep = Keep { policy: "last=1".parse().unwrap(), ..Keep::default() };
    let plan = repo.plan_forget(&keep, &all).await.unwrap();
    assert_eq!((plan.groups[0].rows.len(), plan.removed()), (1, vec![]));
    let listing = repo.list(&all).await.unwrap();
    assert!(listing.notice().unwrap().contains("cdcdcdcd"));
    assert_eq!(listing.id_of("latest").unwrap(), listing.snapshots[0].id);
    assert_eq!(repo.forget(&[listing.id_of("cdcd").unwrap()], false).await.unwrap(), 1);
    assert_eq!(repo.list(&all).await.unwrap().notice(), None);
}

#[tokio::test]
async fn the_wrong_password_opens_nothing() {
    let p = Planter::new(1_000).await;
    let client = crate::client::Client::from_parts(host(), p.cluster.clone(), p.cluster.clone());
    let wrong = client.open_repository("r", "sekret").await.err().unwrap();
    assert_eq!(wrong.exit_code(), 12);
    assert_eq!(client.open_repository("q", "secret").await.err().unwrap().exit_code(), 10);
}

#[tokio::test]
async fn a_check_of_parts_reads_everything_in_turn_and_names_the_files_of_a_lost_pack() {
    let (p, files) = plant(200_000).await;
    let repo = p.repository().await;
    let run = async |read: Subset| repo.check(check::Options { read }, &Silent).await.unwrap();
    let all = run(Subset::All).await;
    assert_eq!(all.packs_read, all.packs);
    let mut parts = 0;
    for part in 1..=4 {
        parts += run(Subset::Part(part, 4)).await.packs_read;
    }
    assert_eq!(parts, all.packs, "each pack is in one part");
    let share = Share::Percent(30.0);
    let mut next = PackNo(0);
    let mut read = 0;
    for _ in 0..4 {
        let report = run(Subset::From(next, share)).await;
        next = report.next.unwrap();
        read += report.packs_read;
    }
    assert!(read >= all.packs && read < all.packs * 2, "{read} of {}", all.packs);
    assert_eq!(
        run(Subset::From(PackNo(3), Share::Bytes(u64::MAX))).await.packs_read,
        all.packs,
        "wraps around only once"
    );
    assert_eq!(run(Subset::Nothing).await.packs_read, 0);
    for bad in ["0/3", "4/3", "x", "0%", "101%", "-1%", "3/"] {
        assert!(bad.parse::<Subset>().is_err(), "{bad}");
    }
    assert_eq!("2.5%".parse(), Ok(Subset::Sample(Share::Percent(2.5))));

    // A pack survives two lost shards. With three lost, the check names every file in it.
    let lost = p.cluster.lose_a_pack();
    let report = run(Subset::Nothing).await;
    assert_eq!((report.unreadable, report.verdict().unwrap_err().exit_code()), (1, 15));
    let named = &report.broken[0].problems;
    assert!(
        !named.is_empty()
            && named
                .iter()
                .all(|(path, why)| { files.contains_key(&path[1..]) && why.contains(&lost.short()) }),
        "{named:?}"
    );
}
