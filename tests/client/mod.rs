//! Backups, restores and the other commands of a client.

mod agent;
mod browse;
mod bundles;
mod cache;
pub mod console;
mod drill;
mod fidelity;
mod filters;
mod import;
mod in_place;
mod keys;
mod library;
pub mod notifications;
mod output;
mod put_only;
mod retention;
mod sdk;
mod selection;
mod signals;
mod sources;
mod trace;
mod typed_input;
