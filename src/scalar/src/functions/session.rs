//! The functions that read the session, or act on it.

use crate::table::Table;

pub(super) fn register(_table: &mut Table) {}
