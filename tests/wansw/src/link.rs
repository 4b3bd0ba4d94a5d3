//! The model of the links between regions: when a frame arrives, or that it is dropped.

use std::collections::HashMap;
use std::time::{Duration, Instant};

/// A frame that would queue for longer behind a rate limit is dropped.
const QUEUE_MAX: Duration = Duration::from_millis(200);

/// One direction between two regions.
#[derive(Default)]
struct Link {
    delay: Duration,
    jitter: Duration,
    loss: f64,
    mbit: f64,
    cut: bool,
    busy_until: Option<Instant>,
}

/// All links by source and destination. An unconfigured link has no delay or loss.
#[derive(Default)]
pub struct Links {
    links: HashMap<(String, String), Link>,
    random: u64,
}

impl Links {
    /// Applies a command of standard input. `None` if it is malformed.
    pub fn apply(&mut self, command: &str) -> Option<()> {
        let words: Vec<&str> = command.split_whitespace().collect();
        let [verb, a, b, values @ ..] = &words[..] else { return None };
        let values: Vec<f64> = values.iter().map(|value| value.parse().ok()).collect::<Option<_>>()?;
        let ms = |ms: f64| Duration::try_from_secs_f64(ms / 1e3).ok();
        for (from, to) in [(a, b), (b, a)] {
            let link = self.links.entry((from.to_string(), to.to_string())).or_default();
            match (*verb, &values[..]) {
                ("link", &[delay, jitter, percent, mbit]) => {
                    *link =
                        Link { delay: ms(delay)?, jitter: ms(jitter)?, loss: percent / 100.0, mbit, ..*link };
                }
                ("cut" | "heal", []) => link.cut = *verb == "cut",
                _ => return None,
            }
        }
        Some(())
    }

    /// When a frame that is sent now arrives. `None` if it is dropped.
    pub fn transit(&mut self, from: &str, to: &str, bytes: usize, now: Instant) -> Option<Instant> {
        let luck = self.draw();
        let spread = self.draw();
        let Some(link) = self.links.get_mut(&(from.into(), to.into())) else { return Some(now) };
        let mut sent = link.busy_until.map_or(now, |busy| busy.max(now));
        if link.cut || luck < link.loss || sent - now > QUEUE_MAX {
            return None;
        }
        if link.mbit > 0.0 {
            sent += Duration::from_secs_f64(bytes as f64 * 8.0 / (link.mbit * 1e6));
            link.busy_until = Some(sent);
        }
        Some(sent + link.delay + link.jitter.mul_f64(spread))
    }

    /// A number in `0.0..1.0`, from Knuth's MMIX generator.
    fn draw(&mut self) -> f64 {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 11) as f64 / (1u64 << 53) as f64
    }
}

#[test]
fn a_link_delays_queues_and_drops() {
    let mut links = Links::default();
    let now = Instant::now();
    let mut transit = |command: &str| {
        links.apply(command).unwrap();
        // 125 ms at 8 Mbit/s.
        links.transit("b", "a", 125_000, now).map(|due| (due - now).as_millis())
    };
    assert_eq!(transit("cut a c"), Some(0));
    assert_eq!(transit("link a b 20 0 100 0"), None);
    assert_eq!(transit("link a b 20 0 0 8"), Some(145));
    assert_eq!(transit("cut a b"), None);
    assert_eq!(transit("heal a b"), Some(270));
    assert_eq!(transit("heal a b"), None, "the queue is full");
    assert!(
        ["", "link a b 20", "link a b -1 0 0 0", "snip a b"].iter().all(|bad| links.apply(bad).is_none())
    );
}
