//! The byte format of one part of a catalogue export (docs/reference/format/export.md).
//!
//! A record is a row or a log entry; the exporter and recovery interpret it. Parts are read from
//! disk during disaster recovery, so everything is validated before use.

use super::image::ImageRow;
use super::tables::StateHash;
use bytes::Bytes;
use farshore_core::id::{ClusterId, ExportId, sum_parts};
use farshore_core::limits::{
    EXPORT_LARGE_PART_BYTES, EXPORT_PART_BYTES, EXPORT_PARTS_MAX, EXPORT_SMALL_PARTS, PACK_BYTES_MAX,
};

const MAGIC: [u8; 8] = *b"FSEXPRT\0";
const VERSION: u16 = 1;
/// Length of the header that precedes the records.
pub const PART_HEADER_BYTES: usize = 128;
const CHECKSUM_BYTES: usize = 16;
const FLAG_BASE: u8 = 1;
const FLAG_LAST: u8 = 2;

/// Describes a part and the export it belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PartHeader {
    /// The cluster whose catalogue was exported.
    pub cluster: ClusterId,
    /// The export's id.
    pub export: ExportId,
    /// True for a full export (base), false for an increment of log entries.
    pub base: bool,
    /// True for the export's last part.
    pub last: bool,
    /// The part's position in the export, from 0.
    pub number: u32,
    /// Last log entry before the export; 0 for a base.
    pub from: u64,
    /// Last log entry in the export.
    pub to: u64,
    /// Catalogue time after that entry.
    pub time_ms: u64,
    /// State hash after that entry.
    pub state_hash: StateHash,
    /// Number of snapshots at that entry, for display.
    pub snapshots: u64,
    /// Number of packs at that entry, for display.
    pub packs: u64,
    /// Era (recovery epoch) of the log. Log indices are reused after a recovery.
    pub era: u32,
    /// Tag of the export that ends at `from`, or zeros for none. Only this link identifies the
    /// history that a later era continues.
    pub after: ExportTag,
}

/// A prefix of an export's id.
pub type ExportTag = [u8; 12];

/// The tag by which other exports refer to this one.
pub(crate) fn export_tag(export: ExportId) -> ExportTag {
    let [tag @ .., _, _, _, _] = export.0;
    tag
}

/// Why bytes are not a valid part.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadPart {
    /// Truncated.
    #[error("it is truncated")]
    Short,
    /// Not an export part.
    #[error("its magic bytes are wrong")]
    Magic,
    /// Written by a later release.
    #[error("its version {0} is newer than this program")]
    Version(u16),
    /// Corrupt.
    #[error("its checksum is wrong")]
    Checksum,
    /// The header or the record framing is invalid.
    #[error("it is not valid: {0}")]
    Field(&'static str),
}

impl PartHeader {
    fn encode(&self, body: usize) -> [u8; PART_HEADER_BYTES] {
        let mut out = [0; PART_HEADER_BYTES];
        out[0..8].copy_from_slice(&MAGIC);
        out[8..10].copy_from_slice(&VERSION.to_le_bytes());
        out[10] = if self.base { FLAG_BASE } else { 0 } | if self.last { FLAG_LAST } else { 0 };
        out[12..16].copy_from_slice(&self.number.to_le_bytes());
        out[16..32].copy_from_slice(self.cluster.as_bytes());
        out[32..48].copy_from_slice(self.export.as_bytes());
        for (at, number) in [(48, self.from), (56, self.to), (64, self.time_ms), (88, self.snapshots)] {
            out[at..at + 8].copy_from_slice(&number.to_le_bytes());
        }
        out[72..88].copy_from_slice(&self.state_hash.0);
        out[96..104].copy_from_slice(&self.packs.to_le_bytes());
        out[104..112].copy_from_slice(&(body as u64).to_le_bytes());
        out[112..116].copy_from_slice(&self.era.to_le_bytes());
        out[116..128].copy_from_slice(&self.after);
        out
    }

    /// Parses the header and returns it with the length of the records. The checksum is not
    /// verified, so use the result only to select parts.
    pub(crate) fn peek(bytes: &[u8]) -> Result<(Self, u64), BadPart> {
        let bytes: &[u8; PART_HEADER_BYTES] = bytes.first_chunk().ok_or(BadPart::Short)?;
        if bytes[0..8] != MAGIC {
            return Err(BadPart::Magic);
        }
        let version = u16::from_le_bytes([bytes[8], bytes[9]]);
        if version != VERSION {
            return Err(BadPart::Version(version));
        }
        let number = |at| u64::from_le_bytes(field(bytes, at));
        let header = PartHeader {
            cluster: ClusterId(field(bytes, 16)),
            export: ExportId(field(bytes, 32)),
            base: bytes[10] & FLAG_BASE != 0,
            last: bytes[10] & FLAG_LAST != 0,
            number: u32::from_le_bytes(field(bytes, 12)),
            from: number(48),
            to: number(56),
            time_ms: number(64),
            state_hash: StateHash(field(bytes, 72)),
            snapshots: number(88),
            packs: number(96),
            // Parts that predate this field hold zeros, which means era 0.
            era: u32::from_le_bytes(field(bytes, 112)),
            after: field(bytes, 116),
        };
        if bytes[10] & !(FLAG_BASE | FLAG_LAST) != 0 || bytes[11] != 0 {
            return Err(BadPart::Field("reserved bits are not zero"));
        }
        if header.number as usize >= EXPORT_PARTS_MAX || header.from > header.to {
            return Err(BadPart::Field("part number or log entries out of bounds"));
        }
        if header.base && (header.from != 0 || header.after != ExportTag::default()) {
            return Err(BadPart::Field("a base must not have a predecessor"));
        }
        Ok((header, number(104)))
    }
}

/// `N` bytes at `at`; only called with constants that lie inside a header.
fn field<const N: usize>(bytes: &[u8; PART_HEADER_BYTES], at: usize) -> [u8; N] {
    let mut out = [0; N];
    out.copy_from_slice(&bytes[at..at + N]);
    out
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    sum_parts(&[b"farshore catalogue export part", bytes])
}

/// Builds a part record by record.
pub struct PartBuilder {
    bytes: Vec<u8>,
}

impl Default for PartBuilder {
    fn default() -> Self {
        PartBuilder { bytes: vec![0; PART_HEADER_BYTES] }
    }
}

impl PartBuilder {
    /// Appends one record, given as slices to concatenate.
    pub fn push(&mut self, record: &[&[u8]]) {
        let len: usize = record.iter().map(|piece| piece.len()).sum();
        self.bytes.extend_from_slice(&(len as u32).to_le_bytes());
        record.iter().for_each(|piece| self.bytes.extend_from_slice(piece));
    }
    /// Adds a row of an image.
    pub fn push_row(&mut self, row: &ImageRow) {
        let key_len = (row.key.len() as u16).to_le_bytes();
        self.push(&[&[row.table], &key_len, &row.key, &row.value]);
    }
    /// Whether the part has reached the size limit for part `number`.
    pub fn is_full(&self, number: u32) -> bool {
        let is_small = number < EXPORT_SMALL_PARTS;
        self.bytes.len() >= if is_small { EXPORT_PART_BYTES } else { EXPORT_LARGE_PART_BYTES }
    }
    /// Current length in bytes, including the header.
    #[expect(clippy::len_without_is_empty, reason = "nothing asks that")]
    pub fn len(&self) -> usize {
        self.bytes.len()
    }
    /// Writes the header and checksum, and returns the finished part.
    pub fn close(mut self, header: &PartHeader) -> Bytes {
        let body = self.bytes.len() - PART_HEADER_BYTES;
        self.bytes[..PART_HEADER_BYTES].copy_from_slice(&header.encode(body));
        let sum = checksum(&self.bytes);
        self.bytes.extend_from_slice(&sum);
        self.bytes.into()
    }
}

/// A part whose checksum and framing were verified.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Part {
    /// The part's header.
    pub header: PartHeader,
    records: Bytes,
}

impl Part {
    /// Parses and verifies a part.
    pub fn decode(bytes: Bytes) -> Result<Self, BadPart> {
        let (header, body) = PartHeader::peek(&bytes)?;
        if body > PACK_BYTES_MAX as u64 || bytes.len() != PART_HEADER_BYTES + body as usize + CHECKSUM_BYTES {
            return Err(BadPart::Short);
        }
        let end = bytes.len() - CHECKSUM_BYTES;
        if checksum(&bytes[..end]) != bytes[end..] {
            return Err(BadPart::Checksum);
        }
        let part = Part { header, records: bytes.slice(PART_HEADER_BYTES..end) };
        if part.records().any(|record| record.is_none()) {
            return Err(BadPart::Field("a record overruns the part"));
        }
        Ok(part)
    }

    /// Iterates over the records. A record that overruns the part yields a final `None`;
    /// [`Part::decode`] rejects such parts.
    pub fn records(&self) -> impl Iterator<Item = Option<Bytes>> + '_ {
        let mut at = 0;
        std::iter::from_fn(move || {
            let rest = self.records.get(at..)?;
            if rest.is_empty() {
                return None;
            }
            let record = rest.first_chunk::<4>().and_then(|len| {
                let len = u32::from_le_bytes(*len) as usize;
                let end = at.checked_add(4)?.checked_add(len)?;
                (end <= self.records.len()).then(|| self.records.slice(at + 4..end))
            });
            at = record.as_ref().map_or(self.records.len(), |record| at + 4 + record.len());
            Some(record)
        })
    }

    /// Parses the records as image rows.
    pub fn rows(&self) -> Result<Vec<ImageRow>, BadPart> {
        let rows: Option<Vec<ImageRow>> = self.records().map(|record| row_of(&record?)).collect();
        rows.ok_or(BadPart::Field("a row is truncated"))
    }
}

fn row_of(record: &[u8]) -> Option<ImageRow> {
    let (head, rest) = record.split_first_chunk::<3>()?;
    let (key, value) = rest.split_at_checked(usize::from(u16::from_le_bytes([head[1], head[2]])))?;
    Some(ImageRow { table: head[0], key: key.to_vec(), value: value.to_vec() })
}

/// Parses the row whose record starts these bytes of a part. Its value may be cut short.
pub(crate) fn peek_row(bytes: &[u8]) -> Option<ImageRow> {
    let (len, rest) = bytes.split_first_chunk::<4>()?;
    row_of(&rest[..rest.len().min(u32::from_le_bytes(*len) as usize)])
}

/// Finds a row in any range of a part. Its key must be too long to occur by chance.
pub(crate) fn find_row(bytes: &[u8], table: u8, key: &[u8]) -> Option<ImageRow> {
    let start = [&[table], &(key.len() as u16).to_le_bytes()[..], key].concat();
    let at = bytes.windows(4 + start.len()).position(|record| record[4..] == start)?;
    peek_row(&bytes[at..])
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn header(base: bool) -> PartHeader {
        PartHeader {
            cluster: ClusterId([1; 16]),
            export: ExportId([2; 16]),
            base,
            last: true,
            number: 3,
            from: if base { 0 } else { 6 },
            to: 7,
            time_ms: 8,
            state_hash: StateHash([9; 16]),
            snapshots: 10,
            packs: 11,
            era: 12,
            after: if base { ExportTag::default() } else { [13; 12] },
        }
    }

    #[test]
    fn a_part_stores_its_era_and_an_old_part_has_era_0() {
        let bytes = PartBuilder::default().close(&header(false));
        assert_eq!(&bytes[112..128], b"\x0c\0\0\0\x0d\x0d\x0d\x0d\x0d\x0d\x0d\x0d\x0d\x0d\x0d\x0d");
        let mut old = bytes.to_vec();
        old[112..128].fill(0);
        let (old, _) = PartHeader::peek(&old).unwrap();
        assert_eq!((old.era, old.after, old.to), (0, ExportTag::default(), 7));
    }

    /// The number of parts is bounded, so parts must grow for a catalogue above 16 GiB to fit.
    #[test]
    fn later_parts_are_larger() {
        let mut part = PartBuilder::default();
        let bytes = vec![0; EXPORT_PART_BYTES];
        part.push(&[&bytes]);
        assert!(part.is_full(EXPORT_SMALL_PARTS - 1) && !part.is_full(EXPORT_SMALL_PARTS));
        (1..7).for_each(|_| part.push(&[&bytes]));
        assert!(part.is_full(EXPORT_SMALL_PARTS));
    }

    #[test]
    fn the_part_format_is_stable() {
        let mut part = PartBuilder::default();
        part.push_row(&ImageRow { table: 5, key: b"key".to_vec(), value: b"value".to_vec() });
        let bytes = part.close(&header(true));
        assert_eq!(&bytes[..16], b"FSEXPRT\0\x01\0\x03\0\x03\0\0\0");
        assert_eq!(&bytes[128..143], b"\x0b\0\0\0\x05\x03\0keyvalue");
        assert_eq!(bytes.len(), 128 + 15 + 16);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]
        #[test]
        fn parts_round_trip_and_any_flipped_bit_is_detected(
            base: bool, rows: Vec<(u8, Vec<u8>, Vec<u8>)>, bit: prop::sample::Index, cut: prop::sample::Index
        ) {
            let rows: Vec<ImageRow> =
                rows.into_iter().map(|(table, key, value)| ImageRow { table, key, value }).collect();
            let mut builder = PartBuilder::default();
            rows.iter().for_each(|row| builder.push_row(row));
            let bytes = builder.close(&header(base));
            let part = Part::decode(bytes.clone()).unwrap();
            prop_assert_eq!(part.header, header(base));
            prop_assert_eq!(part.rows().unwrap(), rows);
            let mut flipped = bytes.to_vec();
            let bit = bit.index(flipped.len() * 8);
            flipped[bit / 8] ^= 1 << (bit % 8);
            prop_assert!(Part::decode(flipped.into()).is_err());
            prop_assert!(Part::decode(bytes.slice(..cut.index(bytes.len()))).is_err());
        }

        #[test]
        fn rubbish_never_panics(bytes: Vec<u8>, body: Vec<u8>) {
            let _ = (peek_row(&bytes), find_row(&bytes, 0, &[]));
            let _ = Part::decode(bytes.into());
            // Malformed records under a valid checksum.
            let mut builder = PartBuilder::default();
            builder.bytes.extend_from_slice(&body);
            if let Ok(part) = Part::decode(builder.close(&header(true))) {
                let _ = part.rows();
            }
        }
    }
}
