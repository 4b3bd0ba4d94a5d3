//! Encoding and decoding of rows, including old versions. An unknown version is a typed error.

use super::error::CatalogueError;
use super::tables::{Key, Rows};
use farshore_core::host::kv::Table;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Encodes a row's payload in the current version.
pub(crate) fn encode<R: Rows>(value: &R::Value) -> Result<Vec<u8>, CatalogueError> {
    to_bytes(R::TABLE, value)
}

/// Decodes a row's payload of any known version.
pub(crate) fn decode<R: Rows>(version: u8, payload: &[u8]) -> Result<R::Value, CatalogueError> {
    match version {
        1 => from_bytes(R::TABLE, payload),
        version => Err(CatalogueError::UnknownVersion { table: R::TABLE, version }),
    }
}

/// Decodes a key whose generation prefix has been removed.
pub(crate) fn decode_key<R: Rows>(bytes: &[u8]) -> Result<R::Key, CatalogueError> {
    R::Key::read(bytes).ok_or(CatalogueError::BadRow { table: R::TABLE, what: "invalid key" })
}

fn to_bytes<T: Serialize>(table: Table, value: &T) -> Result<Vec<u8>, CatalogueError> {
    postcard::to_vec(value).map_err(|_| CatalogueError::BadRow { table, what: "value cannot be encoded" })
}

fn from_bytes<T: DeserializeOwned>(table: Table, payload: &[u8]) -> Result<T, CatalogueError> {
    match postcard::take_from_bytes(payload) {
        Ok((value, [])) => Ok(value),
        Ok(_) => Err(CatalogueError::BadRow { table, what: "trailing bytes" }),
        Err(_) => Err(CatalogueError::BadRow { table, what: "invalid value" }),
    }
}

/// Checks that the key and value of an untrusted row decode.
pub(crate) fn check_row(table: Table, key: &[u8], version: u8, payload: &[u8]) -> Result<(), CatalogueError> {
    use super::tables::*;
    fn check<R: Rows>(key: &[u8], version: u8, payload: &[u8]) -> Result<(), CatalogueError> {
        decode_key::<R>(key)?;
        decode::<R>(version, payload).map(drop)
    }
    match table {
        1 if HeadKey::read(key).is_some() => check::<Heads>(key, version, payload),
        1 if StateKey::read(key).is_some() => check::<States>(key, version, payload),
        1 => check::<Notes>(key, version, payload),
        2 => check::<Nodes>(key, version, payload),
        3 => check::<Repos>(key, version, payload),
        4 => check::<RepoNames>(key, version, payload),
        5 => check::<Sessions>(key, version, payload),
        6 => check::<Packs>(key, version, payload),
        7 => check::<PackIds>(key, version, payload),
        8 => check::<Stripes>(key, version, payload),
        9 => check::<Chunks>(key, version, payload),
        10 => check::<NextOrdinals>(key, version, payload),
        11 => check::<OrdinalPacks>(key, version, payload),
        12 => check::<Snapshots>(key, version, payload),
        13 => check::<Holders>(key, version, payload),
        14 => check::<UnderTargets>(key, version, payload),
        15 => check::<Condemneds>(key, version, payload),
        32 => check::<LiveSets>(key, version, payload),
        33 => check::<PackChunks>(key, version, payload),
        34 => check::<PackOrdinals>(key, version, payload),
        35 => check::<CondemnedPacks>(key, version, payload),
        36 => check::<Segments>(key, version, payload),
        37 => check::<Trash>(key, version, payload),
        38 => check::<Marks>(key, version, payload),
        39 => check::<Settings>(key, version, payload),
        40 => check::<Ended>(key, version, payload),
        41 => check::<Exports>(key, version, payload),
        42 => check::<Audits>(key, version, payload).or_else(|_| check::<Events>(key, version, payload)),
        43 => check::<NodeLevels>(key, version, payload),
        44 => check::<Intents>(key, version, payload),
        45 => check::<Incarnations>(key, version, payload),
        46 => check::<Recodings>(key, version, payload),
        47 => check::<Migrations>(key, version, payload),
        48 => check::<Moveds>(key, version, payload),
        49 => check::<Verifications>(key, version, payload),
        50 => check::<VerifiedStripes>(key, version, payload),
        51 => check::<Upkeeps>(key, version, payload),
        52 => check::<Clients>(key, version, payload),
        53 => check::<Jobs>(key, version, payload),
        54 => check::<Quotas>(key, version, payload),
        55 => check::<LiveParts>(key, version, payload),
        56 => check::<LivePartRefs>(key, version, payload),
        57 => check::<SessionParts>(key, version, payload),
        58 => check::<Clocks>(key, version, payload),
        59 => check::<Graces>(key, version, payload),
        60 => check::<PolicySources>(key, version, payload),
        61 => check::<Dates>(key, version, payload),
        62 => check::<Duplicates>(key, version, payload),
        63 => check::<Members>(key, version, payload),
        64 => check::<MemberHeads>(key, version, payload),
        65 => check::<Findings>(key, version, payload),
        66 => check::<JobDetails>(key, version, payload),
        67 => check::<LastEncrypted>(key, version, payload),
        68 => check::<Admissions>(key, version, payload),
        _ => Err(CatalogueError::BadRow { table, what: "no such table" }),
    }
}
