//! Running clusters: their failures, changes and recoveries.

mod damage;
mod disaster;
mod end_to_end;
mod fleet;
mod full;
mod join;
mod kill_nine;
mod logs;
mod lost_keys;
mod machines;
mod migrate;
mod one_process;
mod outages;
mod predictions;
mod providers;
mod recode;
mod sessions;
pub mod up;
