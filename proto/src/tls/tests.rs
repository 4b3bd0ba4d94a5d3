//! Tests of authentication with real handshakes over in-memory streams.

use crate::pki::{Authority, PkiError, Validity};
use crate::testing::{FixedClock, NOW_MS, World};
use crate::tls::{Caller, Credentials, Expect, Tls, TlsError, days_left};
use farshore_core::id::{ClusterId, NodeId};
use std::sync::Arc;
use tokio::io::AsyncWriteExt;

/// Performs a handshake. The accepting side speaks first, as an HTTP/2 server does.
async fn handshake(
    dialler: &Tls,
    listener: &Tls,
    expect: Expect,
) -> (Result<NodeId, TlsError>, Result<Caller, TlsError>) {
    let (near, far) = tokio::io::duplex(64 << 10);
    let accept = async {
        let (mut stream, who) = listener.accept(Box::new(far)).await?;
        let _ = stream.write_all(b"hello").await;
        let _ = stream.flush().await;
        Ok((stream, who))
    };
    let (dialled, accepted) = tokio::join!(dialler.connect(Box::new(near), expect), accept);
    (dialled.map(|(_, id)| id), accepted.map(|(_, who)| who))
}

fn is_rejected<T>(result: Result<T, TlsError>) -> bool {
    matches!(result, Err(TlsError::Stranger(_)))
}

#[tokio::test(start_paused = true)]
async fn members_know_each_other() {
    let world = World::new(1);
    let (a_id, a) = world.node();
    let (b_id, b) = world.node();
    assert_ne!(a_id, b_id);
    assert_eq!((a.own_id(), b.own_id()), (Some(a_id), Some(b_id)));
    let laptop = world.client("laptop");
    assert_eq!(laptop.own_id(), None);

    assert_eq!(handshake(&a, &b, Expect::Node(b_id)).await, (Ok(b_id), Ok(Caller::Node(a_id))));
    assert_eq!(
        handshake(&laptop, &b, Expect::AnyNode).await,
        (Ok(b_id), Ok(Caller::Client("laptop".into())))
    );
    assert_eq!(handshake(&laptop, &a, Expect::Node(a_id)).await.0, Ok(a_id));
    assert_eq!(handshake(&laptop, &a, Expect::AnyNodeBut(b_id)).await.0, Ok(a_id));
    assert!(matches!(handshake(&laptop, &a, Expect::AnyNodeBut(a_id)).await.0, Err(TlsError::Identity(_))));
}

#[tokio::test(start_paused = true)]
async fn another_cluster_is_refused_by_both_sides() {
    let ours = World::new(1);
    let theirs = World::new(2);
    let (id, node) = ours.node();
    let outsider = theirs.client("laptop");
    assert!(is_rejected(handshake(&outsider, &node, Expect::Node(id)).await.0));
    let (_, their_node) = theirs.node();
    assert!(is_rejected(handshake(&ours.client("laptop"), &their_node, Expect::AnyNode).await.0));

    // Same cluster id, different CA: the forger knows our id but not our key, and trusts our CA.
    let forger = World::new(1);
    let forged = forger.authority.issue_node(Validity::ten_years(NOW_MS)).unwrap();
    let impostor = Tls::new(
        &Credentials {
            cluster: ours.authority.cluster(),
            ca_pem: ours.authority.ca_cert_pem().into(),
            cert_pem: forged.cert_pem,
            key_pem: forged.key_pem,
        },
        Arc::new(FixedClock(NOW_MS)),
    )
    .unwrap();
    let (dialled, accepted) = handshake(&impostor, &node, Expect::Node(id)).await;
    assert!(is_rejected(accepted), "the node must refuse the forger");
    assert!(is_rejected(dialled), "the forger's connect must fail too");
}

#[tokio::test(start_paused = true)]
async fn another_node_at_the_address_is_refused_but_may_move_away() {
    let world = World::new(1);
    let (_, a) = world.node();
    let (b_id, b) = world.node();
    let (c_id, _) = world.node();
    assert!(matches!(handshake(&a, &b, Expect::Node(c_id)).await.0, Err(TlsError::Handshake(_))));
    assert_eq!(handshake(&a, &b, Expect::Node(b_id)).await.0, Ok(b_id));
}

#[tokio::test(start_paused = true)]
async fn a_client_cannot_pose_as_a_node() {
    let world = World::new(1);
    let (id, node) = world.node();
    let client = world.client("laptop");
    assert!(handshake(&node, &client, Expect::AnyNode).await.0.is_err());
    assert!(handshake(&node, &client, Expect::Node(id)).await.0.is_err());
}

#[tokio::test(start_paused = true)]
async fn certificates_expire_by_the_host_clock() {
    let world = World::new(1);
    let issued =
        world.authority.issue_client(&"laptop".parse().unwrap(), Validity::days(NOW_MS, 30)).unwrap();
    let node = world.authority.issue_node(Validity::ten_years(NOW_MS)).unwrap();
    let laptop = world.tls(&issued.cert_pem, &issued.key_pem, NOW_MS);
    for (days, accepted) in [(29, true), (31, false)] {
        let later = world.tls(&node.cert_pem, &node.key_pem, NOW_MS + days * 86_400_000);
        assert_eq!(
            handshake(&laptop, &later, Expect::Node(node.id)).await.0.is_ok(),
            accepted,
            "after {days} days"
        );
    }
}

#[test]
fn an_authority_lives_on_in_its_files() {
    let created = Authority::create(ClusterId([3; 16]), Validity::ten_years(NOW_MS)).unwrap();
    let cert = created.ca_cert_pem().to_string();
    let key = created.ca_key_pem();
    let loaded = Authority::load(&cert, &key).unwrap();
    assert_eq!(loaded.cluster(), created.cluster());

    let other = Authority::create(ClusterId([3; 16]), Validity::ten_years(NOW_MS)).unwrap();
    assert!(matches!(Authority::load(&cert, &other.ca_key_pem()), Err(PkiError::Authority(_))));
    // During rotation, each CA signs with its own key.
    let both = format!("{}{cert}", other.ca_cert_pem());
    assert!([&key, &other.ca_key_pem()].iter().all(|key| Authority::load(&both, key).is_ok()));
    let node = created.issue_node(Validity::ten_years(NOW_MS)).unwrap();
    assert!(Authority::load(&node.cert_pem, &node.key_pem).is_err(), "a member is no authority");
    for end in (0..cert.len() - 30).step_by(29) {
        assert!(Authority::load(&cert[..end], &key).is_err(), "cut at {end}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_loaded_authority_signs_is_accepted() {
    let world = World::new(4);
    let (id, node) = world.node();
    let loaded = Authority::load(world.authority.ca_cert_pem(), &world.authority.ca_key_pem()).unwrap();
    let late = loaded.issue_node(Validity::ten_years(NOW_MS)).unwrap();
    let tls = world.tls(&late.cert_pem, &late.key_pem, NOW_MS);
    assert_eq!(handshake(&tls, &node, Expect::Node(id)).await, (Ok(id), Ok(Caller::Node(late.id))));
}

#[test]
fn unusable_credentials_are_named() {
    let world = World::new(1);
    let other = World::new(2);
    let issued = world.authority.issue_node(Validity::ten_years(NOW_MS)).unwrap();
    let second = world.authority.issue_node(Validity::ten_years(NOW_MS)).unwrap();
    let good = Credentials {
        cluster: world.authority.cluster(),
        ca_pem: world.authority.ca_cert_pem().into(),
        cert_pem: issued.cert_pem.clone(),
        key_pem: issued.key_pem.clone(),
    };
    let refused = |credentials: Credentials| {
        let error = Tls::new(&credentials, Arc::new(FixedClock(NOW_MS))).err().expect("must be refused");
        assert!(matches!(error, TlsError::Credentials(_)), "{error}");
    };
    assert!(Tls::new(&good, Arc::new(FixedClock(NOW_MS))).is_ok());
    refused(Credentials { key_pem: second.key_pem, ..good.clone() });
    refused(Credentials { cluster: other.authority.cluster(), ..good.clone() });
    refused(Credentials { cert_pem: world.authority.ca_cert_pem().into(), ..good.clone() });
    refused(Credentials { ca_pem: String::new(), ..good.clone() });
    refused(Credentials { cert_pem: good.cert_pem[..200].into(), ..good.clone() });
    refused(Credentials { key_pem: "rubbish".into(), ..good });
}

#[test]
fn days_left_counts_whole_days_of_a_valid_certificate() {
    const DAY_MS: u64 = 86_400_000;
    let world = World::new(1);
    let other = World::new(1);
    let left = |ca: &World, lifetime_days: u64, now_ms: u64| {
        let issued = world.authority.issue_node(Validity::days(NOW_MS, lifetime_days)).unwrap();
        let credentials = Credentials {
            cluster: world.authority.cluster(),
            ca_pem: ca.authority.ca_cert_pem().into(),
            cert_pem: issued.cert_pem,
            key_pem: issued.key_pem,
        };
        days_left(&credentials, now_ms).unwrap()
    };
    assert_eq!(left(&world, 30, NOW_MS), Some(30));
    assert_eq!(left(&world, 30, NOW_MS + 1_000), Some(29));
    assert_eq!(left(&world, 30, NOW_MS + 30 * DAY_MS), Some(0));
    assert_eq!(left(&world, 30, NOW_MS + 30 * DAY_MS + 1_000), None, "expired");
    assert_eq!(left(&world, 30, NOW_MS - 2 * DAY_MS), None, "not valid yet");
    assert_eq!(left(&other, 30, NOW_MS), None, "signed by another CA");
    assert_eq!(left(&world, 100_000, NOW_MS), Some(3_653), "the CA ends first");
}

#[tokio::test(start_paused = true)]
async fn the_earlier_date_of_a_certificate_and_its_authority_counts() {
    let cluster = ClusterId([1; 16]);
    let days = |days| Validity::days(NOW_MS, days);
    let authority = Authority::create(cluster, days(50)).unwrap();
    let with =
        |ca_pem: &str, cert_pem, key_pem| Credentials { cluster, ca_pem: ca_pem.into(), cert_pem, key_pem };
    let node = authority.issue_node(days(900)).unwrap();
    let node = with(authority.ca_cert_pem(), node.cert_pem, node.key_pem);
    assert_eq!(days_left(&node, NOW_MS), Ok(Some(50)));

    assert_eq!(authority.limit(days(900)), days(50));

    let extended = authority.extended(days(2_000)).unwrap();
    let renewed = Credentials { ca_pem: extended.ca_cert_pem().into(), ..node.clone() };
    assert_eq!(days_left(&renewed, NOW_MS), Ok(Some(900)));

    // A node that still has the old CA certificate accepts new certificates, and notes those that end soon.
    let tls = |credentials: &Credentials| Tls::new(credentials, Arc::new(FixedClock(NOW_MS))).unwrap();
    let node = tls(&node);
    for (lifetime, reported) in [(100, 1), (900, 0)] {
        let client = extended.issue_client(&"web".parse().unwrap(), days(lifetime)).unwrap();
        let client = tls(&with(extended.ca_cert_pem(), client.cert_pem, client.key_pem));
        assert!(handshake(&client, &node, Expect::AnyNode).await.0.is_ok());
        assert_eq!(node.expiring_clients().len(), reported);
    }
}
