//! Transactions: any number of log entries applied as one atomic batch. A transaction sees its own
//! writes, rolls back refused commands, and writes nothing to the store before `commit`.
//! `Tx::apply` is in `apply/mod.rs`.

use super::Inner;
use super::error::CatalogueError;
use super::migrate::encode;
use super::read::{Payload, Read, Stored};
use super::tables::*;
use crate::kv::record::{self, Row};
use farshore_core::host::kv::{KvOp, Table};
use farshore_core::limits::NODES_MAX;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Changes by table and key; `None` removes.
type Layer = BTreeMap<(Table, Vec<u8>), Option<Payload>>;

/// Uncommitted changes to the catalogue. Dropping it discards them.
pub struct Tx {
    inner: Arc<Inner>,
    generation: Generation,
    change: u64,
    head: Head,
    pub(crate) state: State,
    /// Changes of completed commands.
    done: Layer,
    /// Changes of the current command.
    step: Layer,
}

/// The head and state of a transaction before a command.
pub(super) struct Savepoint {
    head: Head,
    state: State,
}

impl Tx {
    pub(crate) fn new(inner: Arc<Inner>) -> Self {
        let live = inner.live();
        let generation = live.generation;
        let change = live.change;
        let head = live.head;
        let state = live.state.clone();
        drop(live);
        Tx { inner, generation, change, head, state, done: Layer::new(), step: Layer::new() }
    }

    /// Saves the state to return to if the current command is refused.
    pub(super) fn savepoint(&self) -> Savepoint {
        Savepoint { head: self.head, state: self.state.clone() }
    }

    /// Whether the current command has changed a row.
    pub(super) fn step_changed_rows(&self) -> bool {
        !self.step.is_empty()
    }

    /// Discards the changes of the current command.
    pub(super) fn roll_back(&mut self, to: Savepoint) {
        self.step.clear();
        self.head = to.head;
        self.state = to.state;
    }

    /// Keeps the changes of the current command, so that a later rollback does not affect them.
    pub(super) fn finish_step(&mut self) {
        // `append` rebuilds both maps, which pays off only for a large step.
        if self.step.len() * 8 < self.done.len() {
            self.done.extend(std::mem::take(&mut self.step));
        } else {
            self.done.append(&mut self.step);
        }
    }

    pub(super) fn is_outline(&self) -> bool {
        self.inner.is_outline
    }

    /// Fails if this node does not support the feature level.
    pub(crate) fn check_level(&self, cluster: u32) -> Result<(), CatalogueError> {
        self.inner.check_level(cluster)
    }

    /// Counts a log entry that carries no command (blank or membership) as applied.
    pub(crate) fn pass(&mut self, index: u64) -> Result<(), CatalogueError> {
        if index <= self.head.applied {
            return Err(CatalogueError::OutOfOrder { index, applied: self.head.applied });
        }
        self.head.applied = index;
        Ok(())
    }

    /// Stores Raft metadata atomically with this transaction's commands.
    pub fn note(&mut self, key: NoteKey, bytes: Vec<u8>) -> Result<(), CatalogueError> {
        self.put::<Notes>(&key, &bytes)?;
        self.finish_step();
        Ok(())
    }

    /// Clears the recorded incarnations, so that each node is admitted with the next one it
    /// presents.
    pub(crate) fn forget_incarnations(&mut self) -> Result<(), CatalogueError> {
        for (node, _) in self.scan::<Incarnations>(&Span::all(), NODES_MAX)? {
            self.remove::<Incarnations>(&node)?;
        }
        self.finish_step();
        Ok(())
    }

    /// Writes everything as one atomic batch. It is durable after the next flush of the store.
    pub fn commit(mut self) -> Result<(), CatalogueError> {
        let state = self.state.clone();
        self.put::<States>(&StateKey, &state)?;
        let head = self.head;
        self.put::<Heads>(&HeadKey, &head)?;
        self.finish_step();
        let generation = self.generation;
        let batch =
            std::mem::take(&mut self.done).into_iter().map(|change| to_op(generation, change)).collect();
        let mut live = self.inner.live();
        if live.change != self.change {
            return Err(CatalogueError::Conflict);
        }
        self.inner.records.write(batch)?;
        live.change += 1;
        live.head = head;
        live.state = state;
        Ok(())
    }

    /// Sets a row.
    pub(crate) fn put<R: Rows>(&mut self, key: &R::Key, value: &R::Value) -> Result<(), CatalogueError> {
        assert!(R::LEVEL <= self.state.level, "table {} is not used at this feature level", R::TABLE);
        self.change(R::TABLE, key_bytes(key), Some((R::VERSION, encode::<R>(value)?)))
    }

    /// Like [`Self::put`], for a row that the caller has just found to be absent.
    pub(crate) fn put_new<R: Rows>(&mut self, key: &R::Key, value: &R::Value) -> Result<(), CatalogueError> {
        assert!(R::LEVEL <= self.state.level, "table {} is not used at this feature level", R::TABLE);
        self.replace(R::TABLE, key_bytes(key), None, Some((R::VERSION, encode::<R>(value)?)));
        Ok(())
    }

    /// Removes a row, if it is there.
    pub(crate) fn remove<R: Rows>(&mut self, key: &R::Key) -> Result<(), CatalogueError> {
        self.change(R::TABLE, key_bytes(key), None)
    }

    fn change(&mut self, table: Table, key: Vec<u8>, new: Option<Payload>) -> Result<(), CatalogueError> {
        let old = self.raw_get(table, &key)?;
        if old != new {
            self.replace(table, key, old, new);
        }
        Ok(())
    }

    /// Every row change passes through here, which keeps the state hash and row counts correct.
    fn replace(&mut self, table: Table, key: Vec<u8>, old: Option<Payload>, new: Option<Payload>) {
        if is_hashed(table, &key) {
            let hash = |(version, payload): &Payload| StateHash::of_row(table, &key, *version, payload);
            let without = old.as_ref().map_or(self.head.hash, |row| self.head.hash.minus(hash(row)));
            self.head.hash = new.as_ref().map_or(without, |row| without.plus(hash(row)));
        }
        if table != States::TABLE {
            let rows = self.state.rows.entry(table).or_default();
            *rows = (*rows + u64::from(new.is_some())).saturating_sub(u64::from(old.is_some()));
        }
        self.step.insert((table, key), new);
    }

    fn stored(&self) -> Stored<'_, dyn farshore_core::host::Kv> {
        Stored { records: &self.inner.records, generation: self.generation }
    }
}

fn to_op(generation: Generation, ((table, key), row): ((Table, Vec<u8>), Option<Payload>)) -> KvOp {
    let key = stored_key(generation, &key);
    match row {
        Some((version, payload)) => record::put(table, key, version, &payload),
        None => record::delete(table, key),
    }
}

impl Read for Tx {
    fn raw_get(&self, table: Table, key: &[u8]) -> Result<Option<Payload>, CatalogueError> {
        let at = (table, key.to_vec());
        match self.step.get(&at).or_else(|| self.done.get(&at)) {
            Some(row) => Ok(row.clone()),
            None => self.stored().raw_get(table, key),
        }
    }

    fn raw_scan(&self, table: Table, span: &Span, limit: usize) -> Result<Vec<Row>, CatalogueError> {
        let mut changes = BTreeMap::<&[u8], Option<&Payload>>::new();
        for layer in [&self.done, &self.step] {
            let rows = layer.range((table, span.from.clone())..);
            let inside =
                rows.take_while(|((t, key), _)| *t == table && (span.to.is_empty() || *key < span.to));
            changes.extend(inside.map(|((_, key), row)| (key.as_slice(), row.as_ref())));
        }
        // Read extra rows to make up for those that this transaction deleted.
        let removed = changes.values().filter(|row| row.is_none()).count();
        let stored = self.stored().raw_scan(table, span, limit + removed)?;
        let mut rows =
            stored.into_iter().map(|row| (row.key, (row.version, row.payload))).collect::<BTreeMap<_, _>>();
        for (key, row) in changes {
            match row {
                Some(row) => rows.insert(key.to_vec(), row.clone()),
                None => rows.remove(key),
            };
        }
        let row = |(key, (version, payload))| Row { key, version, payload };
        Ok(rows.into_iter().take(limit).map(row).collect())
    }
}
