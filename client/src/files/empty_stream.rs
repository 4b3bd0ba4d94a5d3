//! Recognises a stream without data. A compressor whose input has failed still writes its header.

/// An empty gzip member has 20 bytes, or 28 from `bgzip`. Two members with any data have more than this.
const EMPTY_GZIP_BYTES_MAX: usize = 40;

/// Whether these bytes, which are a whole stream, are none or the compressed form of none.
pub(crate) fn is_empty(stream: &[u8]) -> bool {
    match stream {
        [] => true,
        // gzip ends with the checksum and the length of its data. Its header may have a name.
        [0x1f, 0x8b, _, flags, _, _, _, _, _, _, rest @ .., 0, 0, 0, 0, 0, 0, 0, 0] => {
            let name = rest.iter().take_while(|byte| flags & 8 != 0 && **byte != 0).count();
            stream.len() - name <= EMPTY_GZIP_BYTES_MAX
        }
        // In zstd, lz4 and bzip2, the end mark follows the header. Only a checksum comes after it.
        [0x28, 0xb5, 0x2f, 0xfd, _, _, 1, 0, 0, rest @ ..]
        | [0x04, 0x22, 0x4d, 0x18, _, _, _, 0, 0, 0, 0, rest @ ..]
        | [b'B', b'Z', b'h', _, 0x17, 0x72, 0x45, 0x38, 0x50, 0x90, rest @ ..] => rest.len() <= 4,
        // xz then has only a header, an index and a footer.
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => stream.len() == 32,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(hex: &str) -> bool {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        is_empty(&Vec::from_iter((0..hex.len()).step_by(2).map(byte)))
    }

    #[test]
    fn compressed_nothing_is_empty_and_one_compressed_byte_is_not() {
        for (program, of_nothing, of_a_byte) in SAMPLES {
            assert!(judge(of_nothing), "{program}");
            assert!(!judge(of_a_byte), "{program}");
            assert!(!judge(&format!("{of_nothing}{of_a_byte}")), "{program}");
            assert!(!judge(&format!("{of_a_byte}{of_nothing}")), "{program}");
        }
    }

    /// What each program has made of an empty input, and of `x`.
    const SAMPLES: [(&str, &str, &str); 8] = [
        ("gzip", "1f8b080000000000000303000000000000000000", "1f8b0800000000000003ab00008316dc8c01000000"),
        (
            "gzip -c FILE",
            "1f8b08085090426b0003612d64756d702d776974682d612d6c6f6e672d6e616d652e73716c0003000000000000000000",
            "1f8b08085090426b0003612d64756d702d776974682d612d6c6f6e672d6e616d652e73716c00ab00008316dc8c01000000",
        ),
        ("zstd", "28b52ffd240001000099e9d851", "28b52ffd04580900007823110483"),
        ("zstd -c FILE", "28b52ffd240001000099e9d851", "28b52ffd24010900007823110483"),
        ("lz4", "04224d186440a700000000055dcc02", "04224d186440a7010000807800000000ea30c42e"),
        (
            "bzip2",
            "425a683917724538509000000000",
            "425a6839314159265359774bb01400000000800040200021184682ee48a70a120ee9760280",
        ),
        (
            "xz",
            "fd377a585a000004e6d6b446000000001cdf44211fb6f37d010000000004595a",
            "fd377a585a000004e6d6b4460200210116000000742fe5a3010000780000000045aeef83f8ee160a00011901a52c81cc1fb6f37d010000000004595a",
        ),
        ("cat", "", "78"),
    ];
}
