//! Flags of `farshore init`.

use clap::{Args, ValueEnum};

#[derive(Args, Debug)]
pub struct InitArgs {
    /// Failures to survive: "1 region", "1 region + 1 node", "2 regions", "1 provider" [default: "1
    /// provider" if the nodes allow it, else "1 region"]
    #[arg(long, env = "FARSHORE_SURVIVE", value_name = "GOAL")]
    pub survive: Option<String>,
    #[command(flatten)]
    pub layout: LayoutArgs,
}

/// The flags that decide how many catalogue rows a repository needs.
#[derive(Args, Debug, Default)]
pub struct LayoutArgs {
    /// Start from these chunk and pack sizes
    #[arg(long, value_name = "NAME")]
    pub preset: Option<Preset>,
    /// Mean size of a chunk, a power of two from 64K to 2M. Larger chunks make the catalogue smaller
    /// and deduplication coarser [default: 1M]
    #[arg(long, value_name = "SIZE")]
    pub chunk_size: Option<String>,
    /// Size at which a pack is closed, from 1M to 56M. A backup holds several packs in memory
    /// [default: 32M]
    #[arg(long, value_name = "SIZE")]
    pub target_pack_size: Option<String>,
    /// Store each small file as a chunk of its own. Similar hosts then share more data, and the
    /// catalogue is larger
    #[arg(long)]
    pub no_bundles: bool,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Preset {
    /// 1M chunks and 32M packs
    Default,
    /// 2M chunks and 56M packs, for hundreds of terabytes
    Large,
}
