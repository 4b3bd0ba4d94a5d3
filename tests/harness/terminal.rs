//! A command on a pseudo-terminal, which a test reads and types into.

use super::home::Home;
use super::poll;
use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

pub struct Terminal {
    child: Child,
    screen: Arc<Mutex<Vec<u8>>>,
    /// How much of the screen was expected already.
    seen: usize,
}

impl Terminal {
    /// Runs `farshore` with these arguments, which a shell splits.
    pub fn start(home: &Home, args: &str) -> Self {
        let line = format!("stty cols 120 rows 40; exec '{}' {args}", env!("CARGO_BIN_EXE_farshore"));
        let mut script = home.enter(Command::new("script"));
        script.args(["-qec", &line, "/dev/null"]).env("TERM", "xterm");
        let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut output = child.stdout.take().unwrap();
        let screen = Arc::<Mutex<Vec<u8>>>::default();
        let shown = screen.clone();
        let mut bytes = [0; 4096];
        std::thread::spawn(move || {
            while let Ok(len @ 1..) = output.read(&mut bytes) {
                shown.lock().unwrap().extend(&bytes[..len]);
            }
        });
        Terminal { child, screen, seen: 0 }
    }

    pub fn screen(&self) -> String {
        String::from_utf8_lossy(&self.screen.lock().unwrap()).into()
    }

    /// Waits for a text that follows the last one.
    #[track_caller]
    pub fn expect(&mut self, text: &str) {
        let found =
            || self.screen()[self.seen..].find(text).ok_or(format!("no {text:?} in:\n{}", self.screen()));
        self.seen += poll(found) + text.len();
    }

    /// Waits for a question, and answers with these keys and Enter.
    #[track_caller]
    pub fn answer(&mut self, question: &str, keys: &str) {
        self.expect(question);
        self.child.stdin.as_ref().unwrap().write_all(format!("{keys}\r").as_bytes()).unwrap();
    }

    pub fn exit_code(&mut self) -> Option<i32> {
        let ended =
            || self.child.try_wait().unwrap().ok_or_else(|| format!("it still runs:\n{}", self.screen()));
        poll(ended).code()
    }
}
