//! A userspace switch that emulates a wide-area network where the kernel has no netem. It joins the
//! veth ends of network namespaces and adds delay, jitter, loss, rate limits and cuts between
//! regions.
//!
//! Usage: `wansw INTERFACE:REGION…`, as root. Commands on standard input, each for both directions:
//!
//! - `link A B DELAY JITTER LOSS RATE`: one-way milliseconds, percent, and Mbit/s (0 is unlimited)
//! - `cut A B` and `heal A B`
#![expect(clippy::disallowed_methods, reason = "a test tool that works in real time")]

mod link;
mod port;

use link::Links;
use port::Port;
use std::collections::{BTreeMap, HashMap};
use std::io;
use std::process::ExitCode;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

/// Frames read from one port before the next has its turn.
const BURST: usize = 64;
/// Fits a 64 KiB segmentation-offload frame with its headers.
const FRAME_BYTES_MAX: usize = 70_000;

#[derive(Default)]
struct Switch {
    ports: Vec<Port>,
    links: Links,
    /// The port behind which each MAC address was last seen.
    learned: HashMap<[u8; 6], usize>,
    /// Frames and their ports, by due time and then by arrival.
    in_flight: BTreeMap<(Instant, u64), (usize, Vec<u8>)>,
    arrivals: u64,
}

impl Switch {
    fn run(&mut self, commands: &Receiver<String>) -> ! {
        let mut buffer = vec![0; FRAME_BYTES_MAX];
        loop {
            let next =
                self.in_flight.keys().next().map(|(due, _)| due.saturating_duration_since(Instant::now()));
            let readable = port::wait(&self.ports, next.unwrap_or(Duration::from_secs(1)));
            for command in commands.try_iter() {
                if self.links.apply(&command).is_none() {
                    eprintln!("wansw: unknown command: {command:?}");
                }
            }
            for from in readable {
                for _ in 0..BURST {
                    let Some(frame) = self.ports[from].receive(&mut buffer) else { break };
                    self.forward(from, frame);
                }
            }
            self.deliver_due();
        }
    }

    /// Queues a frame for the port of its destination, or for all others if that is unknown.
    fn forward(&mut self, from: usize, frame: &[u8]) {
        let Some((destination, source)) = port::addresses(frame) else { return };
        self.learned.insert(source, from);
        let known = self.learned.get(&destination).copied();
        for to in (0..self.ports.len()).filter(|to| *to != from && known.is_none_or(|known| known == *to)) {
            let bytes = frame.len() - port::VNET_HEADER_BYTES;
            let now = Instant::now();
            match self.links.transit(&self.ports[from].region, &self.ports[to].region, bytes, now) {
                Some(due) if due <= now => self.ports[to].send(frame),
                Some(due) => {
                    self.arrivals += 1;
                    self.in_flight.insert((due, self.arrivals), (to, frame.into()));
                }
                None => {}
            }
        }
    }

    fn deliver_due(&mut self) {
        let now = Instant::now();
        while let Some(first) = self.in_flight.first_entry().filter(|first| first.key().0 <= now) {
            let (to, frame) = first.remove();
            self.ports[to].send(&frame);
        }
    }
}

fn open(argument: &str) -> io::Result<Port> {
    let (interface, region) = argument.split_once(':').ok_or(io::Error::other("write INTERFACE:REGION"))?;
    Port::open(interface, region)
}

fn main() -> ExitCode {
    let mut switch = Switch::default();
    for argument in std::env::args().skip(1) {
        match open(&argument) {
            Ok(port) => switch.ports.push(port),
            Err(error) => {
                eprintln!("wansw: {argument}: {error}");
                return ExitCode::FAILURE;
            }
        }
    }
    let (sender, commands) = mpsc::channel();
    std::thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    switch.run(&commands)
}
