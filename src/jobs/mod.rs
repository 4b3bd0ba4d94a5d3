//! This user's scheduled jobs, as `schedule`, `status` and the console change and show them. They are an
//! agent's configuration, which a timer runs.

pub(crate) mod assessment;
pub(crate) mod control;
pub(crate) mod machines;
pub(crate) mod record;
pub(crate) mod recovery;
pub(crate) mod save;
pub(crate) mod view;

mod credentials;
pub(crate) mod edit;
pub(crate) mod environment;
pub(crate) mod file;
pub(crate) mod identity;
mod timer;
