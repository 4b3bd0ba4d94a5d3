//! Released names of the repository modules.
