//! Ordinary mistakes and mishaps, none of which may lose data or pass as OK.

mod history;
mod omissions;
mod own_files;
mod restorable;
mod shards;
mod time;
mod topology;
