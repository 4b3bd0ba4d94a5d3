//! A frozen view that retains only the memtables and files that it reads. It is slower than a
//! snapshot to open, and its lookups use no Bloom filters.

use super::{Frozen, engine, guarded, take_rows};
use farshore_core::host::kv::{KvError, KvPair, KvRead, Table};
use farshore_core::limits::KV_KEY_BYTES_MAX;
use fjall::{AbstractTree, Database, Keyspace, Snapshot};
use std::collections::BTreeMap;

type Rows = Box<dyn DoubleEndedIterator<Item = Result<KvPair, KvError>>>;

/// Reads a range of one version of a table. The engine does not export the version's type.
type Reader = Box<dyn Fn(&[u8], &[u8]) -> Rows + Send + Sync>;

pub(super) struct Pinned {
    tables: BTreeMap<Table, Reader>,
    _db: Database,
}

impl Pinned {
    /// Pins what a snapshot sees. The snapshot can be closed afterwards.
    pub(crate) fn of(Frozen { snapshot, tables, db }: &Frozen) -> Self {
        let tables = tables.iter().map(|(table, keyspace)| (*table, pin(keyspace, snapshot))).collect();
        Pinned { tables, _db: db.clone() }
    }

    fn range(&self, table: Table, from: &[u8], to: &[u8]) -> Rows {
        match self.tables.get(&table) {
            Some(read) if from < to => read(from, to),
            _ => Box::new(std::iter::empty()),
        }
    }
}

fn pin(keyspace: &Keyspace, snapshot: &Snapshot) -> Reader {
    let seqno = snapshot.seqno();
    let version = keyspace.tree.get_version_history_lock().get_version_for_snapshot(seqno);
    Box::new(move |from, to| {
        let range = from.to_vec()..to.to_vec();
        Box::new(lsm_tree::Tree::create_internal_range(version.clone(), &range, seqno, None).map(|row| {
            let row = row.map_err(|error| engine(error.into()))?;
            Ok((row.key.user_key.to_vec(), row.value.to_vec()))
        }))
    })
}

impl KvRead for Pinned {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        if key.len() > KV_KEY_BYTES_MAX {
            return Ok(None);
        }
        Ok(self.scan(table, key, &[key, &[0]].concat(), 1)?.pop().map(|(_, value)| value))
    }
    fn scan(&self, table: Table, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<KvPair>, KvError> {
        self.scan_some(table, from, to, limit, usize::MAX)
    }
    fn scan_some(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
        bytes_max: usize,
    ) -> Result<Vec<KvPair>, KvError> {
        guarded(|| take_rows(self.range(table, from, to), limit, bytes_max))
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        guarded(|| self.range(table, from, to).next_back().transpose())
    }
}
