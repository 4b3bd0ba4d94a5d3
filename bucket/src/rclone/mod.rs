//! A store behind the installed `rclone`, as far as a node needs an `ObjectStore`.
//!
//! It uses the remote control API. `serve restic` lists no directories and destroys a file that it
//! fails to overwrite, and the other servers cache listings, which would hide another owner.

mod api;
mod errors;

#[cfg_attr(windows, path = "windows/process.rs")]
mod process;

use crate::environment::Environment;
use crate::plain::{self, meta, unsupported};
use crate::shared::Shared;
use api::Api;
use async_trait::async_trait;
use farshore_core::limits::BUCKET_SLOT_BYTES_MAX;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use process::STORE;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::fmt;
use std::sync::Arc;

/// Ends the name of an unfinished upload, rclone's own ones too.
const PARTIAL: &str = ".partial";

/// Whether rclone gets this environment variable. Others, such as `RCLONE_DRY_RUN` or a filter,
/// would make it skip writes or hide files.
pub fn is_variable(name: &str) -> bool {
    let starts = ["CONFIG", "PASSWORD_COMMAND", "BWLIMIT", "TPSLIMIT", "CA_CERT", "SFTP_", "WEBDAV_"];
    name.strip_prefix("RCLONE_").is_some_and(|name| starts.iter().any(|start| name.starts_with(start)))
}

/// The client of a remote.
#[derive(Clone)]
pub struct Rclone(Arc<Api>);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Item {
    path: String,
    size: i64,
    is_dir: bool,
}

#[derive(Deserialize)]
struct Stat {
    item: Option<Item>,
}

#[derive(Deserialize)]
struct Listing {
    list: Vec<Item>,
}

impl Rclone {
    /// All clients of one remote share a process. Two would each spend the same OAuth refresh token.
    pub fn shared(remote: &str, env: &Environment) -> Self {
        static APIS: Shared<Api> = Shared::new();
        let variables = Vec::from_iter(env.0.iter().filter(|(name, _)| is_variable(name)));
        let Ok(api) = APIS
            .get_or_create(format!("{remote} {variables:?}"), || Ok::<_, Infallible>(Api::new(remote, env)));
        Rclone(api)
    }

    /// Whether the remote lists many directories with one request.
    pub async fn lists_recursively(&self) -> Result<bool> {
        Ok(self.0.call::<Value>("fsinfo", json!({"fs": STORE})).await?["Features"]["ListR"] == true)
    }

    /// Removes the directories that hold no file, also the top one.
    pub async fn remove_empty_dirs(&self) -> Result<()> {
        match self.0.call("rmdirs", json!({"fs": STORE, "remote": ""})).await {
            Err(Error::NotFound { .. }) => Ok(()),
            removed => removed.map(|IgnoredAny| ()),
        }
    }

    async fn size_of(&self, name: &Path) -> Result<u64> {
        let Stat { item } = self.0.call("stat", query(name, "filesOnly", true)).await?;
        let missing = || Error::NotFound { path: name.to_string(), source: "no such file".into() };
        Ok(item.ok_or_else(missing)?.size.max(0) as u64)
    }

    async fn entries(&self, dir: Path, recurse: bool) -> Result<ListResult> {
        let items = match self.0.call("list", query(&dir, "recurse", recurse)).await {
            Err(Error::NotFound { .. }) => Vec::new(),
            listed => listed.map(|Listing { list }| list)?,
        };
        let mut found =
            ListResult { common_prefixes: Vec::new(), objects: Vec::new(), extensions: Default::default() };
        for item in items.iter().filter(|item| !item.path.ends_with(PARTIAL)) {
            match Path::parse(&item.path) {
                Ok(path) if item.is_dir => found.common_prefixes.push(path),
                Ok(path) => found.objects.push(meta(path, item.size.max(0) as u64)),
                // A node writes no such name.
                Err(_) => {}
            }
        }
        Ok(found)
    }

    /// Whether rclone overwrites a file in place, and deletes it on a failure, as it does on WebDAV.
    async fn needs_rename(&self) -> Result<bool> {
        let info: Value = self.0.call("fsinfo", json!({"fs": STORE})).await?;
        let has = |feature: &str| info["Features"][feature] == true;
        Ok(has("Move")
            && !["PartialUploads", "DuplicateFiles", "BucketBased", "ChangeNotify"].into_iter().any(has))
    }

    /// Replaces a small file, such as the ownership marker, which must survive a failed write.
    async fn replace(&self, name: &str, payload: PutPayload) -> Result<()> {
        let partial = format!("{name}{PARTIAL}");
        self.0.upload(&partial, payload.clone()).await?;
        // rclone would otherwise delete the destination first.
        let arguments = json!({
            "srcFs": STORE, "srcRemote": partial, "dstFs": STORE, "dstRemote": name, "_config": {"NoCheckDest": true}
        });
        if self.0.try_call("movefile", arguments).await.is_err() {
            self.0.upload(name, payload).await?;
            let _ = self.0.try_call("deletefile", json!({"fs": STORE, "remote": partial})).await;
        }
        Ok(())
    }
}

fn query(name: &Path, option: &str, value: bool) -> Value {
    json!({"fs": STORE, "remote": name.as_ref(), "opt": {option: value, "noModTime": true, "noMimeType": true}})
}

#[async_trait]
impl ObjectStore for Rclone {
    async fn put_opts(&self, name: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        if options.mode != PutMode::Overwrite {
            return unsupported("conditional writes");
        }
        if payload.content_length() as u64 <= BUCKET_SLOT_BYTES_MAX && self.needs_rename().await? {
            self.replace(name.as_ref(), payload).await?;
        } else {
            self.0.upload(name.as_ref(), payload).await?;
        }
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        unsupported("multipart uploads")
    }

    async fn get_opts(&self, name: &Path, options: GetOptions) -> Result<GetResult> {
        plain::get(name, options, self.size_of(name), |range| self.0.download(name.as_ref(), range)).await
    }

    fn delete_stream(&self, names: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let api = self.0.clone();
        let delete = move |name: Path| {
            let api = api.clone();
            let arguments = json!({"fs": STORE, "remote": name.as_ref()});
            async move { api.call("deletefile", arguments).await.map(|IgnoredAny| name) }
        };
        names.and_then(delete).boxed()
    }

    fn list(&self, dir: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let this = self.clone();
        let dir = dir.cloned().unwrap_or_default();
        let listed = stream::once(async move { this.entries(dir, true).await });
        listed.map_ok(|found| stream::iter(found.objects).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, dir: Option<&Path>) -> Result<ListResult> {
        self.entries(dir.cloned().unwrap_or_default(), false).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, _: CopyOptions) -> Result<()> {
        let (_, bytes) = self.0.download(from.as_ref(), None).await?;
        self.put_opts(to, bytes.into(), PutOptions::default()).await.map(drop)
    }
}

impl fmt::Display for Rclone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("rclone")
    }
}

impl fmt::Debug for Rclone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
