//! `RaiseLevel`: enables a newer release's features once every node supports them.

use super::super::read::Read;
use super::super::tables::*;
use super::super::tx::Tx;
use super::{Outcome, Stop};
use farshore_core::catalogue::{Refusal, Reply};
use farshore_core::level::LEVEL_FIRST;
use farshore_core::limits::NODES_MAX;

/// Refuses a command above the cluster's feature level, because older nodes would stop on it.
pub(super) fn require(cluster: u32, needed: u32) -> Result<(), Stop> {
    if needed <= cluster {
        return Ok(());
    }
    Err(Refusal::LevelNeeded(needed, cluster).into())
}

/// Raises the level. Lost nodes are ignored; one that returns is told to upgrade.
pub(super) fn raise(tx: &mut Tx, to: u32) -> Outcome {
    if to <= tx.state.level {
        return Ok(Reply::Done);
    }
    let nodes = tx.scan::<Nodes>(&Span::all(), NODES_MAX)?;
    let mut known = false;
    for (id, _) in nodes.iter().filter(|(_, node)| node.state.counts()) {
        known = true;
        let level = tx.get::<NodeLevels>(id)?.unwrap_or(LEVEL_FIRST);
        if level < to {
            return Err(Refusal::LevelHeld(*id, level).into());
        }
    }
    if !known {
        return Err(Refusal::Malformed(format!("no node is known that could do feature level {to}")).into());
    }
    // The other replicas continue at the new level, so a replica that does not support it must
    // stop.
    tx.check_level(to)?;
    tx.state.level = to;
    Ok(Reply::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_above_the_cluster_level_is_refused() {
        assert!(require(2, 1).is_ok() && require(2, 2).is_ok());
        assert!(matches!(require(2, 3), Err(Stop::Refused(Refusal::LevelNeeded(3, 2)))));
    }
}
