//! Released names of the consensus modules.
