//! `up` and `setup`, on the cluster of `farshore_sdk::up`. `run` has the flow.

pub(crate) mod run;

mod host;

mod drain;
mod recover;

pub(crate) mod flags;
pub(crate) mod labels;
pub(crate) mod sheet;
pub mod unit;

mod inventory;
mod rollback;
