//! The options of a local directory as a target.

use super::accounts::{AccountNames, Accounts};
use super::shared::Shared;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How files are written into the target directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WriteMode {
    /// Leave runs of zeros as holes, even where there is space for them.
    pub sparse: bool,
    /// Keep unfinished files for the next restore to resume. Those of a killed process remain in
    /// any case.
    pub keep_begun: bool,
    /// Look up the names of owners and ACL entries on this machine, even if the target belongs to another
    /// system, or gets the saved accounts.
    pub owners_by_name: bool,
    /// Give owners and ACL entries their saved numbers, even if other accounts have those now.
    pub owners_by_number: bool,
}

impl WriteMode {
    /// The accounts by which owners are restored in a directory. It blocks.
    pub(crate) fn accounts(self, dir: &Path) -> Accounts {
        if self.owners_by_name {
            Accounts::read("/")
        } else if self.owners_by_number {
            Accounts::default()
        } else {
            Accounts::of_system_at(dir)
        }
    }
}

/// Selects extended attributes by name.
pub type XattrFilter = Arc<dyn Fn(&[u8]) -> bool + Send + Sync>;

/// Options in addition to [`WriteMode`].
#[derive(Clone, Default)]
pub struct TargetOptions {
    /// Write only the differing blocks into existing files, instead of replacing them by new ones.
    /// An interrupted restore then leaves a file that mixes old and new. A file with several
    /// names is still replaced.
    pub in_place: bool,
    /// Extended attributes that it rejects are neither set nor removed.
    pub xattr_filter: Option<XattrFilter>,
    /// Further files that count as the live settings of Farshore.
    pub settings: Vec<PathBuf>,
    /// The names of the users and groups in the snapshot's ACLs.
    pub(crate) acl_names: AccountNames,
    /// What is restored, as `ID:PATH`.
    pub(crate) spec: Option<PathBuf>,
    /// Whether the directory was created for this restore.
    pub(crate) is_new: bool,
    pub(crate) shared: Arc<Shared>,
}
