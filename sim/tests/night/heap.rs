//! Counts the heap of everything but the tasks of named scopes, which are the clients here.
#![allow(
    unsafe_code,
    reason = "an allocator is made of unsafe functions; this one only counts and passes on"
)]

use farshore_core::host::task::scope_name;
use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

thread_local! {
    /// A simulation has one thread.
    static HELD: Cell<isize> = const { Cell::new(0) };
}

fn count(bytes: isize) {
    HELD.set(HELD.get() + bytes);
}

/// One more byte says whether the block is counted.
fn tagged(layout: Layout) -> Layout {
    Layout::from_size_align(layout.size() + 1, layout.align()).unwrap()
}

// SAFETY: each block is the system allocator's, with the same alignment and one further byte at its end.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let block = unsafe { System.alloc(tagged(layout)) };
        if !block.is_null() {
            let is_counted = scope_name().is_none();
            unsafe { block.add(layout.size()).write(is_counted.into()) };
            count(isize::from(is_counted) * layout.size() as isize);
        }
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        count(-isize::from(unsafe { block.add(layout.size()).read() }) * layout.size() as isize);
        unsafe { System.dealloc(block, tagged(layout)) }
    }
}

pub fn held() -> isize {
    HELD.get()
}
