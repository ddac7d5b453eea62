//! The functions that read the session or the clock, or have an effect.

use super::Lowered;
use crate::Planner;
use datafusion::error::Result as DfResult;
use scalar::{Entry, Type};

impl Planner<'_> {
    pub(super) fn session_call(&self, entry: &'static Entry, _operands: &[Lowered], ty: Type) -> DfResult<Lowered> {
        let name = match entry.id.as_str() {
            "random()" => "random",
            "gen_random_uuid()" => "uuid",
            id => return Err(crate::unsupported(format_args!("{id} in this place"))),
        };
        Ok(Lowered::general(datafusion::logical_expr::cast(self.function(name, Vec::new())?, crate::forms::general_form(&ty)), ty))
    }
}
