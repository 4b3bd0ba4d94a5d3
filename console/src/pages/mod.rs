//! One module for each page or large part of one.

pub mod changes;
pub mod completion;
pub mod download;
pub mod drills;
pub mod files;
pub mod job;
pub mod job_actions;
pub mod job_form;
pub mod jobs;
mod kept;
mod location;
pub mod outage;
pub mod overview;
pub mod restore;
pub mod search;
pub mod size_chart;
pub mod snapshots;
pub mod task;
mod timeline;
mod topology;
pub mod unlock;
pub mod usage;
pub mod versions;
