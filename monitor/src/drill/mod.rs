//! Runs a restore drill, for `farshore drill` and the web console.

mod outcome;

pub use outcome::Drill;

use crate::args::Gone;
use crate::exit::Exit;
use crate::outage::{asked, resolve};
use farshore_client::drill::{self, Options};
use farshore_client::progress::{Event, Progress};
use farshore_client::select::Sample;
use farshore_client::{Client, Repository, Snapshot};
use farshore_core::host::random;
use farshore_core::id::NodeId;
use farshore_core::topology::{NodeState, Region};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// The default sample, 5 %, in millionths of the files.
pub const SAMPLE_DEFAULT: u32 = 50_000;

/// The part of the cluster that a drill treats as lost.
pub struct Loss {
    description: String,
    nodes: BTreeSet<NodeId>,
    /// Regions with no node left.
    regions: Vec<Region>,
    /// The number of voters left, and the size of a quorum.
    voters: (usize, usize),
}

impl Loss {
    pub async fn simulate(client: &Client, gone: &Gone) -> Result<Self, Exit> {
        let lost: BTreeSet<NodeId> = resolve(&client.topology().await?, gone)?.into_iter().collect();
        let nodes = client.status().await?.nodes;
        let is_up = |id: &NodeId, state: NodeState| !lost.contains(id) && state.answers();
        let regions: BTreeSet<&Region> = nodes.iter().map(|n| &n.node.region).collect();
        let is_lost = |region: &&Region| {
            !nodes.iter().any(|n| n.node.region == **region && is_up(&n.node.id, n.node.state))
        };
        let regions = regions.into_iter().filter(is_lost).cloned().collect();
        let voters = || nodes.iter().filter(|n| n.voter);
        let voters = (voters().filter(|n| is_up(&n.node.id, n.node.state)).count(), voters().count() / 2 + 1);
        Ok(Loss { description: asked(gone), nodes: lost, regions, voters })
    }
}

/// A drill that is ready to run.
pub struct Request {
    /// When the preparations started. They count as the time to find the data.
    pub began: Instant,
    pub loss: Loss,
    pub snapshot: Snapshot,
    /// Sample size in millionths of the files; `None` for a full restore.
    pub sample: Option<u32>,
    /// What to restore, and where. Its sample is drawn from the size above.
    pub options: Options,
}

impl Request {
    /// Runs the drill. A full one that passes marks its snapshot as verified.
    pub async fn run(
        self,
        repository: &Repository,
        progress: &dyn Progress,
    ) -> farshore_client::Result<Drill> {
        let Request { began, loss, snapshot, sample, mut options } = self;
        let host = repository.host();
        let repository = repository.avoiding_nodes(loss.nodes);
        let began_ms = host.clock.now_ms().saturating_sub(began.elapsed().as_millis() as u64);
        let seed = u64::from_le_bytes(random(host.entropy.as_ref()));
        options.sample = sample.map(|millionths| Sample { millionths, seed });
        let report = drill::run(&repository, &snapshot, &options, progress).await?;
        let restoring = report.took + report.verified.map_or(Duration::ZERO, |(_, took)| took);
        let found = began.elapsed().saturating_sub(restoring);
        let is_proof = report.passed() && sample.is_none() && options.root.is_none();
        let marked_verified = is_proof && mark_verified(&repository, &snapshot, progress).await;
        let status = repository.client().status().await;
        Ok(Drill {
            began_ms,
            cluster: status.map_or_else(|_| String::new(), |status| status.cluster.to_string()),
            repository: repository.name().to_string(),
            snapshot,
            lost: loss.description,
            lost_regions: loss.regions,
            voters: loss.voters,
            sample,
            found,
            report,
            marked_verified,
            missing: Vec::new(),
        })
    }
}

async fn mark_verified(repository: &Repository, snapshot: &Snapshot, progress: &dyn Progress) -> bool {
    let marked = repository.mark_verified(snapshot.id).await;
    if let Err(error) = &marked {
        progress.event(Event::Notice { text: &format!("cannot mark the snapshot as verified: {error}") });
    }
    marked.is_ok()
}
