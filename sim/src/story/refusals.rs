//! A drawn month on one machine, in which a bucket refuses all writes, large writes, reads or deletions.
//! The invariant `reported` says that the status names it from the run that met it. `paid-once` says that
//! the month's maintenance causes at most twice the traffic of one repair.

use super::bucket::Refusal;
use super::line::Line;
use super::{Home, Saved, nodes_of, office_line};
use crate::cluster::Violation;
use crate::entropy::Rng;
use crate::event;
use crate::world::World;
use farshore_sdk::health::Code;
use farshore_sdk::health::report::load_report;
use std::sync::Arc;
use std::time::Duration;

/// What is backed up during the refusal. Each start costs some kilobytes, which count too.
const BYTES: usize = 4_000_000;
/// The time that a node gets to tell a refusal from an outage.
const NOTICED_WITHIN: Duration = Duration::from_secs(1);

struct Month {
    home: Home,
    line: Arc<Line>,
    stores: usize,
    refusing: usize,
}

/// Runs the scenario from `setup` to the last check.
pub(super) async fn run(world: &World) -> Result<(), Violation> {
    let mut rng = Rng::new(world.seed(), 0x4ef5);
    let line = office_line();
    let stores = [2, 3, 3, 4][rng.below(4) as usize];
    let home = Home::set_up(world.clone(), stores, Some(line.clone())).await;
    let month = Month { home, line, stores, refusing: rng.below(stores as u64) as usize };
    let large = Refusal::Writes(rng.range(2_000, 200_000) as usize);
    let refusal = [Refusal::Writes(0), large, large, Refusal::Reads, Refusal::Deletes][rng.below(5) as usize];
    event!(world, 0, "of {stores} stores, store {} refuses {refusal:?}", month.refusing);
    let saved = month.meet(refusal).await?;
    month.wait(world, &mut rng).await?;
    month.heal(&saved).await
}

impl Month {
    /// Writes, reads and deletes.
    async fn meet(&self, refusal: Refusal) -> Result<Saved, Violation> {
        let home = &self.home;
        home.write("large", 600_000);
        let old = home.back_up().await;
        home.set_refusal(self.refusing, Some(refusal));
        home.pass_days(1);
        home.write("large", BYTES);
        let saved = self.checked(home.back_up()).await?;
        self.checked(home.restore(&old)).await?;
        self.checked(home.command(async |agent| {
            let ids = [old.snapshot.id.parse().unwrap()];
            agent.repository(0).forget(&ids, false).await.unwrap();
            agent.repository(0).purge(&ids, true).await.unwrap();
        }))
        .await?;
        Ok(saved)
    }

    async fn wait(&self, world: &World, rng: &mut Rng) -> Result<(), Violation> {
        self.line.take_traffic();
        let mut day = 0;
        while day < 30 {
            let days = rng.range(1, 4);
            self.home.pass_days(days);
            self.checked(async {}).await?;
            day += days;
        }
        let traffic = self.line.take_traffic();
        // A repair reads the data, and then writes a copy of it or a wider stripe.
        let repair =
            (BYTES + if self.stores == 2 { BYTES } else { BYTES * self.stores / (self.stores - 1) }) as u64;
        event!(world, 0, "the month has caused {traffic:?}, and a repair takes {repair} bytes");
        match traffic.bytes_up + traffic.bytes_down {
            paid if paid > 2 * repair => {
                Err(format!("paid-once: {paid} bytes were moved for a repair of {repair}"))
            }
            _ => Ok(()),
        }
    }

    /// Nobody tells the cluster that the store works again.
    async fn heal(&self, saved: &Saved) -> Result<(), Violation> {
        self.home.set_refusal(self.refusing, None);
        self.home.pass_days(7);
        self.home.status().await;
        if self.is_reported().await {
            return Err("heals: a store that works is still reported".into());
        }
        for lost in 0..self.stores {
            let others = Vec::from_iter((0..self.stores).filter(|store| *store != lost));
            self.home
                .restore_from(&others, saved)
                .await
                .map_err(|why| format!("heals: without store {lost}, {why:#}"))?;
        }
        Ok(())
    }

    /// Runs a command, and checks the status before the cluster stops.
    async fn checked<T>(&self, command: impl Future<Output = T>) -> Result<T, Violation> {
        let run = async {
            let done = command.await;
            let is_met = nodes_of(self.refusing).any(|node| self.home.bucket(node).unwrap().has_refused());
            tokio::time::sleep(NOTICED_WITHIN).await;
            match is_met && !self.is_reported().await {
                true => {
                    Err(format!("reported: the status does not say that store {} refuses", self.refusing))
                }
                false => Ok(done),
            }
        };
        self.home.keep_running(Box::pin(run)).await?
    }

    async fn is_reported(&self) -> bool {
        let report = self.home.command(async |agent| load_report(agent.client()).await.unwrap()).await;
        report.found(Code::StoreRefusing).any(|found| found.text.contains("ask your account manager"))
    }
}
