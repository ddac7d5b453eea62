//! The functions of extensions.

use crate::table::Table;

pub(super) fn register(_table: &mut Table) {}
