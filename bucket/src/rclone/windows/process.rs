//! rclone is reached through a Unix socket, so it never starts on Windows.

use crate::environment::Environment;
use reqwest::{Method, RequestBuilder};
use std::convert::Infallible;
use std::io;
use std::path::Path;
use tokio::sync::OnceCell;

pub(super) const STORE: &str = "";

pub(super) struct Process {
    never: Infallible,
    pub logged_in: OnceCell<()>,
}

impl Process {
    pub(crate) async fn start(_: &str, _: &Environment) -> io::Result<Self> {
        Err(io::Error::other(
            "rclone: is not available on Windows; give the directory of `rclone mount` or of a copy",
        ))
    }
    pub(crate) async fn last_words(&self) -> String {
        match self.never {}
    }
    pub(crate) fn is_running(&self) -> bool {
        match self.never {}
    }
    pub(crate) fn dir(&self) -> &Path {
        match self.never {}
    }
    pub(crate) fn request(&self, _: Method, _: &str) -> RequestBuilder {
        match self.never {}
    }
}
