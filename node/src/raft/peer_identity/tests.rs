//! Wiped, retired and separately bootstrapped nodes are rejected. Joining nodes and old releases
//! are accepted.

use super::super::testkit::SlotDisk;
use super::*;
use crate::identity::Identity;
use proptest::prelude::*;

fn identity(node: u64, incarnation: u64, formation: u64) -> PeerIdentity {
    let owner = Identity { cluster: ClusterId([1; 16]), node: NodeId(node) };
    PeerIdentity::new(Claim { owner, incarnation, formation }, Arc::new(SlotDisk::default()))
}

async fn call(to: &PeerIdentity, from: &PeerIdentity, purpose: Purpose) -> Result<(), ApiError> {
    let own = from.claim().owner.node;
    let other = to.claim().owner.node;
    to.check(own, from.stamp(other, ()).metadata(), purpose).await
}

fn refused(answer: Result<(), ApiError>) -> bool {
    matches!(answer, Err(ApiError::Denied(_)))
}

#[tokio::test]
async fn a_wiped_node_is_rejected_and_fenced() {
    let a = identity(1, 11, 7);
    let b = identity(2, 21, 7);
    let wiped = identity(2, 22, 0);
    a.note(BTreeMap::from([(NodeId(1), 11), (NodeId(2), 21)]), BTreeSet::new());
    for purpose in [Purpose::Lead, Purpose::Ask] {
        call(&a, &b, purpose).await.unwrap();
        assert!(refused(call(&a, &wiped, purpose).await));
    }
    assert!(refused(call(&wiped, &a, Purpose::Lead).await));
    assert!(wiped.excluded().await.contains("another data directory") && !wiped.is_retired());
    assert_eq!(wiped.bootstrap_id(), 0, "a fenced node adopts no bootstrap id");
    // After a rebuild, a caller with the old catalogue must not fence off a node that the new one
    // confirms.
    let rebuilt = identity(3, 32, 7);
    let straggler = identity(4, 41, 7);
    rebuilt.note(BTreeMap::from([(NodeId(3), 32)]), BTreeSet::new());
    straggler.note(BTreeMap::from([(NodeId(3), 31), (NodeId(4), 41)]), BTreeSet::new());
    call(&rebuilt, &straggler, Purpose::Lead).await.unwrap();
    assert!(rebuilt.0.excluded.borrow().is_none());
    let notified = identity(2, 22, 0);
    notified.check_own_incarnation(22);
    assert!(notified.0.excluded.borrow().is_none());
    notified.check_own_incarnation(21);
    assert!(!notified.excluded().await.is_empty());
}

#[tokio::test]
async fn nodes_of_separate_bootstraps_reject_each_other() {
    let a = identity(1, 11, 7);
    let other = identity(2, 21, 8);
    let joining = identity(3, 31, 0);
    for purpose in [Purpose::Lead, Purpose::Ask] {
        assert!(refused(call(&a, &other, purpose).await) && refused(call(&other, &a, purpose).await));
    }
    call(&a, &joining, Purpose::Ask).await.unwrap();
    assert!(refused(call(&a, &joining, Purpose::Lead).await), "a leader needs a bootstrap id");
    call(&joining, &a, Purpose::Ask).await.unwrap();
    assert_eq!(joining.bootstrap_id(), 0, "only a leader or candidate passes on its bootstrap id");
    a.check(NodeId(9), &MetadataMap::new(), Purpose::Lead).await.unwrap();
}

#[tokio::test]
async fn a_retired_node_is_rejected_and_stops() {
    let a = identity(1, 11, 7);
    let b = identity(2, 21, 7);
    a.note(BTreeMap::new(), BTreeSet::from([NodeId(2)]));
    b.note(BTreeMap::new(), BTreeSet::from([NodeId(2)]));
    assert!(refused(call(&a, &b, Purpose::Lead).await));
    // Omitting the header, as old releases do, does not help a retired node.
    assert!(refused(a.check(NodeId(2), &MetadataMap::new(), Purpose::Ask).await));
    b.leave_if_retired();
    assert!(b.excluded().await.contains("retired") && b.is_retired());
}

#[test]
fn the_bootstrap_id_depends_on_the_cluster_and_its_initial_voters() {
    let initial_voters = |ids: &[u64]| -> BTreeSet<NodeId> { ids.iter().copied().map(NodeId).collect() };
    let one = bootstrap_id_of(ClusterId([1; 16]), &initial_voters(&[1, 2, 3]));
    assert_eq!(one, bootstrap_id_of(ClusterId([1; 16]), &initial_voters(&[3, 2, 1])));
    assert_ne!(one, bootstrap_id_of(ClusterId([1; 16]), &initial_voters(&[1, 2, 4])));
    assert_ne!(one, bootstrap_id_of(ClusterId([2; 16]), &initial_voters(&[1, 2, 3])));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn headers_come_back_and_rubbish_does_not(formation: u64, from: u64, to: u64, rubbish in "[ -~]{0,60}") {
        let sent = IdentityHeader { formation, from, to };
        prop_assert_eq!(IdentityHeader::parse(sent.header().to_str().unwrap()), Some(sent));
        prop_assert!(IdentityHeader::parse(&rubbish).is_none_or(|sent| sent.header() == rubbish.as_str()));
    }
}
