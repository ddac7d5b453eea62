//! Describes partial and expression indexes to the binder, so that queries use them.
//!
//! The stored keys are still computed by the engine's own passes, whose results differ from the binder's for some calls:
//! `lower('İ')` is one. A query must not lose rows by that, so an index serves it only if all its calls are listed here.

use crate::catalog::SchemaCatalog;
use binder::key_columns::{KeyColumn, KeyedIndex};
use binder::relation::BoundQuery;
use binder::{Binder, TableDescription};
use model::index::KeyValue;
use model::{Column, ColumnType, CompiledExpression, Index, Table};
use scalar::{Base, ColumnId, Expr, Field, Operation, Type};
use sql_syntax::dialect::PicodataDialect;
use sqlparser::parser::Parser;

/// The names of the entries with the same results in both, for the types of `is_plain`.
const SAME_ENTRIES: &str = "= <> < <= > >= + - * -> ->> #> #>> || abs array btrim char_length length md5 \
    ::int4 ::int8 ::numeric ::text ::varchar";

pub fn use_key_columns(bound: &mut BoundQuery, catalog: &SchemaCatalog<'_>) {
    Binder::new(catalog, catalog.style, Vec::new()).use_key_columns(bound, &|description| {
        let Some(table) = catalog.schema.table(&description.name) else { return Vec::new() };
        let indexes = Indexes { table: &table, description, catalog };
        table.built_indexes().filter(|it| it.has_key_columns()).filter_map(|it| indexes.describe(it)).collect()
    });
}

/// Whether a type's values have one form, and its literals do not depend on the session.
fn is_plain(ty: &Type) -> bool {
    match ty {
        Type::Base(base, _) => {
            matches!(*base, Base::BOOL | Base::INT2 | Base::INT4 | Base::INT8 | Base::TEXT | Base::VARCHAR | Base::UUID)
        }
        Type::Enum(_) => true,
        Type::Array(element) => is_plain(element),
        Type::Record(_) => false,
    }
}

fn has_same_values(node: &Expr) -> bool {
    let reads = |is_allowed: &dyn Fn(&Type) -> bool| node.operands.iter().all(|operand| is_allowed(&operand.ty));
    let is_number = |ty: &Type| ty.is_same(&Type::NUMERIC);
    match node.operation {
        Operation::Column(_) | Operation::And | Operation::Or | Operation::Not | Operation::IsNull => true,
        Operation::Constant(_) => is_plain(&node.ty) || is_number(&node.ty),
        Operation::Case | Operation::Coalesce => is_plain(&node.ty),
        Operation::CastViaText => matches!(node.ty.base(), Base::INT4 | Base::INT8) && reads(&|ty| *ty == Type::TEXT),
        Operation::Call(entry) | Operation::Any(entry) | Operation::All(entry) | Operation::IsDistinct(entry) => {
            let name = entry.signature.name.as_str();
            let is_alike = |ty: &Type| match name {
                "->" | "->>" | "#>" | "#>>" => ty.base() == Base::JSONB || is_plain(ty),
                "||" | "::text" | "::varchar" => matches!(ty.base(), Base::TEXT | Base::VARCHAR),
                _ => is_plain(ty) || node.ty == Type::BOOL && is_number(ty),
            };
            SAME_ENTRIES.split_whitespace().any(|listed| listed == name) && reads(&is_alike)
        }
        _ => false,
    }
}

struct Indexes<'a> {
    table: &'a Table,
    description: &'a TableDescription,
    catalog: &'a SchemaCatalog<'a>,
}

impl Indexes<'_> {
    /// None if the predicate cannot be used.
    fn describe(&self, index: &Index) -> Option<KeyedIndex> {
        let predicate = match index.predicate() {
            Some(predicate) => Some(key_column(&self.table.columns[*index.columns.first()?], self.bound(predicate)?)?),
            None => None,
        };
        let keys = index.definition.as_ref()?.keys.iter().zip(index.columns_of_keys()).filter_map(|(key, stored)| {
            let value = match &key.value {
                KeyValue::Column(at) => self.column(*at).filter(|_| key.has_sort_key)?,
                KeyValue::Expression(program, _) => self.bound(program)?,
            };
            key_column(&self.table.columns[*stored], value)
        });
        Some(KeyedIndex { predicate, keys: keys.collect() })
    }

    fn column(&self, at: usize) -> Option<Expr> {
        let position = self.description.columns.iter().position(|it| it.name == self.table.columns[at].name)?;
        Some(Expr::column(ColumnId(position), self.description.columns[position].ty.clone()))
    }

    fn bound(&self, program: &CompiledExpression) -> Option<Expr> {
        let written = Parser::new(&PicodataDialect).try_with_sql(&program.text).ok()?.parse_expr().ok()?;
        let binder = Binder::new(self.catalog, self.catalog.style, Vec::new());
        let tree = binder.bind_expression(&written, self.description, None).ok()?;
        let mut read: Vec<&Expr> = Vec::new();
        for node in tree.nodes().filter(|node| matches!(node.operation, Operation::Column(_))) {
            read.extend((!read.contains(&node)).then_some(node));
        }
        // The text has old names if a column was renamed while the index was being created.
        let stored = program.columns().map(|at| self.column(at)).collect::<Option<Vec<_>>>()?;
        let is_usable = !read.is_empty() && read.into_iter().eq(&stored) && tree.nodes().all(has_same_values);
        is_usable.then_some(tree)
    }
}

fn key_column(stored: &Column, value: Expr) -> Option<KeyColumn> {
    let is_sort_key = stored.keyed_type().is_some();
    let mut field = Field { name: stored.name.clone(), ty: Type::of_column(stored.ty, None) };
    // The engine takes the 0 of `coalesce(n, 0)` for a BIGINT. Without a call, the value cannot leave its own type.
    let is_chosen = value.nodes().all(|it| it.ty == Type::BOOL || !matches!(it.operation, Operation::Call(_)));
    if is_chosen && field.ty == Type::INT8 && value.ty == Type::INT4 {
        field.ty = Type::INT4;
    }
    let element = value.ty.element().unwrap_or(&value.ty).base();
    let is_usable = match stored.keyed_type().map(ColumnType::scalar) {
        Some(ColumnType::Jsonb) => element == Base::JSONB,
        Some(ColumnType::Interval) => element == Base::INTERVAL,
        Some(ty) => is_plain(&Type::of_column(ty, None)) && is_plain(&value.ty),
        None => field.ty.is_same(&value.ty) && is_plain(&value.ty),
    };
    is_usable.then_some(KeyColumn { field, value, is_sort_key })
}
