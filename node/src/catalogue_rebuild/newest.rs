//! Loads the newest catalogue that the exports give, and chooses among its histories. A rebuild and a
//! read of the stores alone both do it this way.

use super::branches::{Branch, Found, describe_fork};
use super::chain::{Chain, choose};
use crate::catalogue::{Catalogue, CatalogueError, View};
use farshore_core::id::ExportId;
use std::collections::BTreeMap;

/// A catalogue, and the chain that it was loaded from.
pub(crate) struct Loaded {
    pub view: View,
    pub chain: Chain,
}

/// The histories that the stores hold beside the one that was loaded.
#[derive(Default)]
pub(crate) struct Others {
    /// A line on each history, the loaded one first. Empty if there is no other.
    pub described: Vec<String>,
    /// Their catalogues, except for very large ones.
    pub views: Vec<View>,
}

impl Found<'_> {
    /// Tries the chains of exports, newest first, until one loads `into` a catalogue, or into a temporary
    /// one. Notes the exports that fail in `unusable`.
    pub(crate) async fn load_newest(
        self,
        into: Option<&Catalogue>,
        unusable: &mut BTreeMap<ExportId, String>,
        on_attempt: impl Fn(&Chain),
    ) -> Result<Option<Loaded>, CatalogueError> {
        while let Some(chain) = choose(self.exports, unusable) {
            on_attempt(&chain);
            match self.load(into, &chain).await? {
                Ok(view) => return Ok(Some(Loaded { view, chain })),
                Err((export, why)) => drop(unusable.insert(export, why)),
            }
        }
        Ok(None)
    }

    /// Replaces the `newest` history with another, if that is `wanted` or has everything of this one. Also
    /// returns the others if the operator has yet to choose. The inner error says why a choice has failed.
    pub(crate) async fn select_history(
        self,
        into: Option<&Catalogue>,
        newest: Loaded,
        wanted: Option<&str>,
    ) -> Result<Result<(Loaded, Others), String>, CatalogueError> {
        let mut forks = self.forks(&newest.view, &newest.chain).await?;
        let Branch { chain, compared, tip, .. } = match self.select(&forks, wanted) {
            Err(why) => return Ok(Err(why)),
            Ok(Some(at)) => forks.swap_remove(at),
            Ok(None) if wanted.is_some() => return Ok(Ok((newest, Others::default()))),
            Ok(None) => {
                let described = describe_fork(newest.chain.last(self.exports), &forks);
                let views = forks.into_iter().filter_map(|fork| Some(fork.compared?.view)).collect();
                return Ok(Ok((newest, Others { described, views })));
            }
        };
        drop(newest);
        let view = match compared.filter(|_| into.is_none()) {
            Some(compared) => Ok(compared.view),
            None => self.load(into, &chain).await?,
        };
        let unreadable = |(_, why)| format!("history {} cannot be read: {why}", tip.id.short());
        Ok(view.map(|view| (Loaded { view, chain }, Others::default())).map_err(unreadable))
    }
}
