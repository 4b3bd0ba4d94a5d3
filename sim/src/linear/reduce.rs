//! Shrinks a non-linearizable history to a readable size. Each step only weakens the history: it
//! drops a read, or forgets the response of a write. So the result is a violation of the original
//! history too.

use super::search::{Spec, Timed, Verdict, search};

/// The budget of one reduction, in states. When it is spent, shrinking stops.
const STATES_MAX: u64 = 30_000;
/// The budget of each search. A search that exceeds it does not count as a violation.
const STATES_EACH_MAX: u64 = 1_000;

/// Greedily minimises a non-linearizable history.
///
/// A specification may precompute facts from its history, so `spec_of` rebuilds it for each
/// candidate.
pub fn reduce<S: Spec<Op: Clone>>(
    spec_of: impl Fn(&[Timed<S::Op>]) -> S,
    history: &[Timed<S::Op>],
) -> Vec<Timed<S::Op>> {
    let mut search = Reducer { spec: spec_of(history), spec_of, left: STATES_MAX };
    let history = search.shortest(history);
    search.thin(history)
}

struct Reducer<S, F> {
    spec: S,
    spec_of: F,
    left: u64,
}

impl<S: Spec<Op: Clone>, F: Fn(&[Timed<S::Op>]) -> S> Reducer<S, F> {
    fn impossible(&mut self, history: &[Timed<S::Op>]) -> bool {
        let found = search(&(self.spec_of)(history), history, self.left.min(STATES_EACH_MAX));
        self.left = self.left.saturating_sub(found.states);
        found.verdict == Verdict::Impossible
    }

    /// The shortest prefix that is not linearizable.
    fn shortest(&mut self, history: &[Timed<S::Op>]) -> Vec<Timed<S::Op>> {
        let mut ends: Vec<u64> = history.iter().filter_map(|timed| timed.ended).collect();
        ends.sort_unstable();
        // Every prefix of a linearizable history is linearizable, so binary search applies.
        let mut good = 0;
        let mut bad = ends.len();
        while bad - good > 1 {
            let middle = (good + bad) / 2;
            if self.impossible(&self.until(history, ends[middle - 1])) { bad = middle } else { good = middle }
        }
        let Some(end) = bad.checked_sub(1).and_then(|at| ends.get(at)) else { return history.to_vec() };
        let short = self.until(history, *end);
        if self.impossible(&short) { short } else { history.to_vec() }
    }

    /// The prefix of the history up to `rank`.
    fn until(&self, history: &[Timed<S::Op>], rank: u64) -> Vec<Timed<S::Op>> {
        let whole = |timed: &Timed<S::Op>| timed.ended.is_none_or(|ended| ended <= rank);
        let begun = history.iter().filter(|timed| timed.began <= rank);
        begun
            .filter_map(|timed| if whole(timed) { Some(timed.clone()) } else { self.weaker(timed) })
            .collect()
    }

    fn weaker(&self, timed: &Timed<S::Op>) -> Option<Timed<S::Op>> {
        self.spec.forget(&timed.op).map(|op| Timed { began: timed.began, ended: None, op })
    }

    /// Weakens as many operations as possible, in blocks of halving size.
    fn thin(&mut self, mut history: Vec<Timed<S::Op>>) -> Vec<Timed<S::Op>> {
        let mut step = history.len().next_power_of_two();
        while step > 0 {
            let mut at = 0;
            while at < history.len() {
                let end = (at + step).min(history.len());
                let weak = history[at..end].iter().filter(|timed| timed.ended.is_some());
                if weak.count() > 0 {
                    let kept = history[at..end].iter().filter_map(|timed| self.weaker(timed));
                    let fewer: Vec<_> = history[..at]
                        .iter()
                        .cloned()
                        .chain(kept)
                        .chain(history[end..].iter().cloned())
                        .collect();
                    if self.impossible(&fewer) {
                        at = end - (history.len() - fewer.len());
                        history = fewer;
                        continue;
                    }
                }
                at = end;
            }
            step /= 2;
        }
        history
    }
}
