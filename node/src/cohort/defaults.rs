//! The timing that `farshore up` gives its nodes.

/// The `[timing]` table for the nodes of a machine that reaches its buckets over the internet.
pub const REMOTE_TIMING: &str = r#"[timing]
# A backup succeeds only once the stores alone can restore it.
wait_for_export = true
export_every = "5m"
# Repair downloads from the other stores, so wait out a provider's outage.
grace = "7d"
# Scrub downloads each shard after half of this period: once a year.
scrub_period = "730d"
# Compaction downloads what is live in a pack.
compact_below = 30
store_poll = "15m"
"#;

/// The tables of a node's configuration. The leader's timing applies to all stores, so only scrubbing
/// and polling differ, by what the node's own store charges for them.
pub fn default_settings(is_remote: bool, bills_reads: bool) -> toml::Table {
    let mut tables: toml::Table = REMOTE_TIMING.parse().expect("it is valid TOML");
    if let Some(toml::Value::Table(timing)) = tables.get_mut("timing") {
        if !bills_reads {
            timing.remove("scrub_period");
        }
        if !is_remote {
            timing.remove("store_poll");
        }
    }
    tables
}
