//! The functions and casts that read the catalog.

use crate::table::Table;

pub(super) fn register(_table: &mut Table) {}
