//! Released names of the maintain modules.
