//! The flags that read stores without a cluster: `--store`, `--as-of` and `--history`.

use crate::args::Global;
use crate::exit::Exit;
use crate::input::cache;
use crate::output::zone;
use farshore_sdk::Stores;

/// The value of `--as-of`, in Unix milliseconds.
pub fn as_of_ms(global: &Global) -> Result<Option<u64>, Exit> {
    let parsed = global.as_of.as_deref().map(zone::parse_time).transpose();
    parsed.map_err(|why| Exit::failure(format!("--as-of: {why}")))
}

/// The stores of `--store`.
pub fn stores(global: &Global) -> Result<Stores, Exit> {
    let stores = as_of_ms(global)?.into_iter().fold(Stores::new(&global.stores)?, Stores::as_of);
    let stores = global.machine.iter().fold(stores, Stores::machine);
    let stores = match cache::selected(global)? {
        Some(cache) => stores.with_cache(&cache, cache::max_bytes(global)),
        None => stores,
    };
    Ok(global.history.iter().fold(stores, Stores::history))
}
