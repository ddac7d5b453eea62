//! Raw reads of Tarantool's private structures: plain loads for verified offsets, and reads that cannot fault for
//! verifying them.

/// A way to read this process's memory.
pub trait MemoryReader {
    /// # Safety
    /// The address holds a `T`, unless the implementation checks the address itself.
    unsafe fn read<T: Copy + Default>(&self, address: usize) -> Option<T>;
}

/// A memory reader that dereferences addresses without checking them.
pub struct DirectMemory;

impl MemoryReader for DirectMemory {
    #[inline]
    unsafe fn read<T: Copy + Default>(&self, address: usize) -> Option<T> {
        // SAFETY: guaranteed by the caller.
        Some(unsafe { (address as *const T).read_unaligned() })
    }
}

/// Reads through the kernel, which returns an error for an unmapped address.
pub struct CheckedMemory;

impl CheckedMemory {
    /// Writes a word; None where there is no writable memory.
    ///
    /// # Safety
    /// Tarantool works correctly with this value at this address.
    pub unsafe fn write(address: usize, mut value: usize) -> Option<()> {
        let len = size_of::<usize>();
        let local = libc::iovec { iov_base: (&raw mut value).cast(), iov_len: len };
        let remote = libc::iovec { iov_base: address as *mut libc::c_void, iov_len: len };
        // SAFETY: guaranteed by the caller.
        let copied = unsafe { libc::process_vm_writev(libc::getpid(), &local, 1, &remote, 1, 0) };
        (copied == len as isize).then_some(())
    }
}

impl MemoryReader for CheckedMemory {
    unsafe fn read<T: Copy + Default>(&self, address: usize) -> Option<T> {
        let mut value = T::default();
        let len = size_of::<T>();
        let local = libc::iovec { iov_base: (&raw mut value).cast(), iov_len: len };
        let remote = libc::iovec { iov_base: address as *mut libc::c_void, iov_len: len };
        // SAFETY: copies at most `len` bytes into `value`, which any bytes are valid for.
        let copied = unsafe { libc::process_vm_readv(libc::getpid(), &local, 1, &remote, 1, 0) };
        (copied == len as isize).then_some(value)
    }
}
