//! The objects below a URL, in the order of a tree walk and in bounded memory.
//!
//! A flat listing takes one request for a thousand objects, where listing by directory takes one
//! for each. Servers sort `a.b` before `a/b` and a walk does not, so the listing is sorted again.

use super::attributes::inode_of;
use super::url::ObjectUrl;
use crate::files::own::is_shard;
use crate::spool::{Cursor, Spool};
use farshore_bucket::listing::Listed;
use farshore_bucket::objects::Bucket;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, ErrorKind};
use std::ops::Range;

/// Bytes of paths that are sorted in memory at once.
const RUN_BYTES: usize = if cfg!(test) { 512 } else { 16 << 20 };
/// A node's ownership marker, below its prefix.
const NODE_MARKER: &str = "shards/here";

/// An object.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    /// Its absolute path with NUL for each slash, which sorts like a walk.
    order: String,
    pub size: u64,
    /// In Unix seconds.
    pub modified: i64,
    pub inode: u64,
}

impl Record {
    pub fn path(&self) -> String {
        self.order.replace('\0', "/")
    }
}

fn order_of(path: &str) -> String {
    path.replace('/', "\0")
}

/// Sorted objects.
pub(super) struct Index(Spool<Record>);

impl Index {
    /// Lists the objects of `url`. Fails unless the listing is complete, and for a node's shards.
    pub async fn list(bucket: &Bucket, url: &ObjectUrl) -> io::Result<Index> {
        refuse_node_above(bucket, url).await?;
        let mut sorter = Sorter::new();
        let record = |object: &Listed| Record {
            order: order_of(&url.path_of(&object.key)),
            size: object.size,
            modified: object.modified,
            inode: inode_of(&object.tag),
        };
        let prefix = url.key_prefix();
        let mut token = None;
        loop {
            let page = bucket.list(&prefix, token.clone(), None).await?;
            for object in page.objects.iter().filter(|object| object.key.starts_with(&prefix)) {
                if object.key == NODE_MARKER
                    || object.key.ends_with(&format!("/{NODE_MARKER}"))
                    || is_shard(&object.key)
                {
                    return Err(holds_shards(&object.key));
                }
                sorter.push(record(object))?;
            }
            match page.next {
                None => break,
                next if next == token => return Err(io::Error::other("its listing does not advance")),
                next => token = next,
            }
        }
        own_object(bucket, url).await?.iter().try_for_each(|object| sorter.push(record(object)))?;
        sorter.finish()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// A reader, which is fastest in ascending order.
    pub(crate) fn reader(&self) -> Reader<'_> {
        Reader { spool: &self.0, cursor: Cursor::new() }
    }
}

/// The object whose key is the prefix itself.
async fn own_object(bucket: &Bucket, url: &ObjectUrl) -> io::Result<Option<Listed>> {
    let Some(key) = &url.prefix else { return Ok(None) };
    match look_up(bucket, key).await {
        // A policy may allow only what is below the prefix.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(None),
        found => found,
    }
}

/// Lists one key. It sorts before all others that start with it.
pub(super) async fn look_up(bucket: &Bucket, key: &str) -> io::Result<Option<Listed>> {
    let mut token = None;
    loop {
        let page = bucket.list(key, token.clone(), Some(1)).await?;
        if !page.objects.is_empty() || page.next.is_none() || page.next == token {
            return Ok(page.objects.into_iter().find(|object| object.key == key));
        }
        token = page.next;
    }
}

/// Refuses a URL inside the prefix of a node.
async fn refuse_node_above(bucket: &Bucket, url: &ObjectUrl) -> io::Result<()> {
    let prefix = url.key_prefix();
    let above = std::iter::once(0).chain(prefix.match_indices('/').map(|(at, _)| at + 1));
    for marker in
        above.filter(|end| *end < prefix.len()).map(|end| format!("{}{NODE_MARKER}", &prefix[..end]))
    {
        match bucket.head(&marker).await {
            Ok(_) => return Err(holds_shards(&marker)),
            Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::PermissionDenied) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn holds_shards(marker: &str) -> io::Error {
    io::Error::other(format!(
        "it overlaps the shard store of a Farshore node ({marker}); give a prefix apart from that"
    ))
}

/// Reads the records of an index.
pub(super) struct Reader<'a> {
    spool: &'a Spool<Record>,
    cursor: Cursor<Record>,
}

impl Reader<'_> {
    pub(crate) fn get(&mut self, at: usize) -> io::Result<&Record> {
        self.cursor.get(self.spool, at)
    }

    /// The object with this path, and its number.
    pub(crate) fn find(&mut self, path: &str) -> io::Result<Option<(usize, Record)>> {
        let order = order_of(path);
        let at = self.first_from(&order, 0..self.spool.len())?;
        let found = (at < self.spool.len()).then(|| self.get(at).cloned()).transpose()?;
        Ok(found.filter(|record| record.order == order).map(|record| (at, record)))
    }

    /// The numbers of the objects below a directory, among those in `within`.
    pub(crate) fn below(&mut self, dir: &str, within: Range<usize>) -> io::Result<Range<usize>> {
        let start = self.first_from(&format!("{}\0", order_of(dir)), within.clone())?;
        Ok(start..self.first_from(&format!("{}\u{1}", order_of(dir)), start..within.end)?)
    }

    /// The first record that does not sort before `order`. It is usually near the start, so the
    /// search gallops from there before it bisects.
    fn first_from(&mut self, order: &str, Range { mut start, mut end }: Range<usize>) -> io::Result<usize> {
        let mut step = 1;
        while start < end {
            let at = start + (step - 1).min((end - start) / 2);
            if self.get(at)?.order.as_str() < order {
                (start, step) = (at + 1, step.saturating_mul(4));
            } else {
                end = at;
            }
        }
        Ok(start)
    }
}

/// An external merge sort.
struct Sorter {
    spool: Spool<Record>,
    runs: Vec<Range<usize>>,
    pending: Vec<Record>,
    pending_bytes: usize,
}

impl Sorter {
    fn new() -> Self {
        Sorter { spool: Spool::new(), runs: Vec::new(), pending: Vec::new(), pending_bytes: 0 }
    }

    fn push(&mut self, record: Record) -> io::Result<()> {
        self.pending_bytes += record.order.len() + size_of::<Record>();
        self.pending.push(record);
        if self.pending_bytes >= RUN_BYTES { self.end_run() } else { Ok(()) }
    }

    fn end_run(&mut self) -> io::Result<()> {
        let start = self.spool.len();
        self.pending.sort();
        self.pending.drain(..).try_for_each(|record| self.spool.push(record))?;
        self.pending_bytes = 0;
        self.runs.push(start..self.spool.len());
        Ok(())
    }

    /// Merges the runs. An object that was listed twice counts once.
    fn finish(mut self) -> io::Result<Index> {
        self.end_run()?;
        let count = self.runs.len();
        let mut runs: Vec<_> = self.runs.into_iter().map(|run| (run, Cursor::new())).collect();
        let mut next = |number: usize| {
            let (run, cursor): &mut (Range<usize>, Cursor<Record>) = &mut runs[number];
            run.next()
                .map(|at| cursor.get(&self.spool, at).map(|record| Reverse((record.clone(), number))))
                .transpose()
        };
        let mut heads = BinaryHeap::new();
        let mut sorted = Spool::new();
        let mut last = String::new();
        for number in 0..count {
            heads.extend(next(number)?);
        }
        while let Some(Reverse((record, number))) = heads.pop() {
            heads.extend(next(number)?);
            if record.order != last {
                last.clone_from(&record.order);
                sorted.push(record)?;
            }
        }
        Ok(Index(sorted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn many_runs_merge_in_the_order_of_a_walk() {
        let path = |n: u64| format!("/d{}{}{}", n % 7, ["/", ".", "-/"][n as usize % 3], n % 500);
        let mut sorter = Sorter::new();
        for n in (0..3_000).map(|n| n * 7_919 % 2_000) {
            sorter.push(Record { order: order_of(&path(n)), size: 0, modified: 0, inode: 0 }).unwrap();
        }
        let index = sorter.finish().unwrap();
        let wanted: BTreeSet<Vec<String>> =
            (0..2_000).map(|n| path(n).split('/').map(String::from).collect()).collect();
        let mut reader = index.reader();
        assert_eq!(index.len(), wanted.len());
        for (at, names) in wanted.iter().enumerate() {
            assert_eq!(reader.find(&names.join("/")).unwrap().map(|(at, _)| at), Some(at));
        }
        let below = reader.below("/d3", 0..index.len()).unwrap();
        assert_eq!(below.len(), wanted.iter().filter(|names| names[1] == "d3").count());
        assert!(!below.is_empty() && reader.find("/d3").unwrap().is_none());
    }
}
