//! `up` and `setup`, on the cluster of `farshore_sdk::up`. `run` has the flow.

pub mod run;

mod host;

mod drain;

pub mod flags;
pub mod labels;
pub mod sheet;
pub mod unit;

mod inventory;
