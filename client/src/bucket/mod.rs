//! Buckets as the source of a backup and as the target of a restore.
//!
//! An object is stored as the file `/SCHEME/BUCKET/KEY`, and its headers as extended attributes.
//! Endpoints and credentials come from the URL's options, or from the provider's usual variables.
//!
//! On Google, a change of metadata alone may need `--force`. `Expires`, and the `Cache-Control` values
//! `private, max-age=0` and `public, max-age=3600`, are Google's own and are not saved.
//!
//! An existing object of the right size is read and compared, and kept if it is equal. With `--resume` or
//! `--overwrite if-changed`, the ETag that the backup saw is enough. `--verify` reads every object back,
//! and also finds missing, extra and changed headers. `--delete` removes nothing if the snapshot or the
//! restore is incomplete. An object that differs from the snapshot is replaced or deleted only with
//! `--overwrite always`.
//!
//! A failed or interrupted upload is aborted. One that a killed process left is aborted when that object
//! is restored again.

mod target;

mod upload;

mod compare;

mod source;

mod index;

mod url;

mod attributes;

pub mod names;

pub use farshore_bucket::environment::Environment;
pub(crate) use source::BucketSource;
pub(crate) use target::BucketTarget;
pub use url::ObjectUrl;
