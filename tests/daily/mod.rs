//! `setup`, `schedule` and `status` on one machine, with no daemon.

mod away;
mod maintenance;
mod next_steps;
mod on_demand;
mod schedule;
mod serving;
