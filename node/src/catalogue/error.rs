//! Catalogue errors, after which this replica must stop. A refused command is not an error: it is a
//! reply, and every replica gives the same one.

use farshore_core::host::kv::{KvError, Table};

/// A failure to read or update the catalogue.
#[derive(Debug, thiserror::Error)]
pub enum CatalogueError {
    /// The store failed or returned a corrupt record. A voter that sees this gives up its vote.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A newer release wrote this row. Upgrade this node.
    #[error("a row of table {table} has unsupported version {version}; upgrade this node")]
    UnknownVersion {
        /// Table that holds the row.
        table: Table,
        /// The row's version byte.
        version: u8,
    },
    /// A row passes its checksum but does not decode as its table's type.
    #[error("a row of table {table} does not decode: {what}")]
    BadRow {
        /// Table that holds the row.
        table: Table,
        /// What is wrong.
        what: &'static str,
    },
    /// Two rows are inconsistent: a bug, or corruption that checksums cannot detect.
    #[error("the catalogue is inconsistent: {0}")]
    Torn(&'static str),
    /// The log index is not above the last applied index.
    #[error("log entry {index} is out of order: entry {applied} is already applied")]
    OutOfOrder {
        /// Index of the rejected entry.
        index: u64,
        /// Index of the last applied entry.
        applied: u64,
    },
    /// Another transaction committed, or an image was installed, since this transaction began.
    #[error("the catalogue was modified during the transaction")]
    Conflict,
    /// The cluster's feature level is above what this node supports or is configured to allow.
    #[error(
        "the cluster is at feature level {cluster} and this node can do {own}: update its program, or raise \
         `feature_level_max` in its configuration"
    )]
    Level {
        /// The cluster's feature level.
        cluster: u32,
        /// This node's highest feature level.
        own: u32,
    },
    /// Another image is already being staged.
    #[error("another catalogue image is being installed")]
    Staging,
    /// An image failed validation. Nothing was installed.
    #[error("catalogue image refused: {0}")]
    BadImage(String),
}
