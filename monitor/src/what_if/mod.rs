//! The predicted effect of an outage, for `cluster what-if` and the web console.

pub mod prediction;
pub mod text;
