//! The fleet model: a statistical discrete-event simulation of thousands of nodes over years. It
//! moves no data. The only product code it runs is policy and placement from `farshore_core` and
//! the repair order from `farshore_node::plan`.
//!
//! The model is checked against the closed forms of `farshore_core::reliability` where their
//! assumptions hold. Elsewhere it measures their error. Modules are listed top-down.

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
