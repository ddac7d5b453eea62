//! Lowers a type's name that is called as a function, such as `date(created_at)`, to a CAST.
//!
//! These are not built-in functions: any user-defined function of such a name keeps all its calls. Views and tables
//! store the CAST.

use model::{ColumnType, Result};
use sql_cluster::Schema;
use sql_syntax::extension_calls::{function_name_in_public_schema, plain_arguments};
use sql_syntax::types::data_type_of;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{CastKind, Expr};

/// Returns the name and the CAST of such a call; None for any other expression.
pub(super) fn lowered(expr: &Expr, schema: &dyn Schema) -> Option<(String, Expr)> {
    let Expr::Function(function) = expr else { return None };
    let (name, _) = function_name_in_public_schema(&function.name)?;
    let ty = match name.as_str() {
        "bool" => ColumnType::Boolean,
        "date" => ColumnType::Date,
        "float4" => ColumnType::Real,
        "float8" => ColumnType::Double,
        "int2" => ColumnType::SmallInt,
        "int4" => ColumnType::Integer,
        "int8" => ColumnType::BigInt,
        "jsonb" => ColumnType::Jsonb,
        "text" => ColumnType::Text,
        "timestamptz" => ColumnType::TimestampTz,
        "uuid" => ColumnType::Uuid,
        _ => return None,
    };
    let arguments = plain_arguments(function).filter(|_| schema.routines_named(&name).is_empty())?;
    let [value] = &arguments[..] else { return None };
    let (expr, data_type) = (Box::new((*value).clone()), data_type_of(ty).ok()?);
    Some((name, Expr::Cast { kind: CastKind::Cast, expr, data_type, array: false, format: None }))
}

/// Lowers all such calls in a tree.
pub(crate) fn lower_all(tree: &mut impl walk::Tree, schema: &dyn Schema) -> Result<()> {
    struct Lowering<'a>(&'a dyn Schema);
    impl RewritingVisitor for Lowering<'_> {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Some((_, cast)) = lowered(expr, self.0) {
                *expr = cast;
            }
            Ok(())
        }
    }
    walk::change(tree, &mut Lowering(schema))
}
