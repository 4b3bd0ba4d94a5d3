//! Changes the list of members. Only operators interpret its entries.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::Stop;
use farshore_core::catalogue::{Refusal, Reply};
use farshore_core::id::sum_parts;
use farshore_core::limits::{MEMBER_KEY_BYTES_MAX, MEMBER_LIST_BYTES_MAX};
use std::collections::BTreeMap;

/// What an entry adds to a reply, besides its key and value.
const FRAMING_BYTES: usize = 16;

pub(super) fn change(
    tx: &mut Tx,
    versions: Option<(u64, u64)>,
    entries: &BTreeMap<String, String>,
) -> Result<Reply, Stop> {
    let mut head = tx.get::<MemberHeads>(&IntentKey)?.unwrap_or_default();
    if let Some((expected, new)) = versions {
        let parts = entries.iter().flat_map(|(key, value)| [key.as_bytes(), value.as_bytes()]);
        let change = sum_parts(&Vec::from_iter(parts));
        if new <= expected {
            return Err(Refusal::Malformed("the version of the list of members must rise".into()).into());
        } else if (head.version, head.last_change) == (new, change) {
            return Ok(Reply::Done);
        } else if head.version != expected {
            return Ok(Reply::Outdated);
        }
        head = MemberHead { version: new, last_change: change, ..head };
    }
    for (key, value) in entries {
        if key.is_empty() || key.len() > MEMBER_KEY_BYTES_MAX {
            return Err(Refusal::Malformed("a key in the list of members is empty or too long".into()).into());
        }
        let size = |value: &String| (key.len() + value.len() + FRAMING_BYTES) as u64;
        let row = NameKey(key.clone());
        if let Some(old) = tx.get::<Members>(&row)? {
            head.bytes -= size(&old);
            tx.remove::<Members>(&row)?;
        }
        if !value.is_empty() {
            head.bytes += size(value);
            tx.put::<Members>(&row, value)?;
        }
    }
    if head.bytes > MEMBER_LIST_BYTES_MAX as u64 {
        return Err(Refusal::Malformed("the list of members is full; offboard clients first".into()).into());
    }
    tx.put::<MemberHeads>(&IntentKey, &head)?;
    Ok(Reply::Done)
}
