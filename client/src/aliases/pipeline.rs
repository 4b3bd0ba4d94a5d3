//! Released names of the pipeline modules.
