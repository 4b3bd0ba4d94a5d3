//! Reads the audit log and verifies its hash chain on the client, because the node that serves it
//! could have altered it.

use super::rpc::rpc;
use super::topology::Operator;
use crate::error::{Error, Result};
use farshore_core::catalogue::{AuditCheck, AuditFault, AuditHead, AuditRecord};
use farshore_core::id::AuditHash;
use farshore_proto::channel::admin;
use farshore_proto::wire;

/// A page of stored audit records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AuditPage {
    /// Sequence number and stored bytes of each record.
    pub rows: Vec<(u64, Vec<u8>)>,
    /// The end of the chain, according to the answering node.
    pub head: AuditHead,
    /// Catalogue time, Unix milliseconds.
    pub catalogue_ms: u64,
}

impl Operator {
    /// Reads one page of records starting at number `from`. A nonzero `limit` caps the count.
    pub async fn audit(&self, from: u64, limit: u32) -> Result<AuditPage> {
        let reply = rpc!(self, Short, admin.list_audit, wire::ListAuditRequest { from, limit });
        let reply = reply.await?;
        let hash = AuditHash::from_slice(&reply.head_hash).map_err(|e| Error::Protocol(e.to_string()))?;
        Ok(AuditPage {
            rows: reply.rows.into_iter().map(|row| (row.seq, row.record.into())).collect(),
            head: AuditHead { seq: reply.head_seq, hash },
            catalogue_ms: reply.catalogue_ms,
        })
    }

    /// Verifies the whole chain and passes each valid record to `each`, skipping event types of
    /// later releases. The chain must pass through `noted`, a head saved earlier. The inner error
    /// names the first broken record.
    pub async fn check_audit(
        &self,
        noted: Option<AuditHead>,
        mut each: impl FnMut(AuditRecord),
    ) -> Result<std::result::Result<AuditHead, AuditFault>> {
        let mut check = AuditCheck::through(noted);
        loop {
            let page = self.audit(check.head().seq + 1, 0).await?;
            for (seq, stored) in &page.rows {
                match check.take(*seq, stored) {
                    Ok(record) => record.into_iter().for_each(&mut each),
                    Err(fault) => return Ok(Err(fault)),
                }
            }
            // The log can grow while we read, so compare with the head of the latest page.
            if page.rows.is_empty() || check.head().seq >= page.head.seq {
                return Ok(check.end(page.head));
            }
        }
    }
}
