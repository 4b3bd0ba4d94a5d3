//! What a store carries for a restore without Farshore: the independent reader, and the specification.

use aws_lc_rs::digest::{SHA256, digest};
use farshore_client::files::own::RESCUE_FILES;
use farshore_core::id::hex;

const READER: &str = include_str!("rescue/reader/farshore_reader.py");

/// The procedure, and then the pages that it cites, each below its name.
macro_rules! pages {
    ($($name:literal),*) => {
        concat!($("<!-- ", $name, " -->\n", include_str!(concat!("rescue/format/", $name)), "\n"),*)
    };
}

const SPECIFICATION: &str = pages!(
    "reader.md",
    "reading.md",
    "README.md",
    "shard.md",
    "export.md",
    "repository.md",
    "patches.md",
    "snapshot.md",
    "levels.md",
    "types.md",
    "vectors.md"
);

/// The name and the text of each file.
pub const FILES: [(&str, &str); 2] = [(RESCUE_FILES[0], READER), (RESCUE_FILES[1], SPECIFICATION)];

/// The checksum of a text, as `sha256sum` prints it.
pub(super) fn sha256(text: &str) -> String {
    hex(digest(&SHA256, text.as_bytes()).as_ref())
}

/// The paragraph of a recovery sheet that vouches for the reader.
pub fn for_sheet() -> String {
    format!(
        "Without the program, follow FARSHORE-README.txt in any store. Run its reader
only if `sha256sum {}` prints

  {}
",
        RESCUE_FILES[0],
        sha256(READER)
    )
}
