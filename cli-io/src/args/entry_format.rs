//! Flags that format entries, shared by `ls` and `find`.

use clap::Args;

/// How `ls` and `find` print an entry.
#[derive(Args, Debug)]
pub struct EntryFormat {
    /// Long listing: mode, owner, size, time
    #[arg(short, long)]
    pub long: bool,
    /// With --long: sizes in KiB, MiB and so on
    #[arg(long)]
    pub human_readable: bool,
}
