//! Drawn weeks on one machine. Stores come and go between cold starts, with backups, retention, rewriting and
//! erasing. After each run, every kept snapshot is restored from the stores' files without each provider in
//! turn. The invariant `never-weaker` says that none fails which has succeeded before.

use super::Home;
use crate::agent::{Agent, Promise};
use crate::cluster::Violation;
use crate::entropy::Rng;
use crate::world::World;
use crate::{event, stores_alone, tree};
use farshore_client::erase;
use farshore_client::list::Filter;
use farshore_client::progress::Silent;
use farshore_client::{Repository, rewrite};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

const EMPTY_TRASH: erase::Options = erase::Options { dry_run: false, empty_trash: true };

const RUNS: usize = 6;
/// Small files share bundles, and large ones have chunks of their own. A rewrite removes the last.
const FILES: [(&str, usize); 4] = [("a", 500), ("b", 2_000), ("c", 70_000), ("largest", 80_000)];

struct Weeks {
    world: World,
    rng: Rng,
    home: Home,
    stores: usize,
    present: Vec<usize>,
    kept: Vec<Kept>,
    /// For each store, the newest snapshot that has survived its loss.
    survived: BTreeMap<usize, Arc<Promise>>,
}

struct Kept {
    snapshot: Arc<Promise>,
    /// The stores whose loss it must survive.
    survives: BTreeSet<usize>,
    /// What it was before each rewrite.
    originals: Vec<Arc<Promise>>,
}

impl Kept {
    fn versions(&self) -> impl DoubleEndedIterator<Item = &Arc<Promise>> {
        self.originals.iter().chain([&self.snapshot])
    }

    /// Stores that were all away during a rewrite cannot know the new id. They must have an original.
    async fn restore(&self, from: &Repository) -> anyhow::Result<Arc<Promise>> {
        let listed = from.snapshots(&Filter::default()).await?;
        let is_listed =
            |version: &&Arc<Promise>| listed.iter().any(|known| known.id.to_string() == version.id);
        let newest = self.versions().rfind(is_listed).unwrap_or(&self.snapshot);
        stores_alone::compare(from, newest).await.map(|()| newest.clone())
    }
}

/// Runs the scenario from `setup` to the last check.
pub(super) async fn run(world: &World) -> Result<(), Violation> {
    let mut weeks = Weeks::begin(world).await;
    for _ in 0..RUNS {
        weeks.pass_days();
        weeks.run_command().await?;
        weeks.check().await?;
    }
    weeks.heal().await
}

impl Weeks {
    async fn begin(world: &World) -> Self {
        let mut rng = Rng::new(world.seed(), 0x4157);
        let stores = [2, 2, 2, 3, 3, 3, 4][rng.below(7) as usize];
        let away = rng.one_in(3).then_some(Duration::from_secs(14 * 86_400));
        let home = Home { away, ..Home::set_up(world.clone(), stores, None).await };
        let present = (0..stores).collect();
        let kept = Vec::new();
        let survived = BTreeMap::new();
        Weeks { world: world.clone(), rng, home, stores, present, kept, survived }
    }

    fn pass_days(&mut self) {
        if self.rng.one_in(2) {
            let staying = self.rng.below(self.stores as u64) as usize;
            self.present = (0..self.stores).filter(|store| *store == staying || self.rng.one_in(2)).collect();
        }
        let days = self.rng.range(1, 6);
        event!(self.world, 0, "after {days} days, of {} stores {:?} are present", self.stores, self.present);
        self.home.plug_only(&self.present);
        self.home.pass_days(days);
    }

    async fn run_command(&mut self) -> Result<(), Violation> {
        if self.kept.is_empty() || !self.rng.one_in(4) {
            return self.back_up().await;
        }
        let at = self.rng.below(self.kept.len() as u64) as usize;
        let Kept { snapshot: original, originals, .. } = &mut self.kept[at];
        if let Some(snapshot) =
            self.home.command(async |agent| rewrite_and_erase(&self.world, agent, original).await).await
        {
            originals.push(std::mem::replace(original, snapshot.into()));
        }
        Ok(())
    }

    async fn back_up(&mut self) -> Result<(), Violation> {
        let home = &self.home;
        let is_all_new = self.kept.is_empty() || self.rng.one_in(4);
        FILES
            .iter()
            .filter(|_| is_all_new || self.rng.one_in(3))
            .for_each(|(name, len)| home.write(name, *len));
        let retention = self.kept.is_empty().then(|| format!("last={}", self.rng.range(1, 2)));
        let command = async {
            if let Some(policy) = &retention {
                home.retain(policy).await;
            }
            home.save().await
        };
        let (saved, error) = home.keep_running(Box::pin(command)).await?;
        if error.is_none() || is_all_new || self.present.len() + 1 >= self.stores {
            let error =
                error.or(home.restore_from(&self.present, &saved).await.err().map(|why| format!("{why:#}")));
            error
                .map_or(Ok(()), |why| Err(format!("restorable: the present stores lack a backup: {why}")))?;
        }
        let survives = (0..self.stores).filter(|store| is_all_new && self.present != [*store]).collect();
        self.kept.push(Kept { snapshot: saved.snapshot, survives, originals: Vec::new() });
        Ok(())
    }

    async fn check(&mut self) -> Result<(), Violation> {
        let listed = async {
            anyhow::Ok(self.home.open_stores(&self.present).await?.snapshots(&Filter::default()).await?)
        };
        let listed = listed
            .await
            .map_err(|why| format!("restorable: the present stores lack the catalogue: {why:#}"))?;
        self.kept.retain(|kept| listed.iter().any(|snapshot| snapshot.id.to_string() == kept.snapshot.id));
        for lost in 0..self.stores {
            self.check_without(lost)
                .await
                .map_err(|why| format!("never-weaker: without store {lost}, {why:#}"))?;
        }
        Ok(())
    }

    async fn check_without(&mut self, lost: usize) -> anyhow::Result<()> {
        let others =
            self.home.open_stores(&Vec::from_iter((0..self.stores).filter(|store| *store != lost))).await?;
        let mut newest = None;
        for kept in &mut self.kept {
            match kept.restore(&others).await {
                Ok(restored) => (newest, _) = (Some(restored), kept.survives.insert(lost)),
                Err(why) if kept.survives.contains(&lost) => return Err(why),
                Err(_) => {}
            }
        }
        if let Some(newest) = newest {
            self.survived.insert(lost, newest);
        } else if let Some(last) = self.survived.get(&lost) {
            // An unchanged backup may replace it. The export in an absent store has it under the old id.
            let is_same = |version: &Arc<Promise>| tree::differences(&last.tree, &version.tree).is_empty();
            anyhow::ensure!(
                self.kept.iter().flat_map(Kept::versions).any(is_same),
                "no kept snapshot restores any more"
            );
            stores_alone::compare(&others, last).await?;
        }
        Ok(())
    }

    /// One run with all stores must make every snapshot survive every loss.
    async fn heal(&mut self) -> Result<(), Violation> {
        event!(self.world, 0, "all stores are present");
        self.present = (0..self.stores).collect();
        self.home.plug_only(&self.present);
        self.home.keep_running(async {}).await?;
        self.kept.iter_mut().for_each(|kept| kept.originals.clear());
        self.check().await?;
        let weak = self.kept.iter().find(|kept| kept.survives.len() < self.stores);
        weak.map_or(Ok(()), |kept| {
            Err(format!("heals: snapshot {} survives only {:?}", kept.snapshot.id, kept.survives))
        })
    }
}

/// Returns the snapshot that has replaced this one. Either command may refuse while stores are away.
async fn rewrite_and_erase(world: &World, agent: &Agent, original: &Promise) -> Option<Promise> {
    let repository = agent.repository(0);
    let id = original.id.clone();
    let mut options = rewrite::Options::default();
    let [.., (largest, len)] = FILES;
    (options.larger_than, options.forget) = (Some(len as u64 - 1), true);
    let before = agent.begin_list(0).await.ok()?;
    let done = agent
        .begin_call(async move {
            let (snapshot, _) = repository.resolve(id.as_bytes(), &Filter::default()).await?;
            Ok((
                repository.rewrite(&snapshot, &options, Arc::new(Silent)).await,
                repository.erase(EMPTY_TRASH, Arc::new(Silent)).await,
            ))
        })
        .await;
    event!(world, 0, "rewrite and erase: {done:?}");
    let mut tree = original.tree.clone();
    tree.remove(format!("src/{largest}").as_bytes());
    // A rewrite that needs an absent store is saved, and then fails.
    let id = agent.begin_list(0).await.ok()?.into_iter().find(|id| !before.contains(id))?;
    Some(Promise { repository: 0, id, tree })
}
