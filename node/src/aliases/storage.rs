//! Released names of the storage modules.
