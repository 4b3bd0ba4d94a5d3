//! Large buffers on transparent huge pages. Faulting in small pages costs about as much as filling them.

const HUGE_PAGE_BYTES: usize = 2 << 20;

/// Asks for huge pages behind the unused capacity. The kernel may ignore that.
#[expect(unsafe_code, reason = "there is no safe interface to madvise")]
pub(crate) fn advise<T>(mut buffer: Vec<T>) -> Vec<T> {
    let spare = buffer.spare_capacity_mut();
    let bytes = size_of_val(spare);
    let start = spare.as_mut_ptr().cast::<u8>();
    let skipped = start.align_offset(HUGE_PAGE_BYTES);
    let pages = bytes.saturating_sub(skipped) / HUGE_PAGE_BYTES;
    if pages > 0 {
        // SAFETY: the range lies within the allocation, and this advice does not change its contents.
        unsafe { libc::madvise(start.add(skipped).cast(), pages * HUGE_PAGE_BYTES, libc::MADV_HUGEPAGE) };
    }
    buffer
}
