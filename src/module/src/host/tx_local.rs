//! `tx_local!` declares state of the tx thread: a thread-local that is never dropped.
//!
//! The destructors of ordinary thread-locals run when the process exits. By then Tarantool has freed its tuples and
//! fibers, and other thread-locals may be gone, so a destructor that uses either turns an orderly stop into a crash.

use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::thread::LocalKey;

/// Takes the declarations that the standard library's macro for thread-locals takes.
macro_rules! tx_local {
    () => {};
    ($(#[$doc:meta])* static $name:ident: $type:ty = const $value:block; $($rest:tt)*) => {
        tx_local!(@declare $(#[$doc])* $name, $type, const { std::mem::ManuallyDrop::new($value) });
        tx_local!($($rest)*);
    };
    ($(#[$doc:meta])* static $name:ident: $type:ty = $value:expr; $($rest:tt)*) => {
        tx_local!(@declare $(#[$doc])* $name, $type, std::mem::ManuallyDrop::new($value));
        tx_local!($($rest)*);
    };
    (@declare $(#[$doc:meta])* $name:ident, $type:ty, $($value:tt)*) => {
        $(#[$doc])*
        const $name: $crate::host::TxLocal<$type> = {
            thread_local!(static KEY: std::mem::ManuallyDrop<$type> = $($value)*);
            $crate::host::TxLocal(&KEY)
        };
    };
}

/// The key of a value that `tx_local!` has declared. Its methods are those of `LocalKey`.
pub struct TxLocal<T: 'static>(pub &'static LocalKey<ManuallyDrop<T>>);

impl<T> TxLocal<T> {
    #[inline]
    pub fn with<R>(&self, action: impl FnOnce(&T) -> R) -> R {
        self.0.with(|value| action(value))
    }
}

impl<T> TxLocal<Cell<T>> {
    #[inline]
    pub fn get(&self) -> T
    where
        T: Copy,
    {
        self.with(Cell::get)
    }

    #[inline]
    pub fn set(&self, value: T) {
        self.with(|cell| cell.set(value));
    }

    #[inline]
    pub fn replace(&self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }

    #[inline]
    pub fn take(&self) -> T
    where
        T: Default,
    {
        self.with(Cell::take)
    }
}

impl<T> TxLocal<RefCell<T>> {
    #[inline]
    pub fn with_borrow<R>(&self, action: impl FnOnce(&T) -> R) -> R {
        self.with(|cell| action(&cell.borrow()))
    }

    #[inline]
    pub fn with_borrow_mut<R>(&self, action: impl FnOnce(&mut T) -> R) -> R {
        self.with(|cell| action(&mut cell.borrow_mut()))
    }

    #[inline]
    pub fn set(&self, value: T) {
        self.with(|cell| *cell.borrow_mut() = value);
    }

    #[inline]
    pub fn replace(&self, value: T) -> T {
        self.with(|cell| cell.replace(value))
    }

    #[inline]
    pub fn take(&self) -> T
    where
        T: Default,
    {
        self.with(RefCell::take)
    }
}
