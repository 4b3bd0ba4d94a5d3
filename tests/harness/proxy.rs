//! An HTTP proxy on loopback in front of a bucket server. It counts what passes, and can act as a
//! link that is down.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::thread;

/// A request that reached the server.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: String,
    pub path: String,
    pub body_bytes: u64,
}

#[derive(Default)]
struct State {
    requests: Mutex<Vec<Request>>,
    reply_bytes: AtomicU64,
    is_down: AtomicBool,
}

pub struct Proxy {
    pub url: String,
    state: Arc<State>,
}

impl Proxy {
    /// Starts a proxy for the server at `http://host:port`.
    pub fn start(server: &str) -> Self {
        let server = server.trim_start_matches("http://").to_owned();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy =
            Proxy { url: format!("http://{}", listener.local_addr().unwrap()), state: Arc::default() };
        let state = proxy.state.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (state, Ok(server)) = (state.clone(), TcpStream::connect(&server)) else { return };
                thread::spawn(move || relay(&client, &server, &state));
            }
        });
        proxy
    }

    /// The section of a node's configuration for a bucket behind this proxy.
    pub fn store_section(&self, url: &str) -> String {
        format!("\n[store]\nurl = \"{url}\"\nendpoint = \"{}\"\nallow_http = true\n", self.url)
    }

    /// While the link is down, every request loses its connection.
    pub fn set_down(&self, is_down: bool) {
        self.state.is_down.store(is_down, SeqCst);
    }

    /// The requests and the bytes of the replies, with headers, since the last call.
    pub fn take(&self) -> (Vec<Request>, u64) {
        (std::mem::take(&mut self.state.requests.lock().unwrap()), self.state.reply_bytes.swap(0, SeqCst))
    }
}

fn relay(client: &TcpStream, server: &TcpStream, state: &State) {
    let close =
        |_: io::Result<()>| [client, server].iter().for_each(|end| drop(end.shutdown(Shutdown::Both)));
    [client, server].iter().for_each(|end| drop(end.set_nodelay(true)));
    thread::scope(|scope| {
        scope.spawn(|| close(relay_replies(server, client, state)));
        close(relay_requests(client, server, state));
    });
}

fn relay_requests(client: &TcpStream, mut server: &TcpStream, state: &State) -> io::Result<()> {
    let mut client = BufReader::new(client);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if client.read_line(&mut head)? == 0 || state.is_down.load(SeqCst) {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let body_bytes = length.map_or(0, |length| length.parse().unwrap());
        let mut words = head.split(' ').map(String::from);
        let method = words.next().unwrap();
        let path = words.next().unwrap();
        state.requests.lock().unwrap().push(Request { method, path, body_bytes });
        server.write_all(head.as_bytes())?;
        io::copy(&mut client.by_ref().take(body_bytes), &mut server)?;
    }
}

fn relay_replies(mut server: &TcpStream, mut client: &TcpStream, state: &State) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let read @ 1.. = server.read(&mut buffer)? {
        state.reply_bytes.fetch_add(read as u64, SeqCst);
        client.write_all(&buffer[..read])?;
    }
    Ok(())
}
