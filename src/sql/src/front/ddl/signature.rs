//! Checks a routine reference, such as `FUNCTION fee(a INT, INT)`, against the schema.
//!
//! Routines cannot be overloaded, so the name alone identifies one. The kind and the types must still match: a
//! statement that was written for another version of the routine must not act on this one.

use crate::cluster::Schema;
use crate::front::statement::RoutineName;
use crate::syntax::types::column_type_among;
use model::{Code, ColumnType, Error, Result};
use sqlparser::ast::DataType;
use std::mem::discriminant;

impl RoutineName {
    /// Checks that the routine of this name has this kind and these types. A missing routine is left for the catalog to
    /// report.
    ///
    /// Errors: `NoSuchFunction` when it has other parameters; `InvalidStatement` when it is of the other kind.
    pub(in crate::front) fn check(&self, schema: &dyn Schema) -> Result<()> {
        let Some(routine) = schema.routine(&self.text) else { return Ok(()) };
        let known: Vec<ColumnType> = routine.parameters.iter().map(|parameter| parameter.ty).collect();
        if let Some(types) = &self.types
            && (types.len() != known.len() || !types.iter().zip(&known).all(|(ty, known)| is_same(ty, *known)))
        {
            let kind = self.kind.unwrap_or(routine.kind);
            let error = Error::new(Code::NoSuchFunction, format!("there is no {kind} {}({})", self.text, list(types)));
            return Err(error.with_hint(format!("there is {} {}({})", routine.kind, self.text, list(&known))));
        }
        let Some(kind) = self.kind.filter(|kind| *kind != routine.kind) else { return Ok(()) };
        let message = format!("\"{}\" is a {}, not a {kind}", self.text, routine.kind);
        let hint = format!("write {} or ROUTINE", routine.kind.to_string().to_uppercase());
        Err(Error::new(Code::InvalidStatement, message).with_hint(hint))
    }
}

/// Whether two types match. Lengths and precisions are ignored, VARCHAR matches TEXT, and JSONB matches JSON.
fn is_same(written: &DataType, known: ColumnType) -> bool {
    let family = |ty: ColumnType| {
        discriminant(&if matches!(ty, ColumnType::Varchar { .. }) { ColumnType::Text } else { ty.with_jsonb_as_json() })
    };
    column_type_among(written, [known])
        .is_ok_and(|written| family(written) == family(known) && family(written.scalar()) == family(known.scalar()))
}

fn list(types: &[impl ToString]) -> String {
    types.iter().map(|ty| ty.to_string().to_lowercase()).collect::<Vec<_>>().join(", ")
}
