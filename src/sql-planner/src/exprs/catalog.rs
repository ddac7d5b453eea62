//! The functions and casts that read the catalog.

use super::Lowered;
use crate::Planner;
use datafusion::error::Result as DfResult;
use scalar::{Entry, Type};

impl Planner<'_> {
    /// None for any other entry.
    pub(super) fn catalog_call(&self, _: &'static Entry, _operands: &[Lowered], _: &Type) -> DfResult<Option<Lowered>> {
        Ok(None)
    }
}
