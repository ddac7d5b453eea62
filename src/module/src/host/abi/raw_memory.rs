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

    /// Like `write`, for an aligned word among Tarantool's constants. Its page is writable only during the call.
    ///
    /// # Safety
    /// As `write`.
    pub unsafe fn write_constant(address: usize, value: usize) -> Option<()> {
        let protection = protection_at(address)?;
        // SAFETY: the page never loses a permission that it had.
        unsafe {
            let page_bytes = usize::try_from(libc::sysconf(libc::_SC_PAGESIZE)).ok()?;
            let page = (address - address % page_bytes) as *mut libc::c_void;
            libc::mprotect(page, page_bytes, protection | libc::PROT_WRITE);
            let written = Self::write(address, value);
            libc::mprotect(page, page_bytes, protection);
            written
        }
    }
}

/// The permissions of the mapping with an address. Some linkers put constants on the same pages as code.
fn protection_at(address: usize) -> Option<libc::c_int> {
    const FLAGS: [libc::c_int; 3] = [libc::PROT_READ, libc::PROT_WRITE, libc::PROT_EXEC];
    String::from_utf8_lossy(&std::fs::read("/proc/self/maps").ok()?).lines().find_map(|line| {
        let (range, letters) = line.split_once(' ')?;
        let (start, end) = range.split_once('-')?;
        let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
        let flags = letters.bytes().zip(FLAGS).filter(|(letter, _)| *letter != b'-').map(|(_, flag)| flag);
        range.contains(&address).then(|| flags.sum())
    })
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
