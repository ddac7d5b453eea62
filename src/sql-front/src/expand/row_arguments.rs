//! Passes rows to the parameters that have the row type of a table.
//!
//! The engine has no type for rows, so a row travels as its text, such as `(1,"a b",)`. A call builds that text from
//! the fields, and the interpreter splits it again.

use crate::expand::function::cast;
use model::routine::Parameter;
use model::{Code, ColumnType, Error, Result, Value, sqlstate};
use sql_cluster::Schema;
use sql_syntax::call::{builtin_call, row_values};
use sql_syntax::parts::column;
use sql_syntax::types::user_type_name;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{BinaryOperator, CaseWhen, Expr};

fn text(text: &str) -> Expr {
    literal::expression(&Value::Text(text.to_owned()))
}

/// Whether a routine of this name in SQL has a parameter of a row type.
pub(super) fn takes_rows(name: &str, schema: &dyn Schema) -> bool {
    schema.routines_named(name).iter().any(|routine| routine.has_row_parameters())
}

/// Returns an argument in the form that its parameter takes.
///
/// Errors: `NoSuchTable`; `WrongType` for a row of another width.
pub(super) fn lower(argument: Expr, parameter: &Parameter, schema: &dyn Schema) -> Result<Expr> {
    let Some(name) = &parameter.row_type else { return Ok(argument) };
    let missing = || Error::new(Code::NoSuchTable, format!("table \"{name}\" does not exist"));
    let table = schema.table(name).ok_or_else(missing)?;
    let items = match argument {
        Expr::Nested(inner) => return lower(*inner, parameter, schema),
        Expr::Cast { expr, data_type, .. } if user_type_name(&data_type).as_ref() == Some(name) => {
            return lower(*expr, parameter, schema);
        }
        // No column has a row type, so this is the name of a table.
        Expr::Identifier(relation) => {
            let qualifier = fold_case(&relation).text;
            let fields = || table.visible_positions().map(|at| column(&qualifier, &table.columns[at].name));
            let condition = Expr::IsNotNull(Box::new(builtin_call("coalesce", texts_of(fields())?)));
            // The missing row of an outer join is NULL itself.
            return Ok(Expr::Case {
                case_token: AttachedToken::empty(),
                end_token: AttachedToken::empty(),
                operand: None,
                conditions: vec![CaseWhen { condition, result: row_text(fields())? }],
                else_result: None,
            });
        }
        Expr::Tuple(items) => items,
        other => match row_values(&other) {
            Some(items) => items,
            None => return Ok(other),
        },
    };
    if items.len() != table.visible_positions().count() {
        let message = format!("a row of {} values is not one of table \"{name}\"", items.len());
        return Err(Error::precise(Code::WrongType, sqlstate::CANNOT_COERCE, message));
    }
    row_text(items.into_iter())
}

fn texts_of(fields: impl Iterator<Item = Expr>) -> Result<Vec<Expr>> {
    fields.map(|field| cast(field, ColumnType::Text)).collect()
}

/// Builds the text of a row. `concat` skips the fields that are NULL.
fn row_text(fields: impl Iterator<Item = Expr>) -> Result<Expr> {
    let joined =
        |left, right| Expr::BinaryOp { left: Box::new(left), op: BinaryOperator::StringConcat, right: Box::new(right) };
    let mut parts = Vec::new();
    for field in texts_of(fields)? {
        let escaped = builtin_call("replace", [field, text("\\"), text("\\\\")]);
        let escaped = builtin_call("replace", [escaped, text("\""), text("\"\"")]);
        let separator = if parts.is_empty() { "(" } else { "," };
        parts.extend([text(separator), joined(joined(text("\""), escaped), text("\""))]);
    }
    parts.push(text(")"));
    Ok(builtin_call("concat", parts))
}
