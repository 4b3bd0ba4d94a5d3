//! Object Lock, `--as-of` and the warning about encrypted sources.

mod attack;
mod detection;
mod locks;
mod site;
