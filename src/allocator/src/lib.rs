//! The module's memory allocator: mimalloc, behind a per-thread cache of small blocks.
//!
//! mimalloc hands out every block of a page before it reuses one that was freed. A request allocates dozens of small
//! blocks, and nearly each was a miss of the processor's cache. This cache reuses the block that was freed last.

use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

/// The sizes of small blocks are multiples of this, which is also their alignment.
const STEP_BYTES: usize = 16;
const CLASS_COUNT: usize = 64;
/// The cached blocks of one size. With all sizes, that is at most about 4 MiB.
const BLOCKS_MAX: usize = 128;

/// A stack of free blocks of one size. Each block begins with the address of the next one.
struct FreeList {
    top: Cell<*mut u8>,
    /// The number of blocks that may still be added.
    room: Cell<usize>,
}

thread_local! {
    /// Without room until `enable_cache`, because a thread that exits would leak its blocks.
    static FREE_LISTS: [FreeList; CLASS_COUNT] =
        const { [const { FreeList { top: Cell::new(ptr::null_mut()), room: Cell::new(0) } }; CLASS_COUNT] };
}

/// Enables the cache for the calling thread, which must live as long as the process.
pub fn enable_cache() {
    FREE_LISTS
        .with(|lists| lists.iter().filter(|list| list.top.get().is_null()).for_each(|list| list.room.set(BLOCKS_MAX)));
}

/// Returns the size class of a small layout, and the layout of that class's blocks. All threads allocate small blocks
/// with it, because a thread with a cache may free and reuse them.
#[inline]
fn class_of(layout: Layout) -> Option<(usize, Layout)> {
    let class = layout.size().wrapping_sub(1) / STEP_BYTES;
    // SAFETY: the alignment is a power of two, and the size is small.
    let block = || unsafe { Layout::from_size_align_unchecked((class + 1) * STEP_BYTES, STEP_BYTES) };
    (class < CLASS_COUNT && layout.align() <= STEP_BYTES).then(|| (class, block()))
}

/// mimalloc, with its blocks counted for the budgets of statements. The cache is small, so it need not count.
/// Inlined counting would make each use of the cache save more registers.
struct Counted;

// SAFETY: each method passes its arguments and its result on unchanged.
unsafe impl GlobalAlloc for Counted {
    #[inline(never)]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        budget::count_allocation(layout.size().cast_signed());
        // SAFETY: see the implementation's comment.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline(never)]
    unsafe fn dealloc(&self, freed: *mut u8, layout: Layout) {
        budget::count_allocation(-layout.size().cast_signed());
        // SAFETY: see the implementation's comment.
        unsafe { MiMalloc.dealloc(freed, layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        budget::count_allocation(layout.size().cast_signed());
        // SAFETY: see the implementation's comment.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, old: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        budget::count_allocation(new_size.cast_signed() - layout.size().cast_signed());
        // SAFETY: see the implementation's comment.
        unsafe { MiMalloc.realloc(old, layout, new_size) }
    }
}

pub struct Allocator;

// SAFETY: a block comes from mimalloc, with a layout that covers the requested one and depends only on it. A cached
// block is unused, belongs to one thread's list, and is large enough for the address that it holds.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see the implementation's comment.
        unsafe {
            let Some((class, block)) = class_of(layout) else { return Counted.alloc(layout) };
            FREE_LISTS.with(|lists| {
                let (list, top) = (&lists[class], lists[class].top.get());
                if top.is_null() {
                    return Counted.alloc(block);
                }
                list.top.set(top.cast::<*mut u8>().read());
                list.room.set(list.room.get() + 1);
                top
            })
        }
    }

    #[inline]
    unsafe fn dealloc(&self, freed: *mut u8, layout: Layout) {
        // SAFETY: see the implementation's comment.
        unsafe {
            let Some((class, block)) = class_of(layout) else { return Counted.dealloc(freed, layout) };
            FREE_LISTS.with(|lists| {
                let list = &lists[class];
                let Some(room) = list.room.get().checked_sub(1) else { return Counted.dealloc(freed, block) };
                freed.cast::<*mut u8>().write(list.top.replace(freed));
                list.room.set(room);
            });
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: see the implementation's comment.
        unsafe { Counted.alloc_zeroed(class_of(layout).map_or(layout, |(_, block)| block)) }
    }

    #[inline]
    unsafe fn realloc(&self, old: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that the new size is valid for the alignment. Both blocks have the copied bytes.
        unsafe {
            let new_layout = Layout::from_size_align_unchecked(new_size, layout.align());
            match (class_of(layout), class_of(new_layout)) {
                (None, None) => Counted.realloc(old, layout, new_size),
                (from, to) if from == to => old,
                _ => {
                    let new = self.alloc(new_layout);
                    if !new.is_null() {
                        ptr::copy_nonoverlapping(old, new, layout.size().min(new_size));
                        self.dealloc(old, layout);
                    }
                    new
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A block whose bytes all have one value, so that an overlap with another block is noticed.
    struct Block {
        start: *mut u8,
        layout: Layout,
        mark: u8,
    }

    // SAFETY: a block may be freed by any thread.
    unsafe impl Send for Block {}

    impl Block {
        fn new(size: usize, align: usize, mark: u8) -> Self {
            let layout = Layout::from_size_align(size, align).unwrap();
            // SAFETY: the size is not zero.
            let start = unsafe {
                if mark.is_multiple_of(4) { Allocator.alloc_zeroed(layout) } else { Allocator.alloc(layout) }
            };
            let mut block = Self { start, layout, mark };
            if mark.is_multiple_of(4) {
                block.check(size, 0);
            }
            block.fill();
            block
        }

        fn fill(&mut self) {
            assert_eq!(self.start.addr() % self.layout.align(), 0);
            // SAFETY: the block has this size.
            unsafe { self.start.write_bytes(self.mark, self.layout.size()) };
        }

        fn check(&self, size: usize, expected: u8) {
            // SAFETY: the block has at least this many initialized bytes.
            assert!(unsafe { std::slice::from_raw_parts(self.start, size) }.iter().all(|byte| *byte == expected));
        }

        fn resize(&mut self, size: usize) {
            let kept = size.min(self.layout.size());
            // SAFETY: the block has this layout, and the size is not zero.
            self.start = unsafe { Allocator.realloc(self.start, self.layout, size) };
            self.layout = Layout::from_size_align(size, self.layout.align()).unwrap();
            self.check(kept, self.mark);
            self.fill();
        }
    }

    impl Drop for Block {
        fn drop(&mut self) {
            self.check(self.layout.size(), self.mark);
            // SAFETY: the block has this layout.
            unsafe { Allocator.dealloc(self.start, self.layout) };
        }
    }

    proptest! {
        #[test]
        fn blocks_are_aligned_and_keep_their_bytes(
            foreign in proptest::collection::vec(1..1100_usize, 0..50),
            steps in proptest::collection::vec((0..3, 1..1100_usize, 0..7_u32, any::<u8>()), 0..400),
        ) {
            let without_cache = move || foreign.into_iter().map(|size| Block::new(size, 1, 1)).collect();
            let mut blocks: Vec<Block> = std::thread::spawn(without_cache).join().unwrap();
            enable_cache();
            for (action, size, align_bits, mark) in steps {
                match (action, size.checked_rem(blocks.len())) {
                    (0, Some(at)) => drop(blocks.swap_remove(at)),
                    (1, Some(at)) => blocks[at].resize(size),
                    _ => blocks.push(Block::new(size, 1_usize << align_bits, mark)),
                }
            }
        }
    }

    #[test]
    fn the_block_that_was_freed_last_is_reused_and_the_cache_is_bounded() {
        enable_cache();
        let blocks: Vec<Block> = (0..2 * BLOCKS_MAX).map(|_| Block::new(40, 8, 1)).collect();
        let last_cached = blocks[BLOCKS_MAX - 1].start;
        drop(blocks);
        assert_eq!(Block::new(33, 1, 1).start, last_cached);
    }
}
