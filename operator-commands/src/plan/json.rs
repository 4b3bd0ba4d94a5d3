//! The JSON form of a plan.

use super::figures;
use super::profile::Profile;
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `farshore plan --json`: one line. All figures are model estimates.
#[derive(Serialize, JsonSchema)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub(crate) enum Output {
    Plan {
        /// The loss to survive, such as `1 region + 1 node`.
        asked: String,
        /// Why one profile is recommended, for people.
        why: String,
        /// The compared coding schemes.
        profiles: Vec<Candidate>,
        /// The detailed figures of the recommended scheme.
        figures: Vec<Figure>,
        /// The traffic of each kind of backup schedule.
        schedules: Vec<Schedule>,
        /// The monthly bill of the recommended scheme in buckets, by where the nodes run.
        monthly: Vec<Monthly>,
    },
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Candidate {
    /// Whether this is the cheapest scheme that meets the requested goal.
    recommended: bool,
    /// The goal that the scheme was chosen for.
    survives: String,
    /// Data and parity shards, such as `4+2`, or copies, such as `×2`.
    code: String,
    /// Bytes stored per byte of data.
    overhead: f64,
    /// At index f: how many nodes may be lost in addition to any f regions.
    nodes_after_regions: Vec<usize>,
    /// Annual loss probability of a pack.
    loss_per_year: f64,
    /// The same probability if only single nodes fail.
    loss_per_year_nodes_only: f64,
    /// Fraction of the time in which a pack is unreadable.
    unavailable: f64,
    /// Annual cost, in the currency of the prices.
    cost_per_year: f64,
    /// Seconds to restore everything.
    restore_seconds: f64,
    /// Seconds to restore everything with one region down.
    restore_seconds_region_lost: f64,
}

impl Candidate {
    pub(crate) fn new(p: &Profile, recommended: bool) -> Self {
        Candidate {
            recommended,
            survives: p.name.clone(),
            code: p.code.clone(),
            overhead: p.grid.overhead(),
            nodes_after_regions: p.guarantees.clone(),
            loss_per_year: p.with_regions,
            loss_per_year_nodes_only: p.alone,
            unavailable: p.unavailable,
            cost_per_year: p.cost.total(),
            restore_seconds: p.restore_s.0,
            restore_seconds_region_lost: p.restore_s.1,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Figure {
    /// The model: D1 storage overhead, D2 tolerated losses, D3 binomial model, D8 Markov model, D9
    /// region-loss bound, D14 outage model, R1 repair traffic, T1 restore time, T2 recovery point,
    /// T5 rebuild time, C1 annual cost, C3 cost of losing a region, M1 catalogue size.
    id: &'static str,
    /// A stable name of the figure.
    name: &'static str,
    /// The value: seconds, bytes, money, a probability or a count, depending on the figure.
    value: f64,
    /// The value, for people.
    text: String,
    /// The inputs and assumptions, for people.
    from: String,
}

impl From<figures::Figure> for Figure {
    fn from(figure: figures::Figure) -> Self {
        let figures::Figure { kind, value, text, inputs } = figure;
        Figure { id: kind.id, name: kind.name, value, text, from: inputs }
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Schedule {
    /// The kinds of backup in the schedule.
    pub name: &'static str,
    /// Bytes read from the source per month.
    pub bytes_read_month: u64,
    /// Bytes sent per month, including parity.
    pub bytes_sent_month: u64,
    /// Duration of the longest run, in seconds.
    pub window_seconds: f64,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Monthly {
    /// Where the nodes run: `inside` their buckets' clouds, `outside` with the default timing, or
    /// outside with the timing of `farshore up` (`up`).
    pub nodes_run: &'static str,
    /// The same, for people.
    pub label: &'static str,
    /// Cost of the stored bytes, in the currency of the prices.
    pub storage: f64,
    /// Cost of the requests, at S3's list prices in US dollars.
    pub requests: f64,
    /// Cost of egress. Inside: backups, restores and repair between regions. Outside: scrub,
    /// compaction and restores.
    pub egress: f64,
    /// The sum of the three.
    pub total: f64,
}

#[cfg(test)]
mod tests {
    #[test]
    fn schema_is_current() {
        crate::output::json::testing::assert_schema::<super::Output>("plan");
    }
}
