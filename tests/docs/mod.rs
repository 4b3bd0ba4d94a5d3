//! The manual's commands and the deployment files work as written.

mod deploy;
mod format;
mod manual;
mod runbook;
mod transcript;
mod tutorials;
