//! `setup`, `schedule` and `status` on one machine, with no daemon.

mod away;
mod deleted;
mod disaster;
mod guide;
mod in_place;
mod job_context;
mod job_results;
mod job_safety;
mod last_state;
mod left_out;
mod machines;
mod maintenance;
mod next_steps;
mod on_demand;
mod preview;
mod refusals;
mod schedule;
mod secrets;
mod serving;
mod sftp;
mod system;
mod words;
