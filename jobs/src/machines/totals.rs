//! Sums up the list of machines.

use super::MachineBackup;
use crate::output::text::count;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

pub struct Totals<'a> {
    machines: usize,
    jobs: usize,
    /// How many rows have each label, the commonest first.
    pub labels: Vec<(&'a str, usize)>,
    /// The number of machines with settings of their own.
    pub differing: usize,
    /// The bytes of each machine, the largest first.
    pub stored: Vec<(&'a str, u64)>,
}

impl<'a> Totals<'a> {
    pub fn of(rows: impl IntoIterator<Item = &'a MachineBackup>) -> Self {
        let rows = Vec::from_iter(rows);
        let mut labels = BTreeMap::new();
        rows.iter().for_each(|row| *labels.entry(row.label()).or_default() += 1);
        let mut labels = Vec::from_iter(labels);
        labels.sort_by_key(|(_, rows)| Reverse(*rows));
        let stored =
            BTreeSet::from_iter(rows.iter().filter_map(|row| Some((&*row.repository, row.stored_bytes?))));
        let mut stored = Vec::from_iter(stored);
        stored.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let machine = |row: &&'a MachineBackup| if row.is_invited { &row.repository } else { &row.machine };
        Totals {
            machines: BTreeSet::from_iter(rows.iter().map(machine)).len(),
            jobs: rows.iter().filter(|row| row.job.is_some()).count(),
            labels,
            differing: BTreeSet::from_iter(rows.iter().filter(|row| !row.differs.is_empty()).map(machine))
                .len(),
            stored,
        }
    }

    /// `3 machines with 4 jobs`.
    pub fn heading(&self) -> String {
        format!("{} with {}", count(self.machines as u64, "machine"), count(self.jobs as u64, "job"))
    }

    pub fn stored_bytes(&self) -> u64 {
        farshore_core::units::total(self.stored.iter().map(|(_, bytes)| *bytes))
    }
}
