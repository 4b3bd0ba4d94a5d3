//! The Raft messages whose layout on the wire is not that of openraft's own types
//! (docs/reference/format/raft.md).

use super::encoding::{MESSAGE_VERSION, PayloadError, open_message, seal_message};
use super::types::{LogId, SnapshotMeta, Types, Vote};
use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

/// The answer to an append.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Appended {
    /// The replica has every entry.
    Success,
    /// The replica has the entries up to this one.
    PartialSuccess(Option<LogId>),
    /// The replica lacks the entry before them.
    Conflict,
    /// The sender was deposed.
    HigherVote(Vote),
}

impl Appended {
    pub(crate) fn of(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Appended::Success,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }

    /// What this says about `append`, or `None` if it cannot be the answer.
    pub(super) fn result_of(self, append: &AppendEntriesRequest<Types>) -> Option<AppendResult<Types>> {
        Some(match self {
            Appended::Success => Ok(append.last_log_id()),
            Appended::PartialSuccess(last) => Ok(last),
            Appended::Conflict => Err(AppendError::Conflict { log_id: append.prev_log_id?, hint: None }),
            Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// Encodes a request for a vote. It has a third field only if a leader has handed over to the candidate.
pub fn seal_vote_request(request: &VoteRequest<Types>) -> Bytes {
    match request.leadership_transfer_from {
        Some(_) => seal_message(MESSAGE_VERSION, request),
        None => seal_message(MESSAGE_VERSION, &(request.vote, request.last_log_id)),
    }
}

/// Decodes the output of [`seal_vote_request`].
pub fn open_vote_request(bytes: &[u8]) -> Result<VoteRequest<Types>, PayloadError> {
    match open_message(MESSAGE_VERSION, bytes) {
        Ok((vote, last_log_id)) => Ok(VoteRequest::new(vote, last_log_id)),
        Err(_) => open_message(MESSAGE_VERSION, bytes),
    }
}

/// Encodes the first part of a snapshot. It decodes as the two arguments, without the name that
/// receivers of feature level 15 compare.
pub(super) fn seal_snapshot_header(vote: Vote, meta: &SnapshotMeta) -> Bytes {
    let name = |id: LogId| format!("T{}-N{}-{}", id.leader_id.term, id.leader_id.node_id, id.index);
    let name = meta.last_log_id.map_or_else(|| "empty".into(), name);
    seal_message(MESSAGE_VERSION, &(vote, meta.last_log_id, &meta.last_membership, name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    #[test]
    fn a_request_for_a_vote_has_a_third_field_only_in_a_transfer() {
        let plain = VoteRequest::new(Vote::new(3, 7), Some(LogId::new(LeaderId { term: 2, node_id: 5 }, 9)));
        assert_eq!(*seal_vote_request(&plain), [1, 3, 7, 0, 1, 2, 5, 9]);
        let transfer = VoteRequest { leadership_transfer_from: Some(Vote::new_committed(2, 5)), ..plain };
        for request in [plain, transfer] {
            assert_eq!(open_vote_request(&seal_vote_request(&request)), Ok(request));
        }
    }

    #[test]
    fn a_snapshot_is_named_after_its_last_entry() {
        let last_log_id = Some(LogId::new(LeaderId { term: 2, node_id: 5 }, 9));
        let sent = (Vote::new_committed(2, 5), SnapshotMeta { last_log_id, ..SnapshotMeta::default() });
        let header = seal_snapshot_header(sent.0, &sent.1);
        assert!(header.ends_with(b"\x07T2-N5-9"));
        assert_eq!(open_message(MESSAGE_VERSION, &header), Ok(sent));
    }
}
