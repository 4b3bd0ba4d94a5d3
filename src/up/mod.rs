//! A cluster on one machine, over the user's buckets and directories. `commands/up.rs` has the flow.

pub mod drain;
pub mod local;
pub mod read_prices;
pub mod recover;
pub mod supervisor;
pub mod update;

pub mod change;
pub mod layout;
pub mod probe;
pub mod unit;

mod rollback;
pub mod state;
