//! The fleet model: a statistical discrete-event simulation of thousands of nodes over years. It
//! moves no data. The only product code it runs is policy and placement from `farshore_core` and
//! the repair order from `farshore_node::plan`.
//!
//! It follows one group of stripes per copyset through node, disk, burst, region and provider failures.
//! It omits latent errors, source bandwidth and client load. Rare losses are estimated by importance
//! sampling: failures are forced on one group, and a likelihood ratio corrects for that. Fleets wider
//! than four stripes are scaled down for this, so their result is a range.
//!
//! `--agree` checks the model against the closed forms of `farshore_core::reliability` where their
//! assumptions hold, and fails beyond 4.5 standard errors. Elsewhere it measures their error. Modules
//! are listed top-down.

pub mod report;

pub mod agree;

pub mod estimate;

pub mod life;

mod scheduler;

mod forcing;

mod state;

pub mod crew;

pub mod tilt;

pub mod stats;

pub mod groups;

pub mod queue;

pub mod dice;

pub mod spec;
