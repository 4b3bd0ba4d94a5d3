//! Names that an earlier release offered, kept as hidden aliases so that programs still compile.

use crate::agent::Agent;
use crate::cluster::{Cluster, Violation};
use crate::enumerate::Flow;
use crate::mutants::{Ended, Place, Row};
use crate::net::Label;
use crate::oracle::Oracle;
use crate::plan::{Profile, Work};
use farshore_core::catalogue::PackRecord;
use std::collections::BTreeSet;
use std::time::Duration;

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::invalid_commit as misconduct;
    #[doc(hidden)]
    pub use crate::oracle as truth;
    #[doc(hidden)]
    pub use crate::unauthorised as trespass;
}

pub(crate) mod oracle {
    #[doc(hidden)]
    pub use crate::oracle::Oracle as Truth;
}

pub(crate) mod unauthorised {
    #[doc(hidden)]
    pub use crate::unauthorised::{Targets as Doors, try_unauthorised_calls as trespass};
}

pub(crate) mod invalid_commit {
    #[doc(hidden)]
    pub use crate::invalid_commit::try_invalid_commit as half_a_commit;
}

impl Agent {
    #[doc(hidden)]
    pub async fn enter(cluster: &mut Cluster, nodes: usize, within: Duration) -> Result<Self, Violation> {
        Self::create(cluster, nodes, within).await
    }

    #[doc(hidden)]
    pub async fn succeed(cluster: &mut Cluster) -> Result<Self, Violation> {
        Self::open(cluster).await
    }

    #[doc(hidden)]
    pub async fn succeed_all(cluster: &mut Cluster, count: usize) -> Result<Self, Violation> {
        Self::open_all(cluster, count).await
    }
}

impl Cluster {
    #[doc(hidden)]
    pub fn doubt_time(&mut self) {
        self.note_clock_skew();
    }

    #[doc(hidden)]
    pub fn level(&self, from: Label, to: Label) {
        self.reset_link(from, to);
    }
}

impl Oracle {
    #[doc(hidden)]
    pub fn look(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        self.observe(cluster)
    }

    #[doc(hidden)]
    pub fn take_dark(&mut self) -> BTreeSet<usize> {
        self.take_power_losses()
    }

    #[doc(hidden)]
    pub fn begins_to_lie(&mut self, cluster: &Cluster, at: usize) {
        self.start_dropping_syncs(cluster, at);
    }

    #[doc(hidden)]
    pub fn lies_no_more(&mut self, at: usize) {
        self.stop_dropping_syncs(at);
    }

    #[doc(hidden)]
    pub fn fails(&mut self, at: usize) {
        self.start_failing(at);
    }

    #[doc(hidden)]
    pub fn fails_no_more(&mut self, at: usize) {
        self.stop_failing(at);
    }

    #[doc(hidden)]
    pub fn sure(&mut self, cluster: &Cluster, pack: &PackRecord, admit: impl Fn(usize) -> bool) -> usize {
        self.count_reliable(cluster, pack, admit)
    }

    #[doc(hidden)]
    pub fn good(&mut self, cluster: &Cluster, pack: &PackRecord, admit: impl Fn(usize) -> bool) -> usize {
        self.count_good(cluster, pack, admit)
    }
}

impl Row {
    #[doc(hidden)]
    pub fn sane(place: Place, seeds: u64, last: Ended) -> Self {
        Self::baseline(place, seeds, last)
    }
}

impl Flow {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Profile {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}

impl Work {
    #[doc(hidden)]
    pub fn word(self) -> &'static str {
        self.as_str()
    }
}
