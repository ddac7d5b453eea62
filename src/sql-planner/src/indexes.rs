//! Describes partial and expression indexes to the binder, so that queries use them.
//!
//! A query must not lose rows by reading a stored key. So an index serves it only if the key is sure to have the value that
//! the query would compute, whichever rules the index has.

use crate::catalog::SchemaCatalog;
use binder::key_columns::{KeyColumn, KeyKind, KeyedIndex};
use binder::relation::BoundQuery;
use binder::{Binder, TableDescription};
use model::index::KeyValue;
use model::{Column, ColumnType, CompiledExpression, Index, Table};
use postgres::datetime::DateOrder;
use scalar::table::Volatility;
use scalar::{Base, ColumnId, Expr, Field, Operation, Type};
use sql_cluster::expression::computes_same;
use sql_cluster::rules::Rules;
use sql_front::plain_scale_max;
use sql_syntax::dialect::PicodataDialect;
use sqlparser::parser::Parser;

pub fn use_key_columns(bound: &mut BoundQuery, catalog: &SchemaCatalog<'_>) {
    Binder::new(catalog, catalog.style, Vec::new()).use_key_columns(bound, &|description| {
        let Some(table) = catalog.schema.table(&description.name) else { return Vec::new() };
        let indexes = Indexes { table: &table, description, catalog };
        table.built_indexes().filter(|it| it.has_key_columns()).filter_map(|it| indexes.describe(it)).collect()
    });
}

/// Whether no function can tell equal values of a type apart.
fn is_plain(ty: &Type) -> bool {
    match ty {
        Type::Base(base, _) => {
            matches!(*base, Base::BOOL | Base::INT2 | Base::INT4 | Base::INT8 | Base::TEXT | Base::VARCHAR | Base::UUID)
                || matches!(*base, Base::BYTEA | Base::DATE | Base::TIME | Base::TIMESTAMP | Base::TIMESTAMPTZ)
        }
        Type::Enum(_) => true,
        Type::Array(element) => is_plain(element),
        Type::Record(_) => false,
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
            Some(predicate) => {
                Some(key_column(&self.table.columns[*index.columns.first()?], self.bound(predicate)?, None)?)
            }
            None => None,
        };
        let keys = index.definition.as_ref()?.keys.iter().zip(index.columns_of_keys()).filter_map(|(key, stored)| {
            let value = match &key.value {
                KeyValue::Column(at) => self.column(*at).filter(|_| key.has_sort_key)?,
                KeyValue::Expression(program, _) => self.bound(program)?,
            };
            let stored = &self.table.columns[*stored];
            let inputs = stored.expression.iter().flat_map(|it| it.columns()).map(|at| self.table.columns[at].ty);
            key_column(stored, value, plain_scale_max(inputs))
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
        let is_usable = !read.is_empty() && read.into_iter().eq(&stored) && self.has_stored_values(&tree, program);
        is_usable.then_some(tree)
    }

    fn has_stored_values(&self, tree: &Expr, program: &CompiledExpression) -> bool {
        let schema = self.catalog.schema;
        // Keys are computed with the default formats of dates and numbers.
        let has_own_formats = schema.dialect().is_some_and(|it| {
            it.rounds_floats || it.escapes_bytes || it.has_iso_intervals || it.date_order != Some(DateOrder::Mdy)
        });
        let has_own_text = |node: &Expr| {
            let is_printed = node.operation == Operation::CastViaText || node.volatility() == Volatility::Stable;
            is_printed && node.operands.iter().chain([node]).any(|it| has_formats(&it.ty))
        };
        let mut rules = Rules::of_query(schema);
        rules.dialect.date_order = None;
        tree.volatility() < Volatility::Volatile
            && !(has_own_formats && tree.nodes().any(has_own_text))
            && program.sql_step().is_none_or(|sql| computes_same(sql, rules))
    }
}

/// Whether a session can change the text of a type.
fn has_formats(ty: &Type) -> bool {
    scalar::text_format::uses_session(ty) || matches!(ty.base(), Base::FLOAT4 | Base::FLOAT8 | Base::BYTEA)
}

/// `plain_scale`: as in `Expr::scale_max`.
fn key_column(stored: &Column, value: Expr, plain_scale: Option<u32>) -> Option<KeyColumn> {
    let field = Field { name: stored.name.clone(), ty: Type::of_column(stored.ty, None) };
    let element = value.ty.element().unwrap_or(&value.ty).base();
    let is_integer = |ty: &Type| matches!(ty.base(), Base::INT2 | Base::INT4 | Base::INT8);
    let kind = match (stored.keyed_type().map(ColumnType::scalar), stored.ty) {
        (Some(ColumnType::Jsonb), _) if element == Base::JSONB => KeyKind::SortKey,
        (Some(ColumnType::Interval), _) if element == Base::INTERVAL => KeyKind::SortKey,
        (Some(ty), _) if is_plain(&Type::of_column(ty, None)) && is_plain(&value.ty) => KeyKind::SortKey,
        (Some(_), _) => return None,
        _ if field.ty.is_same(&value.ty) && is_plain(&value.ty) => KeyKind::Identical,
        // The key of a VARCHAR is a TEXT.
        (_, ColumnType::Text | ColumnType::Varchar { .. }) if matches!(element, Base::TEXT | Base::VARCHAR) => {
            KeyKind::Equal
        }
        (_, ColumnType::Decimal { scale, .. }) if value.ty.base() == Base::NUMERIC => {
            let is_exact = value.scale_max(plain_scale).is_some_and(|needed| needed <= scale.into());
            if is_exact { KeyKind::Equal } else { KeyKind::Rounded(scale) }
        }
        (_, ColumnType::Numeric { .. }) if value.ty.base() == Base::NUMERIC => KeyKind::Equal,
        // Other rules may have given a whole number another type.
        _ if is_integer(&field.ty) && (is_integer(&value.ty) || matches!(element, Base::NUMERIC | Base::FLOAT8)) => {
            KeyKind::Equal
        }
        (_, ColumnType::Double | ColumnType::Real | ColumnType::Char { .. }) if field.ty.is_same(&value.ty) => {
            KeyKind::Equal
        }
        _ => return None,
    };
    Some(KeyColumn { field, value, kind })
}
