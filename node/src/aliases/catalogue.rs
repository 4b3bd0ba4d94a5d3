//! Released names of the catalogue modules.
