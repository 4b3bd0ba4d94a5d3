//! A directory on an SFTP server, as far as a node needs an `ObjectStore`.

mod files;

mod connection;

use crate::plain::{self, meta, unsupported};
use crate::sftp_address::SftpAddress;
use crate::shared::Shared;
use async_trait::async_trait;
use bytes::Bytes;
use connection::Connection;
use farshore_core::host::WallClock;
use farshore_core::host::real::SystemClock;
use farshore_core::units::DAY_MS;
use files::{PARTIAL, PIECE_BYTES, is_dir, length};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use openssh_sftp_client::metadata::MetaData;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// An unfinished upload of this age was cancelled or killed.
const ABANDONED_AFTER_MS: u64 = 2 * DAY_MS;

/// The client of a directory. The first request starts `ssh`. It has no multipart uploads and no conditional writes.
#[derive(Clone)]
pub struct Sftp {
    account: Arc<Account>,
    /// Empty for the home directory.
    root: String,
    /// The abandoned uploads that listings have found. Only a writer removes them.
    abandoned: Arc<Mutex<BTreeSet<String>>>,
}

/// On a slow link, small requests would wait for minutes behind the shards of the same session.
struct Account {
    small: Connection,
    large: Connection,
}

impl Sftp {
    /// All clients of one account share its two sessions.
    pub fn new(address: &SftpAddress) -> Self {
        static ACCOUNTS: Shared<Account> = Shared::new();
        let connection = || Connection::new(address.clone());
        let create = || Ok::<_, Infallible>(Account { small: connection(), large: connection() });
        let Ok(account) = ACCOUNTS.get_or_create(address.login_command(), create);
        Sftp { account, root: address.path.clone(), abandoned: Arc::default() }
    }

    /// Removes the directories that hold no file, also the top one.
    pub async fn remove_empty_dirs(&self) -> Result<()> {
        for dir in self.walk(Path::default()).await?.common_prefixes.iter().rev() {
            let path = &self.path_of(dir);
            let _ = self
                .account
                .small
                .run(|session| async move { session.sftp.fs().remove_dir(path).await })
                .await;
        }
        Ok(())
    }

    fn path_of(&self, name: &Path) -> String {
        let start = if self.root.is_empty() { "." } else { &self.root };
        if name.as_ref().is_empty() {
            start.into()
        } else {
            format!("{}/{name}", start.trim_end_matches('/'))
        }
    }

    fn connection_for(&self, bytes: u64) -> &Connection {
        if bytes > PIECE_BYTES as u64 { &self.account.large } else { &self.account.small }
    }

    async fn size_of(&self, name: &Path) -> Result<u64> {
        let path = &self.path_of(name);
        let size = self.account.small.run(|session| async move { session.size_of(path).await }).await?;
        size.ok_or_else(|| Error::NotFound { path: name.to_string(), source: "no such file".into() })
    }

    /// Only small files are read without a range.
    async fn read(&self, name: &Path, range: Option<Range<u64>>) -> Result<(u64, Bytes)> {
        let path = &self.path_of(name);
        let connection = self.connection_for(range.as_ref().map_or(0, |range| range.end - range.start));
        let range = &range.unwrap_or(0..u64::MAX);
        connection.run(|session| async move { session.read(path, range.clone()).await }).await
    }

    async fn remove(&self, path: &str) -> Result<()> {
        self.account.small.run(|session| async move { session.remove(path).await }).await
    }

    async fn entries(&self, dir: &Path) -> Result<ListResult> {
        let path = &self.path_of(dir);
        let listed = self.account.small.run(|session| async move {
            let sized = |(name, found): (String, MetaData)| {
                Ok((name, (!is_dir(&found)).then(|| length(&found)).transpose()?, found))
            };
            session.list(path).await?.into_iter().map(sized).collect::<Result<Vec<_>, _>>()
        });
        let mut all = empty_listing();
        for (name, size, found) in listed.await? {
            match (Path::parse(format!("{dir}/{name}")), size) {
                (_, Some(_)) if name.ends_with(PARTIAL) => {
                    self.abandoned().extend(is_abandoned(&name, &found).then(|| format!("{path}/{name}")));
                }
                (Ok(location), Some(size)) => all.objects.push(meta(location, size)),
                (Ok(location), None) => all.common_prefixes.push(location),
                // A node writes no such name.
                (Err(_), _) => {}
            }
        }
        Ok(all)
    }

    /// Everything below a directory. The directories start with that one, and each follows its parent.
    async fn walk(&self, top: Path) -> Result<ListResult> {
        let mut all = empty_listing();
        let mut open = vec![top];
        while let Some(dir) = open.pop() {
            let found = self.entries(&dir).await?;
            all.objects.extend(found.objects);
            all.common_prefixes.push(dir);
            open.extend(found.common_prefixes);
        }
        Ok(all)
    }

    fn abandoned(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.abandoned.lock().expect("lock poisoned")
    }
}

/// Another program's `.partial` file stays.
fn is_abandoned(name: &str, found: &MetaData) -> bool {
    let age_ms = |time: Duration| SystemClock.now_ms().saturating_sub(time.as_millis() as u64);
    name.contains(".shard.")
        && found.modified().is_some_and(|time| age_ms(time.as_duration()) > ABANDONED_AFTER_MS)
}

fn empty_listing() -> ListResult {
    ListResult { common_prefixes: Vec::new(), objects: Vec::new(), extensions: Default::default() }
}

#[async_trait]
impl ObjectStore for Sftp {
    async fn put_opts(&self, name: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if options.mode != PutMode::Overwrite {
            return unsupported("conditional writes");
        }
        let abandoned = self.abandoned().pop_first();
        if let Some(path) = abandoned {
            let _ = self.remove(&path).await;
        }
        let path = &self.path_of(name);
        let bytes = &Bytes::from(payload);
        let connection = self.connection_for(bytes.len() as u64);
        connection.run(|session| async move { session.write(path, bytes).await }).await?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unsupported("multipart uploads")
    }

    async fn get_opts(&self, name: &Path, options: GetOptions) -> Result<GetResult> {
        plain::get(name, options, self.size_of(name), |range| self.read(name, range)).await
    }

    fn delete_stream(&self, names: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let this = self.clone();
        let delete = move |name: Path| {
            let this = this.clone();
            async move { this.remove(&this.path_of(&name)).await.map(|()| name) }
        };
        names.and_then(delete).boxed()
    }

    fn list(&self, dir: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let dir = dir.cloned().unwrap_or_default();
        let listed = stream::once(async move { this.walk(dir).await });
        listed.map_ok(|found| stream::iter(found.objects).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, dir: Option<&Path>) -> Result<ListResult> {
        self.entries(&dir.cloned().unwrap_or_default()).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, _: CopyOptions) -> Result<()> {
        let (_, bytes) = self.read(from, None).await?;
        self.put_opts(to, bytes.into(), PutOptions::default()).await.map(drop)
    }
}

impl fmt::Display for Sftp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SFTP")
    }
}

impl fmt::Debug for Sftp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
