//! A cluster on one machine, over the user's buckets and directories. `run` has the flow.

pub(crate) mod run;

mod host;

pub mod drain;
pub mod local;
pub mod read_prices;
pub mod recover;
pub mod supervisor;
pub mod update;

pub mod change;
pub mod layout;
mod line;
pub mod probe;
pub(crate) mod sheet;
pub mod unit;

mod rollback;
pub mod state;
