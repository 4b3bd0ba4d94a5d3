//! The floor for the benchmarks: the seconds that the hash, cipher, compression and coding kernels
//! of client and nodes need for a directory's files, on one core and without any I/O.
//!
//! Usage: `floor DIRECTORY`. Prints `{"backup_s": …, "restore_s": …}` for a 4+2 scheme.
#![expect(clippy::disallowed_methods, reason = "a benchmark reads files and the clock")]

use bytes::Bytes;
use farshore_client::backup::chunker::Chunker;
use farshore_client::crypto::{MasterKey, RepoKeys, seal_chunk};
use farshore_client::format::{Compression, Opener, RepoConfig, Sealer};
use farshore_core::catalogue::PackKind::Data;
use farshore_core::erasure::Scheme;
use farshore_core::host::real::OsEntropy;
use farshore_core::id::{ChunkId, ClusterId, RepoId};
use farshore_core::limits::{FRAME_BYTES, PACK_BYTES_DEFAULT};
use farshore_core::pack::PackBuilder;
use farshore_core::shard::SumBuilder;
use farshore_core::stripe::{Coding, encode};
use std::error::Error;
use std::hint::black_box;
use std::path::PathBuf;
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

struct Floor {
    keys: RepoKeys,
    chunker: Chunker,
    sealer: Sealer,
    opener: Opener,
    pack: PackBuilder,
    backup: Duration,
    restore: Duration,
}

fn main() -> Result<()> {
    let mut dirs = vec![PathBuf::from(std::env::args_os().nth(1).ok_or("usage: floor DIRECTORY")?)];
    let mut floor = Floor::new();
    while let Some(dir) = dirs.pop() {
        for entry in std::fs::read_dir(dir)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                dirs.push(entry.path());
            } else if entry.file_type()?.is_file() {
                floor.file(&std::fs::read(entry.path())?)?;
            }
        }
    }
    floor.close_pack()?;
    let [backup, restore] = [floor.backup, floor.restore].map(|time| time.as_secs_f64());
    println!(r#"{{"backup_s": {backup:.3}, "restore_s": {restore:.3}}}"#);
    Ok(())
}

impl Floor {
    fn new() -> Self {
        let keys = MasterKey::new(&OsEntropy).keys(RepoId([0; 16]));
        Floor {
            chunker: Chunker::new(keys.gear_table().into(), RepoConfig::default().chunks),
            keys,
            sealer: Sealer::new(Compression::Auto),
            opener: Opener::new(),
            pack: PackBuilder::new(Data, PACK_BYTES_DEFAULT),
            backup: Duration::ZERO,
            restore: Duration::ZERO,
        }
    }

    fn file(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.chunker.restart();
        while !bytes.is_empty() {
            let began = Instant::now();
            let (plain, rest) = bytes.split_at(self.chunker.cut(bytes).unwrap_or(bytes.len()));
            let id = self.keys.chunk_id(Data, plain);
            let sealed = self.sealer.seal(&self.keys, Data, &id, plain, [0; 16]);
            // A backup opens each chunk once to verify it, as a restore does.
            let opening = Instant::now();
            self.opener.check(&self.keys, Data, &id, &sealed)?;
            self.restore += opening.elapsed();
            self.backup += began.elapsed();
            if !self.pack.fits(sealed.len()) {
                self.close_pack()?;
            }
            self.pack.add(id, &sealed);
            bytes = rest;
        }
        Ok(())
    }

    fn close_pack(&mut self) -> Result<()> {
        let scheme = Scheme::new(4, 2, 2)?;
        let coding = Coding { cluster: ClusterId([0; 16]), repo: RepoId([0; 16]), session: None, scheme };
        let pack = std::mem::replace(&mut self.pack, PackBuilder::new(Data, PACK_BYTES_DEFAULT));
        let began = Instant::now();
        let stripe = encode(coding, pack)?;
        self.backup += began.elapsed();
        for (index, put) in stripe.puts.iter().enumerate() {
            let (hash, cipher) = self.one_pass(&put.payload);
            // TLS runs at both ends. The node hashes an upload, and both ends hash a download.
            self.backup += 2 * cipher + hash;
            if index < scheme.k() {
                self.restore += 2 * (cipher + hash);
            }
        }
        Ok(())
    }

    /// The time to hash a shard once, and to encrypt it once.
    fn one_pass(&self, shard: &Bytes) -> (Duration, Duration) {
        let mut hash = Duration::ZERO;
        let mut cipher = Duration::ZERO;
        let mut sums = SumBuilder::new();
        let mut buffer = Vec::new();
        for frame in shard.chunks(FRAME_BYTES) {
            buffer.clear();
            buffer.extend_from_slice(frame);
            let began = Instant::now();
            sums.update(&buffer);
            let hashed = Instant::now();
            seal_chunk(&self.keys, &ChunkId([0; 32]), Data, [0; 16], black_box(&mut buffer));
            (hash, cipher) = (hash + (hashed - began), cipher + hashed.elapsed());
        }
        black_box(sums.finish());
        (hash, cipher)
    }
}
