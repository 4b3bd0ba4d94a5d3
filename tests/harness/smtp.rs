//! A mail server on loopback. `tests/daily/nightly.py` uses a real one, with TLS.

use super::wait_for;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

pub struct Mailbox {
    /// The value for `--notify`.
    pub target: String,
    received: Arc<Mutex<String>>,
}

impl Mailbox {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let received = Arc::default();
        let target = format!("mailto:me@example.org?smtp=smtp://{}", listener.local_addr().unwrap());
        let recorded = Arc::clone(&received);
        std::thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| _ = serve(&stream, &recorded))
        });
        Mailbox { target, received }
    }

    /// A problem of the cluster is sent only once it has lasted a minute.
    pub fn wait_for(&self, text: &str) {
        // Quoted-printable breaks long lines.
        wait_for(&format!("a mail says: {text}"), || {
            self.received.lock().unwrap().replace("=\n", "").contains(text)
        });
    }
}

fn serve(mut stream: &TcpStream, received: &Mutex<String>) -> io::Result<()> {
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    stream.write_all(b"220 ready\r\n")?;
    while let Some(line) = lines.next() {
        if line == "DATA" {
            stream.write_all(b"354 go on\r\n")?;
            let mail: String = (&mut lines).take_while(|line| line != ".").map(|line| line + "\n").collect();
            received.lock().unwrap().push_str(&mail);
        }
        stream.write_all(if line.contains("<gone@") { b"550 no such user\r\n" } else { b"250 ok\r\n" })?;
    }
    Ok(())
}
