//! Writes the new name of a type or a function into the stored SQL that has the old one.

use crate::expand::calls::{TableCall, WrittenCall};
use crate::expand::views::parse_view_query;
use crate::program::parse_text;
use model::rewritten_texts::RewrittenTexts;
use model::{Code, CompiledExpression, Error, Result, Routine, View};
use sql_cluster::Schema;
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::parts::{alias, quoted};
use sql_syntax::printing::to_sql;
use sql_syntax::types::{array_type, dimensions_and_element, user_type_name};
use sql_syntax::walk::{self, RewritingVisitor, Tree};
use sqlparser::ast::{DataType, Expr, ObjectName, TableFactor};
use std::fmt::Display;

/// Rewrites the casts to a type in all views and stored expressions.
pub(super) fn with_type_name(name: &str, to: &str, schema: &dyn Schema) -> Result<RewrittenTexts> {
    let (views, expressions) = (schema.views(), schema.expressions_naming_type(name));
    let of_views = views.iter().map(|view| {
        // A view that cannot be parsed cannot be used either, and must not prevent the rename.
        let new = parse_view_query(view).ok().map_or(Ok(None), |query| rename_type(*query, name, to))?;
        Ok((view.text.as_str(), new))
    });
    let of_expressions = expressions.iter().map(|text| {
        let expr = parse_text(&CompiledExpression { text: text.clone(), steps: Vec::new() });
        Ok((text.as_str(), expr.map_or(Ok(None), |expr| rename_type(expr, name, to))?))
    });
    of_views.chain(of_expressions).collect()
}

/// Returns None if the tree has no cast to the type.
fn rename_type(mut tree: impl Tree + Display, name: &str, to: &str) -> Result<Option<String>> {
    let mut renamer = TypeRenamer { name, to, has_found: false };
    walk::change(&mut tree, &mut renamer)?;
    renamer.has_found.then(|| to_sql(tree)).transpose()
}

struct TypeRenamer<'a> {
    name: &'a str,
    to: &'a str,
    has_found: bool,
}

impl TypeRenamer<'_> {
    fn rename(&mut self, target: &mut DataType) {
        if user_type_name(target).as_deref() == Some(self.name) {
            let element = DataType::Custom(ObjectName::from(vec![quoted(self.to)]), Vec::new());
            (*target, self.has_found) = (array_type(element, dimensions_and_element(target).0), true);
        }
    }
}

impl RewritingVisitor for TypeRenamer<'_> {
    /// A column definition list casts the results of its function.
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let columns = TableCall::of(factor).into_iter().flat_map(|call| call.alias).flat_map(|it| &mut it.columns);
        columns.filter_map(|column| column.data_type.as_mut()).for_each(|target| self.rename(target));
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Cast { data_type, .. } = expr {
            self.rename(data_type);
        }
        Ok(())
    }
}

/// Rewrites the calls of a function in all views.
///
/// Errors: `InUse`.
pub(super) fn with_function_name(function: &Routine, to: &str, schema: &dyn Schema) -> Result<RewrittenTexts> {
    let views = schema.views();
    let callers = views.iter().filter(|view| view.calls.contains(&function.name));
    let rewritten = callers.map(|view| {
        check_calls_no_namesake(view, function, to, schema)?;
        let mut query = parse_view_query(view)?;
        walk::change(&mut query, &mut FunctionRenamer { function, to, schema })?;
        Ok((view.text.as_str(), Some(to_sql(query)?)))
    });
    rewritten.collect()
}

/// A view records which overloads it calls, but not which call means which.
fn check_calls_no_namesake(view: &View, function: &Routine, to: &str, schema: &dyn Schema) -> Result<()> {
    let mut others = view.calls.iter().filter(|name| **name != function.name).filter_map(|name| schema.routine(name));
    let Some(other) = others.find(|other| [function.sql_name(), to].contains(&other.sql_name())) else { return Ok(()) };
    let (own, other) = (function.signature(), other.signature());
    let message = format!("function {own} cannot be renamed: view \"{}\" calls it and {other}", view.name);
    Err(Error::new(Code::InUse, message).with_hint("drop the view first and recreate it afterwards"))
}

struct FunctionRenamer<'a> {
    function: &'a Routine,
    to: &'a str,
    schema: &'a dyn Schema,
}

impl FunctionRenamer<'_> {
    /// Returns None for the call of another function.
    fn new_name(&self, call: Option<WrittenCall<'_>>) -> Option<ObjectName> {
        (call?.sql_name() == self.function.sql_name()).then(|| vec![quoted(PUBLIC_SCHEMA), quoted(self.to)].into())
    }
}

impl RewritingVisitor for FunctionRenamer<'_> {
    /// The old name stays as an alias.
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let Some((name, call)) = self.new_name(WrittenCall::of_table(factor, self.schema)).zip(TableCall::of(factor))
        {
            call.alias.get_or_insert_with(|| alias(self.schema.split_name(self.function.sql_name()).1));
            *call.name = name;
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let (Some(name), Expr::Function(call)) = (self.new_name(WrittenCall::of_expr(expr, self.schema)), expr) {
            call.name = name;
        }
        Ok(())
    }
}
