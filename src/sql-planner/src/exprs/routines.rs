//! Calls of users' functions.

use super::Lowered;
use crate::Planner;
use datafusion::error::Result as DfResult;
use scalar::{Type};

impl Planner<'_> {
    pub(super) fn routine_call(&self, _number: usize, _operands: &[Lowered], _ty: Type) -> DfResult<Lowered> {
        Err(crate::unsupported("a user's function"))
    }
}
