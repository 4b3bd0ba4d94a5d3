//! Tests of the parser as a whole.

mod documented;
mod released;
