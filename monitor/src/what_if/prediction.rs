//! The cluster's answer to `what-if`, and the estimates that follow from it.

use farshore_proto::wire::{PackFate, RebuildFate, WhatIfReply};

/// Less repair traffic than this is too small a sample for a rate.
const MEASURED_BYTES_MIN: u64 = 16 << 20;

pub struct Prediction {
    /// The outage, in words.
    pub outage: String,
    pub reply: WhatIfReply,
    pub packs: PackFate,
    pub rebuild: RebuildFate,
    /// The assumed link speed, in bytes per second.
    link_rate: u64,
}

/// A duration, with the rate that it is based on.
pub struct Estimate {
    pub seconds: u64,
    pub bytes_per_second: u64,
    pub is_measured: bool,
}

impl Prediction {
    pub fn new(outage: String, reply: WhatIfReply, link_rate: u64) -> Self {
        let packs = reply.packs.clone().unwrap_or_default();
        let rebuild = reply.rebuild.clone().unwrap_or_default();
        Prediction { outage, reply, packs, rebuild, link_rate }
    }

    pub fn has_quorum(&self) -> bool {
        self.reply.voters_left >= self.reply.voters_needed
    }

    pub fn readable_bytes(&self) -> u64 {
        self.packs.bytes.saturating_sub(self.packs.unreadable_bytes)
    }

    /// Bytes of rebuilt shards that exceed the free space of their target nodes.
    pub fn missing_space(&self) -> u64 {
        self.rebuild.nodes.iter().map(|node| node.added.saturating_sub(node.room)).sum()
    }

    /// Uses the cluster's recent repair rate if there is one, and otherwise the assumed link speed.
    pub fn rebuild_time(&self) -> Estimate {
        let rebuild = &self.rebuild;
        if rebuild.busy_bytes < MEASURED_BYTES_MIN || rebuild.busy_ms == 0 {
            return self.over_one_link(rebuild.moved_bytes);
        }
        let bytes_per_second = (rebuild.busy_bytes.saturating_mul(1_000) / rebuild.busy_ms).max(1);
        Estimate { seconds: rebuild.bytes.div_ceil(bytes_per_second), bytes_per_second, is_measured: true }
    }

    /// The time to download all readable data once.
    pub fn restore_time(&self) -> Estimate {
        self.over_one_link(self.readable_bytes())
    }

    fn over_one_link(&self, bytes: u64) -> Estimate {
        Estimate {
            seconds: bytes.div_ceil(self.link_rate),
            bytes_per_second: self.link_rate,
            is_measured: false,
        }
    }
}
