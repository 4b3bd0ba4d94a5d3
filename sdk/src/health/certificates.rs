//! Finds the certificates that expire soon, by what the nodes report.

use super::codes::Code;
use super::finding::Finding;
use farshore_client::api::{ClusterStatus, StatusDetails};
use farshore_core::limits::CERTIFICATE_WARNING_DAYS;
use farshore_core::units::{DAY_MS, rfc3339};
use std::collections::BTreeMap;

const RENEW: &str = "renew all certificates where the CA key is: farshore cluster renew";

/// A certificate that ends with its CA's is renewed with it, and gets no warning of its own.
pub(crate) fn check(status: &ClusterStatus, details: &StatusDetails, now_ms: u64) -> Vec<Finding> {
    let facts = || details.facts.values();
    let authority_ms = facts().filter_map(|facts| facts.authority_ends_ms).min();
    let nodes = status.nodes.iter().filter_map(|known| {
        Some((format!("node {}", known.node.name), details.facts.get(&known.node.id)?.certificate_ends_ms?))
    });
    let clients = facts().flat_map(|facts| &facts.expiring_clients);
    let mut ends =
        BTreeMap::from_iter(nodes.chain(clients.map(|(name, ms)| (format!("client {name}"), *ms))));
    ends.retain(|_, ms| *ms < now_ms || authority_ms.is_none_or(|of_ca| ms.saturating_add(DAY_MS) < of_ca));
    ends.extend(authority_ms.map(|ms| ("the cluster's CA".into(), ms)));
    let finding = |(holder, ends_ms): (String, u64)| {
        let (code, verb) = match ends_ms.checked_sub(now_ms) {
            Some(left_ms) if left_ms >= CERTIFICATE_WARNING_DAYS * DAY_MS => return None,
            Some(_) => (Code::CertificateExpiring, "expires"),
            None => (Code::CertificateExpired, "expired"),
        };
        let text = format!("the certificate of {holder} {verb} on {}", rfc3339(ends_ms).split('T').next()?);
        Some(Finding { instance: holder, ..Finding::new(code, text, RENEW).because(code.name()) })
    };
    ends.into_iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::report::sample;
    use farshore_client::api::NodeFacts;

    #[test]
    fn certificates_are_reported_months_ahead() {
        let status = sample();
        let mut details = StatusDetails::default();
        let facts = NodeFacts {
            certificate_ends_ms: Some(200 * DAY_MS),
            authority_ends_ms: Some(400 * DAY_MS),
            expiring_clients: [("web".into(), 250 * DAY_MS), ("db".into(), 400 * DAY_MS)].into(),
            ..Default::default()
        };
        details.facts.insert(status.nodes[0].node.id, facts);
        let on =
            |day| Vec::from_iter(check(&status, &details, day * DAY_MS).into_iter().map(|found| found.text));
        assert!(on(79).is_empty());
        assert_eq!(on(81), ["the certificate of node n1 expires on 1970-07-20"]);
        let texts = [
            "the certificate of client web expired on 1970-09-08",
            "the certificate of node n1 expired on 1970-07-20",
            "the certificate of the cluster's CA expires on 1971-02-05",
        ];
        assert_eq!(on(300), texts);
    }
}
