//! Requests to the agent that has a state directory. Each is an empty file, so it also reaches an agent
//! that starts later.

use crate::exit::Exit;
use farshore_core::os;
use farshore_sdk::files;
use std::path::{Path, PathBuf};

pub(crate) const DIR: &str = "requests";

pub struct Request(PathBuf);

impl Request {
    pub(super) fn named(state: &Path, name: &str) -> Self {
        Request(state.join(DIR).join(name))
    }

    /// A request to read the configuration again.
    pub fn reload(state: &Path) -> Self {
        Request::named(state, "reload")
    }

    pub fn submit(&self) -> Result<(), Exit> {
        self.0.parent().map_or(Ok(()), files::make_dir)?;
        fs_err::write(&self.0, "").map_err(Exit::failure)
    }

    /// A request that cannot be removed does not count, or it would be served forever.
    pub fn is_pending(&self) -> bool {
        self.0.exists() && self.0.parent().is_some_and(|dir| os::check_writable(dir).is_ok())
    }

    /// Removes the request, and returns whether it was there.
    pub fn take(&self) -> bool {
        std::fs::remove_file(&self.0).is_ok()
    }
}
