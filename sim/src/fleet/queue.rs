//! The event queue, ordered by time and then by insertion. Events are never cancelled; their
//! handlers ignore stale ones.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

/// A priority queue of future events.
#[derive(Clone, Debug)]
pub struct Queue<E> {
    heap: BinaryHeap<Due<E>>,
    count: u64,
}

#[derive(Clone, Debug)]
struct Due<E> {
    at: f64,
    number: u64,
    event: E,
}

impl<E> Ord for Due<E> {
    /// Reversed, so that the max-heap yields the earliest event.
    fn cmp(&self, other: &Self) -> Ordering {
        other.at.total_cmp(&self.at).then(other.number.cmp(&self.number))
    }
}
impl<E> PartialOrd for Due<E> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl<E> PartialEq for Due<E> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}
impl<E> Eq for Due<E> {}

impl<E> Default for Queue<E> {
    fn default() -> Self {
        Queue { heap: BinaryHeap::new(), count: 0 }
    }
}

impl<E> Queue<E> {
    /// Schedules an event.
    pub fn push(&mut self, at: f64, event: E) {
        assert!(at.is_finite(), "event times are finite");
        self.heap.push(Due { at, number: self.count, event });
        self.count += 1;
    }

    /// The time of the next event, or infinity.
    pub fn next_at(&self) -> f64 {
        self.heap.peek().map_or(f64::INFINITY, |due| due.at)
    }

    /// Removes and returns the next event.
    pub fn pop(&mut self) -> Option<(f64, E)> {
        self.heap.pop().map(|due| (due.at, due.event))
    }

    /// The number of queued events.
    pub fn len(&self) -> usize {
        self.heap.len()
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.heap.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// Compares the queue with a list that is sorted after every push, with pops in between.
        #[test]
        fn it_is_a_stable_sort_by_time(steps in prop::collection::vec(prop::option::weighted(0.7, 0u8..6), 0..80)) {
            let mut queue = Queue::default();
            let mut model = Vec::<(f64, usize)>::new();
            for (number, step) in steps.into_iter().enumerate() {
                match step {
                    Some(at) => {
                        queue.push(at.into(), number);
                        model.push((at.into(), number));
                        model.sort_by(|a, b| a.0.total_cmp(&b.0));
                    }
                    None => {
                        let first = (!model.is_empty()).then(|| model.remove(0));
                        prop_assert_eq!(queue.pop(), first);
                    }
                }
                prop_assert_eq!(queue.len(), model.len());
                prop_assert_eq!(queue.next_at(), model.first().map_or(f64::INFINITY, |first| first.0));
                prop_assert_eq!(queue.is_empty(), model.is_empty());
            }
        }
    }
}
