//! Finds the expressions that build other JSON in a program than in a query.
//!
//! The programs of a routine from before format 17 are planned by the old rules. There a row, and JSON that has
//! passed through CASE, `coalesce` or an array, become a JSON string. A query embeds them.

use crate::program::variable_of_placeholder;
use model::{ColumnType, Result};
use sql_syntax::fold_case;
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::whole_rows::takes_row_as_json;
use sqlparser::ast::{DataType, Expr};

/// Whether an expression may do so. `inputs` are the types of its placeholders.
pub(super) fn needs_query(expr: &Expr, inputs: &[ColumnType]) -> bool {
    let mut finder = Finder { inputs, places: Vec::new(), is_found: false };
    walk::read(expr, &mut finder).is_err() || finder.is_found
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Outside,
    /// Within an argument of a function that builds JSON.
    Argument,
    /// Within such an argument, in an expression that loses the type of JSON.
    Unmarked,
}

struct Finder<'a> {
    inputs: &'a [ColumnType],
    /// The place of the operands of each enclosing expression.
    places: Vec<Place>,
    is_found: bool,
}

impl ReadingVisitor for Finder<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let called = if let Expr::Function(function) = expr { function.name.0.last() } else { None };
        let name = called.and_then(|name| name.as_ident()).map(|name| fold_case(name).text).unwrap_or_default();
        let place = self.places.last().copied().unwrap_or(Place::Outside);
        let is_row = matches!(expr, Expr::Tuple(_)) || ["row", "struct", "named_struct"].contains(&name.as_str());
        let is_json = matches!(expr, Expr::Cast { data_type: DataType::JSON, .. })
            || name.starts_with("json_")
            || name.ends_with("to_json")
            || variable_of_placeholder(expr).and_then(|at| self.inputs.get(at)) == Some(&ColumnType::Json);
        self.is_found |= is_row && place != Place::Outside || is_json && place == Place::Unmarked;
        let loses_type = matches!(expr, Expr::Case { .. } | Expr::Array(_)) || name == "coalesce" || name == "nullif";
        self.places.push(match place {
            _ if takes_row_as_json(&name) => Place::Argument,
            Place::Argument if loses_type => Place::Unmarked,
            place => place,
        });
        Ok(())
    }

    fn leave_expr(&mut self, _: &Expr) -> Result<()> {
        self.places.pop();
        Ok(())
    }
}
