//! Tests of the parser as a whole.

mod documented;
mod help;
mod reference;
mod released;
