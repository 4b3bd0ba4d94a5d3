//! Buckets as the source of a backup and as the target of a restore.
//!
//! An object is stored as the file `/SCHEME/BUCKET/KEY`, and its headers as extended attributes.
//! Endpoints and credentials come from the URL's options, or from the provider's usual variables.

mod target;

mod upload;

mod compare;

mod source;

mod index;

mod url;

mod attributes;

#[doc(hidden)]
pub mod names;

pub use farshore_bucket::environment::Environment;
pub use source::BucketSource;
pub use target::BucketTarget;
pub use url::ObjectUrl;
