//! The simulated `Kv`: an ordered store that outlives its process and loses unflushed writes in a
//! crash.
//!
//! A prefix of the unflushed batches survives, as with a sequential journal. After a failed flush,
//! a store rejects writes until it is reopened, like the real engines.

#[cfg(test)]
mod tests;

use crate::calls::Call;
use crate::disk::SimDisk;
use crate::entropy::Rng;
use crate::event;
use crate::medium::{Medium, Ops};
use crate::world::World;
use async_trait::async_trait;
use farshore_core::host::kv::{Changes, KvPair, coalesce};
use farshore_core::host::{Kv, KvError, KvFactory, KvOp, KvRead, KvRole, Table};
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

/// Rows by table. Tables are copy-on-write, so frozen views are cheap.
type Tables = BTreeMap<Table, Arc<BTreeMap<Vec<u8>, Vec<u8>>>>;

/// The durable rows of a process's stores at one moment.
pub(crate) struct KvImage(Vec<(KvRole, Tables)>);

/// The latency range of a flush.
const FLUSH_US: (u64, u64) = (200, 5_000);

/// All stores of one process.
pub struct SimStores {
    world: World,
    label: u64,
    medium: Medium,
    stores: Mutex<BTreeMap<KvRole, Slot>>,
    /// The number of damaged replicas set aside.
    put_away: AtomicU64,
}

/// A store and its open handle, if any.
struct Slot {
    store: SimKv,
    open: Weak<SimKv>,
}

impl SimStores {
    /// Creates empty stores on their own device.
    pub fn new(world: World, label: u64) -> Self {
        Self::on(&Medium::new(world, label))
    }
    /// Creates empty stores that share the capacity, latency and errors of `disk`.
    pub fn beside(disk: &SimDisk) -> Self {
        Self::on(disk.medium())
    }
    fn on(medium: &Medium) -> Self {
        let (world, label) = medium.world_and_label();
        SimStores {
            world,
            label,
            medium: medium.clone(),
            stores: Mutex::default(),
            put_away: AtomicU64::new(0),
        }
    }
    fn lock(&self) -> MutexGuard<'_, BTreeMap<KvRole, Slot>> {
        self.stores.lock().expect("lock poisoned")
    }
    fn slot<'a>(&self, stores: &'a mut BTreeMap<KvRole, Slot>, role: KvRole) -> &'a mut Slot {
        stores.entry(role).or_insert_with(|| {
            let rng = Rng::new(self.world.seed() ^ self.label << 8, 0x4b56 + role as u64);
            Slot { store: SimKv::new(self.medium.clone(), role, rng), open: Weak::new() }
        })
    }
    /// Closes the stores after their process has died.
    pub fn release(&self) {
        for slot in self.lock().values_mut() {
            slot.open = Weak::new();
            slot.store.reopen();
        }
    }
    /// Simulates a power loss: flushed batches and a prefix of the rest survive.
    pub fn crash(&self) {
        for (role, slot) in self.lock().iter() {
            let (kept, lost) = slot.store.crash();
            event!(self.world, self.label, "kv {role:?} keeps {kept} unflushed batches, loses {lost}");
        }
    }
    /// Erases all stores, as when the disk is replaced.
    pub fn wipe(&self) {
        let mut stores = self.lock();
        stores.values().for_each(|slot| slot.store.empty());
        stores.clear();
    }
    pub(crate) fn image(&self) -> KvImage {
        KvImage(self.lock().iter().map(|(role, slot)| (*role, slot.store.lock().durable.clone())).collect())
    }
    /// Replaces all stores with those of the image.
    pub(crate) fn restore(&self, image: &KvImage) {
        self.wipe();
        for (role, tables) in &image.0 {
            let store = self.slot(&mut self.lock(), *role).store.clone();
            let mut state = store.lock();
            (state.visible, state.durable) = (tables.clone(), tables.clone());
            store.recount_size(&mut state);
        }
    }
    /// Sets whether flushes succeed without making anything durable.
    pub fn set_lying(&self, drops_flushes: bool) {
        let mut stores = self.lock();
        for role in [KvRole::Catalogue, KvRole::Index] {
            self.slot(&mut stores, role).store.lock().drops_flushes = drops_flushes;
        }
        drop(stores);
        event!(self.world, self.label, "kv flushes lie: {drops_flushes}");
    }
    /// Fails the n-th flush of this store from now with EIO; 1 is the next flush.
    pub fn fail_flush(&self, role: KvRole, n: u64) {
        self.slot(&mut self.lock(), role).store.lock().failing.push(n.saturating_sub(1));
        event!(self.world, self.label, "kv fails the {n}th flush of {role:?} from now");
    }
    /// Flips a bit in a random durable row. Returns the row's table, or `None` if there is no row.
    pub fn rot(&self, role: KvRole) -> Option<Table> {
        let table = self.lock().get(&role)?.store.rot()?;
        event!(self.world, self.label, "kv {role:?}: a row of table {table} rots");
        Some(table)
    }
    /// The number of damaged replicas set aside on this machine.
    pub fn given_up(&self) -> u64 {
        self.put_away.load(Ordering::Relaxed)
    }
    /// Every row of a store, for checks: table, key and value.
    pub fn scan_all(&self, role: KvRole) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        self.lock().get(&role).map_or_else(Vec::new, |slot| slot.store.scan_all())
    }
}

#[async_trait]
impl KvFactory for SimStores {
    async fn open(&self, role: KvRole) -> Result<Arc<dyn Kv>, KvError> {
        let ticket = self.world.enter(self.label, Call::KvOpen).await;
        let opened = {
            let mut stores = self.lock();
            let slot = self.slot(&mut stores, role);
            if slot.open.strong_count() > 0 {
                Err(KvError::InUse)
            } else {
                slot.store.reopen();
                let opened = Arc::new(slot.store.clone());
                slot.open = Arc::downgrade(&opened);
                Ok(opened as Arc<dyn Kv>)
            }
        };
        self.world.leave(self.label, ticket).await;
        opened
    }
    async fn discard(&self, role: KvRole) -> Result<(), KvError> {
        if role != KvRole::Index {
            return Err(KvError::Unsupported("be discarded: only the index can be rebuilt"));
        }
        self.remove(role).await
    }
    async fn put_away(&self) -> Result<(), KvError> {
        self.remove(KvRole::Catalogue).await?;
        self.put_away.fetch_add(1, Ordering::Relaxed);
        event!(self.world, self.label, "a damaged replica is put away");
        Ok(())
    }
}

impl SimStores {
    async fn remove(&self, role: KvRole) -> Result<(), KvError> {
        let ticket = self.world.enter(self.label, Call::KvDiscard).await;
        {
            let mut stores = self.lock();
            if stores.get(&role).is_some_and(|slot| slot.open.strong_count() > 0) {
                return Err(KvError::InUse);
            }
            if let Some(slot) = stores.remove(&role) {
                slot.store.empty();
            }
        }
        self.world.leave(self.label, ticket).await;
        Ok(())
    }
}

/// One store. Clones share its state.
#[derive(Clone)]
pub struct SimKv {
    world: World,
    label: u64,
    medium: Medium,
    role: KvRole,
    state: Arc<Mutex<State>>,
}

struct State {
    visible: Tables,
    durable: Tables,
    /// Batches that are written but not yet durable, oldest first.
    pending: Vec<Changes>,
    /// How many batches became durable or were lost before `pending[0]`.
    base: u64,
    /// The space that this store uses on the device.
    bytes: u64,
    drops_flushes: bool,
    /// For each scheduled failure, the number of flushes that still succeed before it.
    failing: Vec<u64>,
    /// Whether a write or flush has failed since the store was opened.
    poisoned: bool,
    rng: Rng,
}

impl SimKv {
    fn new(medium: Medium, role: KvRole, rng: Rng) -> Self {
        let (world, label) = medium.world_and_label();
        let state = State {
            visible: Tables::new(),
            durable: Tables::new(),
            pending: Vec::new(),
            base: 0,
            bytes: 0,
            drops_flushes: false,
            failing: Vec::new(),
            poisoned: false,
            rng,
        };
        SimKv { world, label, medium, role, state: Arc::new(Mutex::new(state)) }
    }
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("lock poisoned")
    }
    /// Simulates a power loss. Returns the numbers of unflushed batches kept and lost.
    fn crash(&self) -> (u64, u64) {
        let mut state = self.lock();
        let pending = std::mem::take(&mut state.pending);
        let kept = state.rng.below(pending.len() as u64 + 1);
        for batch in pending.iter().take(kept as usize) {
            apply(&mut state.durable, batch);
        }
        state.base += pending.len() as u64;
        state.visible = state.durable.clone();
        state.poisoned = false;
        self.recount_size(&mut state);
        (kept, pending.len() as u64 - kept)
    }
    /// Reopens the store. After a failed flush, the journal ends anywhere past the durable batches.
    fn reopen(&self) {
        if self.lock().poisoned {
            let (kept, lost) = self.crash();
            event!(
                self.world,
                self.label,
                "kv {:?} opens again: {kept} batches kept, {lost} lost",
                self.role
            );
        }
    }
    /// Deletes all rows and frees their space.
    fn empty(&self) {
        let mut state = self.lock();
        (state.visible, state.durable) = (Tables::new(), Tables::new());
        state.pending.clear();
        self.recount_size(&mut state);
    }
    fn rot(&self) -> Option<Table> {
        let mut state = self.lock();
        // Skip rows with an unflushed delete: their corruption would go unseen.
        let is_there = |table: &Table, key: &Vec<u8>| {
            state.visible.get(table).is_some_and(|rows| rows.contains_key(key))
        };
        let rows: Vec<(Table, Vec<u8>)> = state
            .durable
            .iter()
            .flat_map(|(table, rows)| rows.keys().map(|key| (*table, key.clone())))
            .filter(|(table, key)| is_there(table, key))
            .collect();
        let (table, key) = rows.get(state.rng.below(rows.len().max(1) as u64) as usize)?.clone();
        let bit = state.rng.below(u64::MAX);
        let State { visible, durable, .. } = &mut *state;
        for tables in [visible, durable] {
            let rows = Arc::make_mut(tables.get_mut(&table)?);
            if let Some(value) = rows.get_mut(&key).filter(|value| !value.is_empty()) {
                let at = (bit / 8) as usize % value.len();
                value[at] ^= 1 << (bit % 8);
            }
        }
        Some(table)
    }
    fn scan_all(&self) -> Vec<(Table, Vec<u8>, Vec<u8>)> {
        let state = self.lock();
        let mut all = Vec::new();
        for (table, rows) in &state.visible {
            all.extend(rows.iter().map(|(key, value)| (*table, key.clone(), value.clone())));
        }
        all
    }
    /// Recomputes the space that the store uses on the device.
    fn recount_size(&self, state: &mut State) {
        let rows = state.durable.values().flat_map(|rows| rows.iter());
        let journal = state.pending.iter().map(batch_bytes).sum::<u64>();
        let bytes = rows.map(|(key, value)| (key.len() + value.len()) as u64).sum::<u64>() + journal;
        self.resize(state, bytes);
    }
    /// Sets the space that the store uses. Returns whether it fits on the device.
    fn resize(&self, state: &mut State, bytes: u64) -> bool {
        let more = bytes as i64 - state.bytes as i64;
        state.bytes = bytes;
        self.medium.grow_rows(more)
    }
    /// Returns the injected error for a flush that ends now, if any.
    fn inject_error(&self, state: &mut State) -> Result<(), String> {
        let mut injected = false;
        state.failing.retain_mut(|good| {
            injected |= *good == 0;
            *good = good.saturating_sub(1);
            !injected
        });
        self.medium.inject_error(Ops::Sync).map_err(|e| e.to_string())?;
        if injected {
            return Err("Input/output error".into());
        }
        Ok(())
    }
}

fn batch_bytes(batch: &Changes) -> u64 {
    batch.iter().map(|((_, key), value)| (key.len() + value.as_ref().map_or(0, Vec::len)) as u64).sum()
}

/// The error of a store that has failed and was not reopened.
fn poisoned() -> KvError {
    KvError::Io("the store has failed before and must be opened again".into())
}

impl SimKv {
    fn end_flush(&self, upto: u64) -> Result<(), KvError> {
        let mut state = self.lock();
        if state.poisoned {
            return Err(poisoned());
        }
        if let Err(why) = self.inject_error(&mut state) {
            state.poisoned = true;
            event!(self.world, self.label, "kv {:?} fails a flush: {why}", self.role);
            return Err(KvError::Io(why));
        }
        if state.drops_flushes {
            event!(self.world, self.label, "kv lies: {:?} is not flushed", self.role);
            return Ok(());
        }
        let done = upto.saturating_sub(state.base).min(state.pending.len() as u64);
        let mut bytes = state.bytes;
        for batch in state.pending.drain(..done as usize).collect::<Vec<_>>() {
            let more = apply(&mut state.durable, &batch);
            bytes = (bytes - batch_bytes(&batch)).saturating_add_signed(more);
        }
        state.base += done;
        self.resize(&mut state, bytes);
        drop(state);
        event!(self.world, self.label, "kv flush {done}");
        Ok(())
    }
}

/// Applies a batch. Returns the change in size, in bytes.
fn apply(tables: &mut Tables, changes: &Changes) -> i64 {
    let mut more = 0;
    for ((table, key), value) in changes {
        let rows = Arc::make_mut(tables.entry(*table).or_default());
        let old = match value {
            Some(value) => {
                more += (key.len() + value.len()) as i64;
                rows.insert(key.clone(), value.clone())
            }
            None => rows.remove(key),
        };
        more -= old.map_or(0, |old| (key.len() + old.len()) as i64);
    }
    more
}

fn scan(
    tables: &Tables,
    table: Table,
    from: &[u8],
    to: &[u8],
    limit: usize,
    bytes_max: usize,
) -> Vec<KvPair> {
    if from >= to {
        return Vec::new();
    }
    let Some(rows) = tables.get(&table) else { return Vec::new() };
    let mut found = Vec::new();
    let mut bytes = 0;
    for (key, value) in rows.range::<[u8], _>((Included(from), Excluded(to))) {
        if found.len() == limit || bytes >= bytes_max {
            break;
        }
        bytes += key.len() + value.len();
        found.push((key.clone(), value.clone()));
    }
    found
}

fn last(tables: &Tables, table: Table, from: &[u8], to: &[u8]) -> Option<KvPair> {
    if from >= to {
        return None;
    }
    let rows = tables.get(&table)?;
    rows.range(from.to_vec()..to.to_vec()).next_back().map(|(k, v)| (k.clone(), v.clone()))
}

impl KvRead for SimKv {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.lock().visible.get(&table).and_then(|rows| rows.get(key).cloned()))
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
        Ok(scan(&self.lock().visible, table, from, to, limit, bytes_max))
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        Ok(last(&self.lock().visible, table, from, to))
    }
}

#[async_trait]
impl Kv for SimKv {
    fn write(&self, batch: Vec<KvOp>) -> Result<(), KvError> {
        let changes = coalesce(batch)?;
        // A stopped process never runs again, so the error's content does not matter.
        let stopped = || KvError::Io("the machine has stopped".into());
        let ticket = self.world.try_enter(self.label, Call::KvWrite).ok_or_else(stopped)?;
        let mut state = self.lock();
        if state.poisoned {
            return Err(poisoned());
        }
        let bytes = state.bytes + batch_bytes(&changes);
        if !self.resize(&mut state, bytes) {
            state.poisoned = true;
            event!(self.world, self.label, "kv {:?} has no room", self.role);
            return Err(KvError::Io("No space left on device".into()));
        }
        for ((_, key), value) in &changes {
            let place = || format!("what p{} stores in its {:?}", self.label, self.role);
            self.world.taint().watch(key, place);
            self.world.taint().watch(value.as_deref().unwrap_or_default(), place);
        }
        apply(&mut state.visible, &changes);
        state.pending.push(changes);
        drop(state);
        if self.world.try_leave(self.label, ticket) { Ok(()) } else { Err(stopped()) }
    }
    async fn flush(&self) -> Result<(), KvError> {
        let ticket = self.world.enter(self.label, Call::KvFlush).await;
        // A flush covers the batches written before its start, not before its end.
        let upto = {
            let state = self.lock();
            state.base + state.pending.len() as u64
        };
        tokio::time::sleep(self.medium.time(FLUSH_US)).await;
        let flushed = self.end_flush(upto);
        self.world.leave(self.label, ticket).await;
        flushed
    }
    fn freeze(&self) -> Result<Arc<dyn KvRead>, KvError> {
        // This matches the real engines of the two roles.
        match self.role {
            KvRole::Catalogue => Ok(Arc::new(Frozen(self.lock().visible.clone()))),
            KvRole::Index => Err(KvError::Unsupported("be frozen")),
        }
    }
}

struct Frozen(Tables);

impl KvRead for Frozen {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.0.get(&table).and_then(|rows| rows.get(key).cloned()))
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
        Ok(scan(&self.0, table, from, to, limit, bytes_max))
    }
    fn last(&self, table: Table, from: &[u8], to: &[u8]) -> Result<Option<KvPair>, KvError> {
        Ok(last(&self.0, table, from, to))
    }
}
