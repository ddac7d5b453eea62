//! Writes the new name of an object into the stored SQL that casts to it, calls it, or has it in a string.

use super::constraints::version_checked_batch;
use super::object_literals::{self, NewName, ObjectKind, parts_of};
use super::user_types::called_type;
use crate::expand::calls::{TableCall, WrittenCall};
use crate::expand::views::parse_view_query;
use crate::program::parse_expression;
use model::namespace::stored_name;
use model::rewritten_texts::RewrittenTexts;
use model::sequence_change::SequenceChange;
use model::view_readers::ReadersChange;
use model::{Alteration, Code, Error, Result, Routine, SchemaChange, View};
use sql_cluster::Schema;
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::parts::{alias, quoted};
use sql_syntax::printing::to_sql;
use sql_syntax::types::{array_type, dimensions_and_element, user_type_name};
use sql_syntax::walk::{self, RewritingVisitor, Tree};
use sqlparser::ast::{CastKind, DataType, Expr, ObjectName, Query, TableFactor};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The new name of one object.
fn only<'a>(
    kind: ObjectKind,
    name: &'a str,
    to: &'a str,
    schema: &'a dyn Schema,
) -> impl Fn(ObjectKind, &str) -> Option<(String, String)> {
    move |found_kind, found| (found_kind == kind && found == name).then(|| parts_of(to, schema))
}

/// Returns the text of each view, with its new form if `change` returns true for the view's query.
fn rewrite_views(
    views: &[Arc<View>],
    change: impl Fn(&View, &mut Query) -> Result<bool>,
) -> Result<Vec<(&str, Option<String>)>> {
    let new_text = |view: &View| {
        model::budget::check()?;
        // A view that cannot be parsed cannot be used either, and must not prevent the rename.
        let Ok(mut query) = parse_view_query(view) else { return Ok(None) };
        change(view, &mut query)?.then(|| to_sql(query)).transpose()
    };
    views.iter().map(|view| Ok((view.text.as_str(), new_text(view)?))).collect()
}

/// Extends the rename of a table, a view or a sequence by the change of the views that have its name in a string.
pub(super) fn with_relation_name(change: SchemaChange, schema: &dyn Schema) -> Result<SchemaChange> {
    let renamed = change.parts().iter().find_map(|part| match part {
        SchemaChange::AlterTable { table: name, alteration: Alteration::RenameTable { to } }
        | SchemaChange::RenameView { view: name, to }
        | SchemaChange::Sequence(SequenceChange::Rename { name, to }) => Some((name.clone(), to.clone())),
        _ => None,
    });
    let Some((name, to)) = renamed.filter(|_| schema.supports_format_26()) else { return Ok(change) };
    let new_name = only(ObjectKind::RelationOrType, &name, &to, schema);
    let rename = |_: &View, query: &mut Query| object_literals::rename(query, &new_name);
    let views: Vec<_> = schema.views().into_iter().filter(|view| view.text.contains('\'')).collect();
    if rewrite_views(&views, rename)?.iter().all(|(_, new)| new.is_none()) {
        return Ok(change);
    }
    // The change may give the same views other queries.
    let views = schema.with_change(&change)?.views();
    let texts = rewrite_views(&views, rename)?.into_iter().filter(|(_, new)| new.is_some()).collect();
    let last = SchemaChange::Readers { relation: to.clone(), change: ReadersChange::Rewrite(texts) };
    Ok(version_checked_batch(change.parts().iter().cloned().chain([last]).collect(), schema))
}

/// Returns the texts after the rename of a type.
pub(super) fn with_type_name(name: &str, to: &str, schema: &dyn Schema) -> Result<RewrittenTexts> {
    with_type_names(schema.expressions_naming_type(name), &only(ObjectKind::RelationOrType, name, to, schema), schema)
}

/// Returns the texts after the rename of a schema that has these types.
pub(super) fn with_schema_name(name: &str, to: &str, types: &[String], schema: &dyn Schema) -> Result<RewrittenTexts> {
    let moved = |_, stored: &str| {
        let (namespace, own) = schema.split_name(stored);
        (namespace == name).then(|| (to.to_owned(), own.to_owned()))
    };
    with_type_names(types.iter().flat_map(|ty| schema.expressions_naming_type(ty)).collect(), &moved, schema)
}

fn with_type_names(
    expressions: BTreeSet<String>,
    new_name: NewName<'_>,
    schema: &dyn Schema,
) -> Result<RewrittenTexts> {
    let views = schema.views();
    let mut texts = rewrite_views(&views, |_, query| {
        Ok(rename_casts(query, new_name, schema)? | object_literals::rename(query, new_name)?)
    })?;
    for text in &expressions {
        let new = match parse_expression(text) {
            Some(mut expr) => rename_casts(&mut expr, new_name, schema)?.then(|| to_sql(expr)).transpose()?,
            None => None,
        };
        texts.push((text, new));
    }
    Ok(texts.into_iter().collect())
}

/// Returns whether the tree has changed.
fn rename_casts(tree: &mut impl Tree, new_name: NewName<'_>, schema: &dyn Schema) -> Result<bool> {
    let mut renamer = TypeRenamer { new_name, schema, has_changed: false };
    walk::change(tree, &mut renamer).map(|()| renamer.has_changed)
}

struct TypeRenamer<'a> {
    new_name: NewName<'a>,
    schema: &'a dyn Schema,
    has_changed: bool,
}

impl TypeRenamer<'_> {
    /// Returns None for a type that keeps its name.
    fn renamed(&mut self, name: &str) -> Option<DataType> {
        let (namespace, own) = (self.new_name)(ObjectKind::RelationOrType, name)?;
        self.has_changed = true;
        Some(DataType::Custom(ObjectName::from(vec![quoted(&stored_name(&namespace, &own))]), Vec::new()))
    }

    fn rename(&mut self, target: &mut DataType) {
        if let Some(element) = user_type_name(target).and_then(|name| self.renamed(&name)) {
            *target = array_type(element, dimensions_and_element(target).0);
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

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Cast { data_type, .. } = expr {
            self.rename(data_type);
        } else if let Some((name, value)) = called_type(expr, self.schema)
            && let Some(data_type) = self.renamed(&name)
        {
            let value = Box::new(value.clone());
            *expr = Expr::Cast { kind: CastKind::Cast, expr: value, data_type, array: false, format: None };
        }
        Ok(())
    }
}

/// Returns the queries of the views after the rename of a function.
///
/// Errors: `InUse`.
pub(super) fn with_function_name(function: &Routine, to: &str, schema: &dyn Schema) -> Result<RewrittenTexts> {
    let (views, new_name) = (schema.views(), only(ObjectKind::Function, function.sql_name(), to, schema));
    // A string may mean any of the overloads.
    let is_only_one = schema.routines_named(function.sql_name()).len() == 1;
    let texts = rewrite_views(&views, |view, query| {
        let is_caller = view.calls.contains(&function.name);
        if is_caller {
            check_calls_no_namesake(view, function, to, schema)?;
            walk::change(query, &mut FunctionRenamer { function, to, schema })?;
        }
        Ok(is_caller | (is_only_one && object_literals::rename(query, &new_name)?))
    })?;
    // Two views with one text may call different overloads, and the catalog knows only the text.
    let rewritten: BTreeSet<&str> = texts.iter().filter(|(_, new)| new.is_some()).map(|(old, _)| *old).collect();
    let mut kept = views.iter().zip(&texts).filter(|(_, (_, new))| new.is_none());
    if let Some((view, _)) = kept.find(|(_, (old, _))| rewritten.contains(old)) {
        return Err(in_use_error(function, view, "has the same query as a view that calls it"));
    }
    Ok(texts.into_iter().collect())
}

fn in_use_error(function: &Routine, view: &View, reason: &str) -> Error {
    let message = format!("function {} cannot be renamed: view \"{}\" {reason}", function.signature(), view.name);
    Error::new(Code::InUse, message).with_hint("drop the view first and recreate it afterwards")
}

/// A view records which overloads it calls, but not which call means which.
fn check_calls_no_namesake(view: &View, function: &Routine, to: &str, schema: &dyn Schema) -> Result<()> {
    let mut others = view.calls.iter().filter(|name| **name != function.name).filter_map(|name| schema.routine(name));
    let Some(other) = others.find(|other| [function.sql_name(), to].contains(&other.sql_name())) else { return Ok(()) };
    Err(in_use_error(function, view, &format!("calls it and {}", other.signature())))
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
