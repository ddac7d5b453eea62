//! The strings in a view that name an object: `'orders'::regclass`, `'mood'::regtype`, `nextval('ids')`.
//!
//! They are looked up when the view is read, and the view does not depend on their objects. So a new view stores them
//! with their schemas, and a rename writes the new names.

use crate::expand::calls::functions_named;
use model::namespace::{PUBLIC_SCHEMA, stored_name};
use model::{Result, Value, temporary};
use pgcatalog::names::{identifier, parse_qualified};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::nextval::sequence_function_of;
use sql_syntax::stored_value::{built_in_type, cast_to};
use sql_syntax::types::catalog_type;
use sql_syntax::walk::{self, RewritingVisitor, Tree};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{self, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName, TableFactor};

/// The kinds of objects whose names can be equal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ObjectKind {
    RelationOrType,
    Function,
}

/// Returns the schema and the name that an object gets, by its stored name. None if it keeps them.
pub(super) type NewName<'a> = &'a dyn Fn(ObjectKind, &str) -> Option<(String, String)>;

/// Returns whether any string has changed.
pub(super) fn rename(tree: &mut impl Tree, new_name: NewName<'_>) -> Result<bool> {
    rewrite(tree, &|kind, namespace, name| new_name(kind, &stored_name(namespace.unwrap_or(PUBLIC_SCHEMA), name)))
}

/// Adds the schemas in which the search path finds the users' objects.
pub(super) fn qualify(tree: &mut impl Tree, schema: &dyn Schema) -> Result<()> {
    let path = schema.search_path();
    let find = |kind, name: &str| match kind {
        ObjectKind::RelationOrType => path.find(name, |it| schema.has_relation(it) || schema.user_type(it).is_some()),
        ObjectKind::Function if is_callable_by_users(name) => None,
        ObjectKind::Function => path.find_routine(name, |it| !schema.routines_named(it).is_empty()),
    };
    let qualified = |kind, namespace: Option<&str>, name: &str| {
        let stored = find(kind, name).filter(|stored| namespace.is_none() && !temporary::is_temporary(stored))?;
        Some(parts_of(&stored, schema))
    };
    walk::change(tree, &mut ArgumentCasts(schema))?;
    rewrite(tree, &qualified).map(drop)
}

/// Writes out the cast of a string that a user's function takes as the name of an object.
struct ArgumentCasts<'a>(&'a dyn Schema);

impl ArgumentCasts<'_> {
    fn add_casts(&self, name: &ObjectName, arguments: &mut [FunctionArg]) {
        let Some(call) = functions_named(name, self.0) else { return };
        for (at, argument) in arguments.iter_mut().enumerate() {
            let (named, value) = match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (None, value),
                FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                    (Some(fold_case(name).text), value)
                }
                _ => continue,
            };
            let mut types = call.functions.iter().filter_map(|function| {
                let input = match &named {
                    Some(name) => function.inputs().find(|input| input.name == *name),
                    None => function.inputs().nth(at),
                };
                input.map(|input| Type::of_catalog(input.declared.as_ref()))
            });
            if let Some(Some(ty)) = types.next()
                && ty.is_oid_alias()
                && types.all(|other| other == Some(ty))
                && matches!(value, Expr::Value(it) if matches!(it.value, ast::Value::SingleQuotedString(_)))
            {
                *value = cast_to(value.clone(), built_in_type(ty));
            }
        }
    }
}

impl RewritingVisitor for ArgumentCasts<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Function(ast::Function { name, args: FunctionArguments::List(list), .. }) = expr
            && name.0.len() > 1
        {
            self.add_casts(name, &mut list.args);
        }
        Ok(())
    }

    fn enter_table(&mut self, table: &mut TableFactor) -> Result<()> {
        match table {
            TableFactor::Table { name, args: Some(call), .. } => self.add_casts(name, &mut call.args),
            TableFactor::Function { name, args, .. } => self.add_casts(name, args),
            _ => {}
        }
        Ok(())
    }
}

pub(super) fn parts_of(stored: &str, schema: &dyn Schema) -> (String, String) {
    let (namespace, name) = schema.split_name(stored);
    (namespace.to_owned(), name.to_owned())
}

/// Gets the schema of a name, if it is written, and the name.
type Replacement<'a> = &'a dyn Fn(ObjectKind, Option<&str>, &str) -> Option<(String, String)>;

fn rewrite(tree: &mut impl Tree, replacement: Replacement<'_>) -> Result<bool> {
    let mut rewriter = Rewriter { replacement, has_changed: false };
    walk::change(tree, &mut rewriter).map(|()| rewriter.has_changed)
}

fn kind_of(target: &DataType) -> Option<ObjectKind> {
    match catalog_type(target)? {
        Type::REGCLASS | Type::REGTYPE => Some(ObjectKind::RelationOrType),
        Type::REGPROC | Type::REGPROCEDURE => Some(ObjectKind::Function),
        _ => None,
    }
}

struct Rewriter<'a> {
    replacement: Replacement<'a>,
    has_changed: bool,
}

impl Rewriter<'_> {
    fn string(&mut self, kind: ObjectKind, value: &mut ast::Value) -> Option<()> {
        let Ok(Value::Text(text)) = literal::constant_value(&Expr::value(value.clone()))? else { return None };
        // The brackets of an array type, or the parameters of a function, come after the name.
        let mut is_quoted = false;
        let ends_name = |letter| {
            is_quoted ^= letter == '"';
            !is_quoted && matches!(letter, '[' | '(')
        };
        let (written, rest) = text.split_at(text.find(ends_name).unwrap_or(text.len()));
        let parts = parse_qualified(written).ok()?;
        let (name, before) = parts.split_last()?;
        let (namespace, name) = (self.replacement)(kind, before.last().map(String::as_str), name)?;
        *value = ast::Value::SingleQuotedString(format!("{}.{}{rest}", identifier(&namespace), identifier(&name)));
        self.has_changed = true;
        Some(())
    }
}

impl RewritingVisitor for Rewriter<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let is_on_sequence = sequence_function_of(expr).is_some();
        let (kind, operand) = match expr {
            Expr::Cast { expr, data_type, .. } => (kind_of(data_type), &mut **expr),
            Expr::TypedString(typed) => {
                kind_of(&typed.data_type).and_then(|kind| self.string(kind, &mut typed.value.value));
                return Ok(());
            }
            Expr::Function(ast::Function { args: FunctionArguments::List(list), .. }) if is_on_sequence => {
                let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(first))) = list.args.first_mut() else {
                    return Ok(());
                };
                (Some(ObjectKind::RelationOrType), first)
            }
            _ => return Ok(()),
        };
        if let (Some(kind), Expr::Value(literal)) = (kind, operand) {
            self.string(kind, &mut literal.value);
        }
        Ok(())
    }
}
