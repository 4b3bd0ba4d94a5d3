//! Flags of `farshore cache`.

use clap::Args;
use farshore_core::limits::LOCAL_CACHE_UNUSED_DAYS;

#[derive(Args, Debug)]
pub struct CacheArgs {
    /// Remove the old caches
    #[arg(long)]
    pub cleanup: bool,
    /// A cache is old if it was not used for this many days
    #[arg(long, value_name = "DAYS", default_value_t = LOCAL_CACHE_UNUSED_DAYS)]
    pub max_age: u64,
    /// Do not measure the size of the caches
    #[arg(long)]
    pub no_size: bool,
}
