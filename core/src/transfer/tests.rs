//! The scheduler on virtual time.

use super::*;
use futures_util::FutureExt;
use futures_util::future::join_all;
use std::cell::{Cell, RefCell};
use tokio::time::sleep;

const SHARD: Request = Request::Shard(Direction::Up, 8_000_000);

fn fill(queue: &Queue, request: Request) -> Vec<Slot> {
    std::iter::from_fn(|| queue.admit(request).now_or_never()).collect()
}

#[tokio::test(start_paused = true)]
async fn shards_leave_a_connection_for_control_and_a_transfer_for_each_store() {
    let scheduler = Arc::<Scheduler>::default();
    let asked = [("a", 4, SHARD), ("a", 4, Request::Control), ("b", 32, SHARD), ("c", 32, SHARD)];
    let slots = asked.map(|(name, connections, request)| fill(&scheduler.queue(name, connections), request));
    assert_eq!(slots.map(|slots| slots.len()), [3, 1, 5, 1]);
}

#[tokio::test(start_paused = true)]
async fn a_command_goes_before_maintenance_which_does_not_starve() {
    let queue = Arc::<Scheduler>::default().queue("a", 1);
    let order = RefCell::new(String::new());
    let send = async |(name, after): (char, u64)| {
        sleep(Duration::from_secs(after)).await;
        let _slot = Tracker::new(name.is_uppercase()).follow(queue.admit(SHARD)).await;
        order.borrow_mut().push(name);
        sleep(Duration::from_secs(1_000)).await;
    };
    join_all([('a', 0), ('b', 1), ('C', 2), ('D', 700)].map(send)).await;
    assert_eq!(*order.borrow(), "aCbD");
}

#[tokio::test(start_paused = true)]
async fn the_window_follows_the_rate_of_the_line() {
    for (mbit, expected) in [(1, 2..=2), (10, 5..=15), (500, 33..=33)] {
        let queue = Arc::<Scheduler>::default().queue("a", 100);
        let running = Cell::new(0);
        let send = async |_| {
            let slot = queue.admit(SHARD).await;
            let beside = running.replace(running.get() + 1) + 1;
            sleep(Duration::from_millis(64_000 * beside / mbit)).await;
            running.set(running.get() - 1);
            slot.complete();
            beside
        };
        let beside = join_all((0..300).map(send)).await;
        let mean = beside[200..].iter().sum::<u64>().div_ceil(100);
        assert!(expected.contains(&mean), "{mean} at {mbit} Mbit/s");
    }
}
