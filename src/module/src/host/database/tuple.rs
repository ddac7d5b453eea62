//! A reference-counted handle to a Tarantool tuple.

use crate::host::{error, ffi as own};
use model::Result;
use std::ptr::NonNull;
use tarantool::ffi::tarantool::{self as ffi, BoxTuple};

/// A tuple of Tarantool. Cheap to clone and to hold across yields; it never changes.
pub struct Tuple(NonNull<BoxTuple>);

impl Tuple {
    /// Takes a reference to a tuple that a Tarantool function returned.
    ///
    /// # Safety
    /// `tuple` is null or a tuple that is alive now.
    pub unsafe fn from_ptr(tuple: *mut BoxTuple) -> Option<Tuple> {
        let tuple = NonNull::new(tuple)?;
        // SAFETY: the caller guarantees that it is alive.
        unsafe { ffi::box_tuple_ref(tuple.as_ptr()) };
        Some(Tuple(tuple))
    }

    /// Tarantool's pointer, valid while `self` is.
    pub fn as_ptr(&self) -> *mut BoxTuple {
        self.0.as_ptr()
    }

    /// The size of its MessagePack, in bytes.
    pub fn size(&self) -> usize {
        // SAFETY: alive while `self` is.
        unsafe { ffi::box_tuple_bsize(self.as_ptr()) }
    }

    /// Appends its MessagePack, an array, to `out`.
    pub fn copy_to(&self, out: &mut Vec<u8>) {
        // SAFETY: alive while `self` is.
        unsafe { append_bytes(self.as_ptr(), out) }
    }

    /// Makes the tuple's engine allocate a copy, which Tarantool frees when it next returns a tuple.
    pub fn allocate_copy(&self) {
        let bytes = self.to_vec();
        let range = bytes.as_ptr_range();
        // SAFETY: the tuple and its format are alive while `self` is, and the range is one MessagePack array.
        unsafe { ffi::box_tuple_new(ffi::box_tuple_format(self.as_ptr()), range.start.cast(), range.end.cast()) };
    }

    pub fn to_vec(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.copy_to(&mut out);
        out
    }
}

impl Clone for Tuple {
    fn clone(&self) -> Self {
        // SAFETY: alive while `self` is.
        unsafe { ffi::box_tuple_ref(self.as_ptr()) };
        Tuple(self.0)
    }
}

impl Drop for Tuple {
    fn drop(&mut self) {
        // SAFETY: releases the reference that this value took.
        unsafe { ffi::box_tuple_unref(self.as_ptr()) };
    }
}

/// Applies Tarantool's update operations to a MessagePack array that is in no space. Both must be valid MessagePack.
///
/// Errors: Tarantool's errors for invalid operations; `Storage`.
pub fn updated(array: &[u8], operations: &[u8]) -> Result<Vec<u8>> {
    let (array, operations) = (array.as_ptr_range(), operations.as_ptr_range());
    // SAFETY: each range is one byte string, and each returned tuple is referenced before the next call.
    unsafe {
        let old = ffi::box_tuple_new(ffi::box_tuple_format_default(), array.start.cast(), array.end.cast());
        let old = Tuple::from_ptr(old).ok_or_else(error::last)?;
        let new = own::box_tuple_update(old.as_ptr(), operations.start.cast(), operations.end.cast());
        Ok(Tuple::from_ptr(new).ok_or_else(error::last)?.to_vec())
    }
}

/// Appends a tuple's MessagePack to `out`.
///
/// # Safety
/// `tuple` is alive.
pub(in crate::host) unsafe fn append_bytes(tuple: *const BoxTuple, out: &mut Vec<u8>) {
    // SAFETY: Tarantool writes at most `len` bytes into the spare capacity, and returns how many there are.
    unsafe {
        let len = ffi::box_tuple_bsize(tuple);
        out.reserve(len);
        let written = ffi::box_tuple_to_buf(tuple, out.as_mut_ptr().add(out.len()).cast(), len);
        assert!(written == len as isize, "a tuple's size changed between two calls");
        out.set_len(out.len() + len);
    }
}
