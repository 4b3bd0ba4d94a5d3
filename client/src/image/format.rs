//! Tells a file that contains a disk in some format from the disk's own bytes.

/// How much of a file's start [`container_of`] needs.
pub(crate) const HEAD_BYTES: u64 = 512;

/// A format's name, and the offset and bytes of its signature.
const SIGNATURES: [(&str, usize, &[u8]); 13] = [
    ("qcow2", 0, b"QFI\xfb"),
    ("QED", 0, b"QED\0"),
    ("VMDK", 0, b"KDMV"),
    ("VMDK", 0, b"COWD"),
    ("VMDK", 0, b"# Disk DescriptorFile"),
    ("VHDX", 0, b"vhdxfile"),
    ("VHD", 0, b"conectix"),
    ("VDI", 64, b"\x7f\x10\xda\xbe"),
    ("Parallels", 0, b"WithoutFreeSpace"),
    ("Parallels", 0, b"WithouFreSpacExt"),
    ("gzip", 0, b"\x1f\x8b\x08"),
    ("xz", 0, b"\xfd7zXZ\0"),
    ("zstd", 0, b"\x28\xb5\x2f\xfd"),
];

/// The name of the format of a file that starts so. `None` for a raw disk.
pub(crate) fn container_of(head: &[u8]) -> Option<&'static str> {
    let has = |at: usize, signature| head.get(at..).is_some_and(|rest| rest.starts_with(signature));
    SIGNATURES.iter().find(|(_, at, signature)| has(*at, signature)).map(|(name, ..)| *name)
}
