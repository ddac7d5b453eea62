//! Error conversion between picodata and Tarantool. Our errors are raised through Tarantool's diagnostics area with
//! their own codes; Tarantool's codes are mapped to ours.

use crate::host::space::DATABASE_PREFIX;
use model::{Code, Error, sqlstate};
use std::cell::RefCell;
use std::ffi::{CStr, c_int};
use tarantool::error::TarantoolErrorCode as Host;
use tarantool::ffi::tarantool as ffi;

/// Tarantool truncates error messages to this many bytes, even in the middle of a character.
const TEXT_BYTES_MAX: usize = 511;

const MEMORY: u32 = Host::MemoryIssue as u32;
const WAL_IO: u32 = Host::WalIo as u32;
/// A write that was rolled back because an earlier one failed on a full disk. The crate uses the code's older name.
pub const ROLLED_BACK: u32 = Host::CheckpointRollback as u32;

tx_local! {
    /// The instance name and data folder, appended to disk errors because those are also read on other machines.
    static LOCATION: RefCell<String> = const { RefCell::new(String::new()) };
}

/// Sets the instance name and data folder that disk errors mention.
pub fn set_location(instance: &str, folder: &str) {
    LOCATION.set(format!("instance \"{instance}\", data_dir {folder}"));
}

/// Makes `error` Tarantool's last error. A C procedure that then returns -1 fails with it, over IPROTO and in Lua.
pub fn raise(error: &Error) -> c_int {
    let mut text = error.to_text(TEXT_BYTES_MAX).into_bytes();
    text.iter_mut().filter(|byte| **byte == 0).for_each(|byte| *byte = b' ');
    text.push(0);
    // SAFETY: all strings are NUL-terminated and the format consumes exactly one; Tarantool copies it.
    unsafe { ffi::box_error_set(c"picodata".as_ptr(), 0, error.number(), c"%s".as_ptr(), text.as_ptr()) }
}

/// The number of Tarantool's last error; 0 when there is none.
pub fn last_number() -> u32 {
    // SAFETY: the error lives until the next call into Tarantool.
    unsafe {
        let error = ffi::box_error_last();
        if error.is_null() { 0 } else { ffi::box_error_code(error) }
    }
}

/// The error that the last failed call into Tarantool left behind.
pub fn last() -> Error {
    // SAFETY: the error lives until the next call into Tarantool, and its message is copied before that.
    unsafe {
        let error = ffi::box_error_last();
        if error.is_null() {
            return Error::internal("Tarantool reported a failure without an error");
        }
        let message = CStr::from_ptr(ffi::box_error_message(error)).to_string_lossy();
        let number = ffi::box_error_code(error);
        let mut error = from_wire(number, &message);
        if [WAL_IO, ROLLED_BACK].contains(&number) {
            LOCATION.with_borrow(|place| error.message = format!("{} ({place})", error.message));
        }
        error
    }
}

/// Returns Tarantool's last error message if it reports damaged storage files; None for any other error.
pub fn last_corruption_message() -> Option<String> {
    const DAMAGED: [Host; 7] = [
        Host::InvalidXlog,
        Host::InvalidXlogOrder,
        Host::MissingSnapshot,
        Host::InvalidIndexFile,
        Host::InvalidRunFile,
        Host::InvalidVylogFile,
        Host::TupleFound,
    ];
    // SAFETY: the error and its message live until the next call into Tarantool.
    unsafe {
        let error = ffi::box_error_last();
        if error.is_null() {
            return None;
        }
        // Errors in the contents of a WAL or snapshot file have no code.
        let is_damaged = CStr::from_ptr(ffi::box_error_type(error)) == c"XlogError"
            || DAMAGED.iter().any(|code| *code as u32 == ffi::box_error_code(error));
        is_damaged.then(|| CStr::from_ptr(ffi::box_error_message(error)).to_string_lossy().into_owned())
    }
}

/// Converts an error from IPROTO or Tarantool's diagnostics. Our codes are kept; Tarantool's are mapped to ours.
pub fn from_wire(number: u32, message: &str) -> Error {
    if let Some(error) = Error::from_application(number, message) {
        return error;
    }
    match Code::from_number(number) {
        Some(code) => Error::from_text(code, message),
        None => {
            // The rest of the message names a Tarantool option that picodata does not expose.
            let message = without_database_prefix(message.split(" Check '").next().unwrap_or(message));
            let error = Error { hint: hint_for(number).map(str::to_owned), ..Error::new(map_code(number), message) };
            match number {
                WAL_IO | ROLLED_BACK => error.with_sqlstate(sqlstate::DISK_FULL),
                MEMORY => error.with_sqlstate(sqlstate::OUT_OF_MEMORY),
                _ => error,
            }
        }
    }
}

/// Makes a message that names a space name its table.
fn without_database_prefix(message: &str) -> String {
    let stripped = ["space '", "space \""].into_iter().find_map(|opening| {
        let (before, rest) = message.split_once(&format!("{opening}{DATABASE_PREFIX}"))?;
        Some(format!("{before}{opening}{}", rest.split_once('.')?.1))
    });
    stripped.unwrap_or_else(|| message.to_owned())
}

/// Returns a hint for the Tarantool errors that an operator is likely to meet.
fn hint_for(number: u32) -> Option<&'static str> {
    const MEMTX_TUPLE: u32 = Host::MemtxMaxTupleSize as u32;
    const VINYL_TUPLE: u32 = Host::VinylMaxTupleSize as u32;
    match number {
        WAL_IO | ROLLED_BACK => Some("free space on this disk; writes then resume automatically"),
        MEMORY => Some("delete rows, or start the instance with a larger memtx_memory"),
        MEMTX_TUPLE | VINYL_TUPLE => Some("a row can be at most 1 MiB: split it into several"),
        _ => None,
    }
}

/// Our code for one of Tarantool's.
fn map_code(number: u32) -> Code {
    const TABLE: &[(Code, &[Host])] = &[
        (Code::DuplicateKey, &[Host::TupleFound]),
        (Code::WrongType, &[Host::KeyPartType, Host::FieldType, Host::UpdateArgType]),
        (Code::NullViolation, &[Host::FieldMissing]),
        (
            Code::Argument,
            &[
                Host::IllegalParams,
                Host::ExactMatch,
                Host::InvalidMsgpack,
                Host::TupleNotArray,
                Host::KeyPartCount,
                Host::PartialKey,
                Host::ExactFieldCount,
                Host::UnknownUpdateOp,
                Host::NoSuchFieldNo,
                Host::UpdateField,
            ],
        ),
        // The `tarantool` crate names the code for decimal overflow `Unused`.
        (Code::ValueOutOfRange, &[Host::UpdateIntegerOverflow, Host::Unused, Host::KeyPartIsTooLong]),
        (Code::LimitExceeded, &[Host::MemtxMaxTupleSize, Host::VinylMaxTupleSize, Host::TupleFormatLimit]),
        (Code::NoSuchTable, &[Host::NoSuchSpace]),
        (Code::NoSuchIndex, &[Host::NoSuchIndexID, Host::NoSuchIndexName]),
        (Code::NoSuchFunction, &[Host::NoSuchProc, Host::NoSuchFunction, Host::LoadFunction]),
        (
            Code::AlreadyExists,
            &[Host::SpaceExists, Host::UserExists, Host::FunctionExists, Host::RoleExists, Host::IndexExists],
        ),
        (Code::AccessDenied, &[Host::AccessDenied, Host::NoSuchUser, Host::PasswordMismatch]),
        (
            Code::Storage,
            &[Host::MemoryIssue, Host::WalIo, Host::CheckpointRollback, Host::System, Host::VyQuotaTimeout],
        ),
        (Code::NoMaster, &[Host::NonMaster, Host::Readonly]),
        (Code::Unreachable, &[Host::NoConnection]),
        (Code::Timeout, &[Host::Timeout]),
        (Code::NotReady, &[Host::Loading]),
        (Code::Conflict, &[Host::TransactionConflict]),
        (Code::Procedure, &[Host::ProcLua, Host::ProcC]),
        (Code::Unsupported, &[Host::Unsupported, Host::UnsupportedIndexFeature]),
    ];
    let is_listed = |(_, hosts): &&(Code, &[Host])| hosts.iter().any(|host| *host as u32 == number);
    TABLE.iter().find(is_listed).map_or(Code::Internal, |(code, _)| *code)
}
