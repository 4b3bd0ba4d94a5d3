//! Conversions between wire messages and core types. All incoming lengths, limits, names and codes
//! are validated here, once, so that a core value is always valid. This module does no I/O.

pub mod build;

pub mod catalogue;

pub mod retention;

pub mod jobs;

pub mod upkeep;

pub mod raft;

pub mod shard;

pub mod common;

use crate::status::ApiError;
use farshore_core::erasure::BadScheme;
use farshore_core::id::BadId;
use farshore_core::topology::BadName;

impl From<BadId> for ApiError {
    fn from(e: BadId) -> Self {
        ApiError::Invalid(e.to_string())
    }
}
impl From<BadScheme> for ApiError {
    fn from(e: BadScheme) -> Self {
        ApiError::Invalid(e.to_string())
    }
}
impl From<BadName> for ApiError {
    fn from(e: BadName) -> Self {
        ApiError::Invalid(e.to_string())
    }
}

/// Unwraps a required message field.
pub fn required<T>(field: Option<T>, what: &str) -> Result<T, ApiError> {
    field.ok_or_else(|| ApiError::Invalid(format!("{what} is missing")))
}

/// Fails if `count` exceeds `max`. Call it before processing the items.
pub fn at_most(count: usize, max: usize, what: &str) -> Result<(), ApiError> {
    if count > max {
        return Err(ApiError::Invalid(format!("{count} {what} are more than the {max} allowed")));
    }
    Ok(())
}

/// Converts bytes to an array of exactly `N`.
pub fn exactly<const N: usize>(bytes: &[u8], what: &str) -> Result<[u8; N], ApiError> {
    bytes.try_into().map_err(|_| ApiError::Invalid(format!("{what} must have {N} bytes")))
}

/// Converts a list of at most `max` wire values.
pub fn list<W, C>(
    wire: Vec<W>,
    max: usize,
    what: &str,
    each: impl FnMut(W) -> Result<C, ApiError>,
) -> Result<Vec<C>, ApiError> {
    at_most(wire.len(), max, what)?;
    wire.into_iter().map(each).collect()
}

/// Narrows an integer that has a wider type on the wire.
fn narrow<T: TryFrom<u32>>(wide: u32, what: &str) -> Result<T, ApiError> {
    T::try_from(wide).map_err(|_| ApiError::Invalid(format!("{what} {wide} is out of range")))
}

#[cfg(test)]
mod tests;
