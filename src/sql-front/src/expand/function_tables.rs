//! The columns of a user-defined function in FROM.

use crate::expand::calls::{TableCall, WrittenCall, chosen_name, qualified_name};
use crate::expand::overloads;
use crate::result_shape::ResultShape;
use model::routine::Routine;
use model::user_type::UserType;
use model::{Code, ColumnType, Error, Result};
use sql_cluster::Schema;
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, quoted};
use sql_syntax::types::{column_type_among, user_type_name};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Expr, Query, TableAlias, TableAliasColumnDef, TableFactor};

/// The default name of the column that WITH ORDINALITY adds.
const ORDINALITY_COLUMN: &str = "ordinality";

/// Returns the columns of a function's result. Those of `record` are defined by the alias. A single value is named
/// after its output parameter, or else after the table; `void` is an empty text.
///
/// Errors: `Syntax` if the alias must define the columns and does not, or the other way round.
pub(super) fn result_columns(
    function: &Routine,
    known_as: &TableAlias,
    schema: &dyn Schema,
) -> Result<Vec<(String, ColumnType)>> {
    let shape = ResultShape::of(function, schema)?;
    let has_definitions = known_as.columns.iter().any(|column| column.data_type.is_some());
    if has_definitions != (shape == ResultShape::AnyRow) {
        let fault =
            if has_definitions { "defines its own columns, and takes no" } else { "returns record, and needs a" };
        return Err(Error::new(
            Code::Syntax,
            format!("function \"{}\" {fault} column definition list", function.sql_name()),
        ));
    }
    let output = function.outputs().find(|output| output.is_named());
    let name = output.map_or_else(|| fold_case(&known_as.name).text, |output| output.name.clone());
    match shape {
        ResultShape::Void => Ok(vec![(name, ColumnType::Text)]),
        ResultShape::Scalar(ty) => Ok(vec![(name, ty)]),
        ResultShape::Row(columns) => Ok(columns),
        ResultShape::AnyRow => known_as.columns.iter().map(|column| defined_column(column, schema)).collect(),
    }
}

fn defined_column(column: &TableAliasColumnDef, schema: &dyn Schema) -> Result<(String, ColumnType)> {
    let name = fold_case(&column.name).text;
    let Some(written) = &column.data_type else {
        return Err(Error::new(Code::Syntax, format!("column \"{name}\" has no type in the column definition list")));
    };
    let known = match user_type_name(written).and_then(|name| schema.user_type(&name)) {
        Some(UserType::Enum(definition)) => Some(ColumnType::Enum(definition.intern())),
        Some(UserType::Domain(_)) => {
            let error = Error::new(Code::Unsupported, "a domain in a column definition list is not supported");
            return Err(error.with_hint("use its base type"));
        }
        None => None,
    };
    Ok((name, column_type_among(written, known)?))
}

/// Like `result_columns`, with the column of WITH ORDINALITY and under the names that the alias gives.
pub(super) fn shown_columns(
    function: &Routine,
    known_as: &TableAlias,
    has_ordinality: bool,
    schema: &dyn Schema,
) -> Result<Vec<(String, ColumnType)>> {
    let mut columns = result_columns(function, known_as, schema)?;
    columns.extend(has_ordinality.then(|| (ORDINALITY_COLUMN.to_owned(), ColumnType::BigInt)));
    if known_as.columns.len() > columns.len() {
        let (name, given) = (fold_case(&known_as.name).text, known_as.columns.len());
        let message = format!("\"{name}\" has {} columns, but {given} column aliases", columns.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    columns.iter_mut().zip(&known_as.columns).for_each(|((name, _), given)| *name = fold_case(&given.name).text);
    Ok(columns)
}

/// Gives each call in FROM an alias with all its columns. A view is resolved and stored without the bodies of its
/// functions, so the engine has no other way to know them.
///
/// Errors: `Unsupported` for a column definition list; those of `overloads::choose`.
pub(crate) fn name_columns_for_view(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    overloads::choose_in_statement(query, &[], schema)?;
    walk::change(query, &mut ColumnNamer { schema })
}

/// Writes `public` before the users' functions in FROM, as the parser does in expressions. A later built-in function
/// then cannot take a call over, and a dump needs no search path.
pub(crate) fn qualify_calls_in_from(query: &mut Query, schema: &dyn Schema) -> Result<()> {
    struct Qualifier<'a>(&'a dyn Schema);
    impl RewritingVisitor for Qualifier<'_> {
        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            let function = WrittenCall::of_table(factor, self.0).and_then(|mut call| call.functions.pop());
            if let Some((function, table)) = function.zip(TableCall::of(factor)) {
                *table.name = qualified_name(&function);
            }
            Ok(())
        }
    }
    walk::change(query, &mut Qualifier(schema))
}

/// Also removes the marks of the chosen overloads, which SQL text cannot have.
struct ColumnNamer<'a> {
    schema: &'a dyn Schema,
}

impl RewritingVisitor for ColumnNamer<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let function = WrittenCall::of_expr(expr, self.schema).and_then(|mut call| call.functions.pop());
        if let (Some(function), Expr::Function(call)) = (function, expr)
            && call.name == chosen_name(&function)
        {
            call.name = qualified_name(&function);
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let function = WrittenCall::of_table(factor, self.schema).and_then(|mut call| call.functions.pop());
        let Some((function, table)) = function.zip(TableCall::of(factor)) else { return Ok(()) };
        if function.has_row_outputs() {
            return Err(Error::new(Code::Unsupported, "a view cannot call a function with a row as OUT parameter"));
        }
        let known_as = table.alias.take().unwrap_or_else(|| alias(function.sql_name()));
        if known_as.columns.iter().any(|column| column.data_type.is_some()) {
            let error = Error::new(Code::Unsupported, "a column definition list in a view is not supported");
            return Err(error.with_hint("declare the function with RETURNS TABLE"));
        }
        let columns = shown_columns(&function, &known_as, table.has_ordinality, self.schema)?;
        let columns = columns.iter().map(|(name, _)| TableAliasColumnDef { name: quoted(name), data_type: None });
        *table.alias = Some(TableAlias { columns: columns.collect(), ..known_as });
        *table.name = qualified_name(&function);
        Ok(())
    }
}
