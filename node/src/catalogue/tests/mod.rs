//! Tests of the whole catalogue, most of them against a simple model of it.

mod audit;
mod bounds;
mod commands;
mod compare;
mod departures;
mod example;
mod fixture;
mod history;
mod live_parts;
mod model;
mod operations;
mod outline;
