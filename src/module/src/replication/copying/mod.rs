//! Initial data for a joining instance: a copy of its master's storage files.
//!
//! Tarantool's own join sends rows with one system call each and inserts them one by one. Files are sent in large parts
//! and loaded as at any start. The snapshot has the rows of memtx tables; those of vinyl tables are in run files, which
//! the vylog lists. `source` serves the files, and `joining` fetches them before the storage is opened.

pub mod backup;
mod joining;
mod source;

pub use joining::copy;
use model::{Code, Error, Result};
pub use source::{serve_begin, serve_read};

/// `picodata.peer.copy_begin(uuid, takes_vinyl)`: creates a copy in which the member `uuid` is registered, or reuses
/// the last one. Returns the name and size of its snapshot, and a list of the names and sizes of all other files. An
/// older master returns no list, and an older joining instance omits `takes_vinyl`.
pub const BEGIN_RPC: &str = "picodata.peer.copy_begin";
/// `picodata.peer.copy_read(name, offset)`: returns a part of a file. All parts but the last have `PART_BYTES`.
pub const READ_RPC: &str = "picodata.peer.copy_read";

const PART_BYTES: usize = 1 << 20;
/// Digits in the name of a file.
const DIGITS: usize = 20;

/// Errors: `Argument` unless this is the name of a Tarantool storage file: other names could reach other files.
fn check_name(name: &str) -> Result<()> {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_file = |file: &str, extensions: [&str; 2]| {
        let parts = file.split_once('.');
        parts
            .is_some_and(|(digits, ending)| digits.len() == DIGITS && is_number(digits) && extensions.contains(&ending))
    };
    let is_known = match name.split('/').collect::<Vec<_>>()[..] {
        [file] => is_file(file, ["snap", "vylog"]),
        [space, index, file] => is_number(space) && is_number(index) && is_file(file, ["run", "index"]),
        _ => false,
    };
    match is_known {
        true => Ok(()),
        false => {
            Err(Error::new(Code::Argument, format!("\"{name}\" is not the name of a snapshot or of a file of vinyl")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_storage_files_are_accepted() {
        for name in ["snap", "vylog"].map(|ending| format!("{:020}.{ending}", 7)) {
            assert!(check_name(&name).is_ok(), "{name}");
            assert!(check_name(&format!("512/{name}")).is_err());
            assert!(check_name(&format!("512/0/{name}")).is_err());
        }
        for name in ["run", "index"].map(|ending| format!("{:020}.{ending}", 7)) {
            assert!(check_name(&format!("512/0/{name}")).is_ok());
            for other in [name.clone(), format!("512/{name}"), format!("../0/{name}"), format!("/0/{name}")] {
                assert!(check_name(&other).is_err(), "{other}");
            }
        }
        for name in ["", "7.snap", "0000000000000000000x.snap", "00000000000000000007.xlog", "picodata.identity"] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
