//! The arbiters of ON CONFLICT (the primary key or unique indexes), and the lookup of existing rows by those keys.
//!
//! The write itself rejects a duplicate, whatever the lookup here found earlier.

use crate::dml::literal_rows::{self, ROW_NUMBER_COLUMN};
use crate::dml::select::{query_of, target_table_from_item};
use crate::dml::{DmlExecution, coerce_to_column};
use crate::names::NameResolver;
use crate::program::literals::with_fixed_times_in;
use crate::statement::IndexDraft;
use model::{Code, Error, Result, Table, Value, sqlstate};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::index_matching::{IndexPattern, implied_conditions, normal_form};
use sql_syntax::literal;
use sql_syntax::parts::quoted;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{BinaryOperator, Expr};
use std::collections::HashSet;
use std::sync::Arc;

/// The number of rows that one query looks up.
const CHUNK_ROWS: usize = 1_000;
/// With up to this many rows, an IN list narrows the index range that is read.
const VALUES_MAX: usize = 64;
/// The names of the table and of the rows to insert, in the query.
const OLD: &str = "old";
const NEW: &str = "new";

/// A unique key of a table. Keys that contain NULL never conflict.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Arbiter {
    pub columns: Vec<usize>,
    pub is_primary: bool,
}

impl Arbiter {
    pub fn primary(table: &Table) -> Self {
        Self { columns: table.primary_key.clone(), is_primary: true }
    }

    /// All unique keys of a table.
    pub fn all_unique_keys(table: &Table) -> Vec<Self> {
        let others = table.unique_indexes().map(|index| Self { columns: index.columns.clone(), is_primary: false });
        std::iter::once(Self::primary(table)).chain(others).collect()
    }

    /// The key of exactly these columns, in any order.
    ///
    /// Errors: `NoSuchColumn`; `InvalidStatement` when no key of the table is unique in them.
    pub fn for_columns(table: &Table, names: &NameResolver<'_>, target: &[Name]) -> Result<Self> {
        let columns = names.columns(table, target)?;
        let has_them = |key: &[usize]| key.len() == columns.len() && columns.iter().all(|at| key.contains(at));
        if has_them(&table.primary_key) {
            return Ok(Self::primary(table));
        }
        let index = table.unique_indexes().find(|index| index.declared_columns().is_some_and(|key| has_them(&key)));
        index.map(|index| Self { columns: index.columns.clone(), is_primary: false }).ok_or_else(|| {
            let message = "ON CONFLICT names columns that are neither the primary key nor those of a unique index";
            Error::new(Code::InvalidStatement, message)
                .with_sqlstate(sqlstate::INVALID_COLUMN_REFERENCE)
                .with_hint("name all columns of one of them, and the predicate of a partial index")
        })
    }

    /// The unique keys that have exactly the target's expressions, and all rows of its predicate.
    ///
    /// Errors: `NoSuchColumn`; `InvalidStatement` if there is none.
    pub fn inferred(table: &Table, names: &NameResolver<'_>, target: &IndexDraft) -> Result<Vec<Self>> {
        let name_of = |key: &Expr| if let Expr::Identifier(name) = key { Some(fold_case(name)) } else { None };
        if let Some(columns) = target.keys.iter().map(|(key, _)| name_of(key)).collect::<Option<Vec<_>>>() {
            names.columns(table, &columns)?;
            if let Ok(of_all_rows) = Self::for_columns(table, names, &columns) {
                return Ok(vec![of_all_rows]);
            }
        }
        let as_stored = |expr| with_fixed_times_in(table, expr, None, names.schema, Rules::of_query(names.schema));
        let keys = target.keys.iter().map(|(key, _)| Ok(normal_form(&as_stored(key)?, table, None)));
        let keys = keys.collect::<Result<Option<Vec<Expr>>>>()?.unwrap_or_default();
        let predicate = target.predicate.as_ref().map(as_stored).transpose()?;
        let facts = predicate.map(|mut it| implied_conditions(&mut it, table, None)).unwrap_or_default();
        let mut found = Vec::new();
        for pattern in IndexPattern::all(table).filter(|it| it.index.unique || table.global_unique(it.index).is_some())
        {
            let has_keys =
                keys.iter().all(|key| pattern.keys.contains(key)) && pattern.keys.iter().all(|key| keys.contains(key));
            let arbiter = Self { columns: pattern.index.columns.clone(), is_primary: false };
            if has_keys && pattern.conditions.is_empty() {
                return Ok(vec![arbiter]);
            }
            if has_keys && pattern.covers(&facts) && !found.contains(&arbiter) {
                found.push(arbiter);
            }
        }
        if found.is_empty() {
            let message = "no unique index matches the expressions and the predicate of ON CONFLICT";
            return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_COLUMN_REFERENCE, message)
                .with_hint("write them as in CREATE UNIQUE INDEX, without parameters"));
        }
        Ok(found)
    }

    /// The key of a PRIMARY KEY or UNIQUE constraint. As in PostgreSQL, CREATE UNIQUE INDEX makes no constraint.
    ///
    /// Errors: `InvalidStatement` when the table has no such constraint.
    pub fn of_constraint(table: &Table, name: &Name) -> Result<Self> {
        if table.key_name().is_some_and(|known| known == name.text) {
            return Ok(Self::primary(table));
        }
        let (state, fault) = match table.unique_indexes().find(|index| index.name == name.text) {
            Some(index) if !index.is_standalone => {
                return Ok(Self { columns: index.columns.clone(), is_primary: false });
            }
            None if table.has_constraint(&name.text) => (sqlstate::WRONG_OBJECT_TYPE, "is not a unique key"),
            _ => (sqlstate::UNDEFINED_OBJECT, "does not exist"),
        };
        let message = format!("constraint \"{}\" of table \"{}\" {fault}", name.text, table.name);
        Err(Error::precise(Code::InvalidStatement, state, message).with_hint("name a PRIMARY KEY or UNIQUE constraint"))
    }

    /// Encodes a row's key as bytes that are equal for equal keys; None when the key contains NULL.
    pub fn encode_key(&self, row: &[Value]) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        for at in &self.columns {
            if row[*at].is_null() {
                return None;
            }
            row[*at].write_key(&mut bytes);
        }
        Some(bytes)
    }

    /// Finds the rows whose key a later row has too.
    pub fn repeated_keys(&self, rows: &[Vec<Value>]) -> RepeatedKeys {
        let mut seen = HashSet::new();
        let is_repeated = |at: &usize| self.encode_key(&rows[*at]).is_some_and(|key| !seen.insert(key));
        RepeatedKeys((0..rows.len()).rev().filter(is_repeated).collect())
    }
}

/// The positions of the rows that DO UPDATE must leave without effect, because a later row would meet their result.
pub(crate) struct RepeatedKeys(HashSet<usize>);

impl RepeatedKeys {
    /// Errors: `InvalidStatement` if the row at this position may neither be inserted nor update another.
    pub fn check_may_write(&self, at: usize) -> Result<()> {
        if self.0.contains(&at) { Err(changed_twice_error()) } else { Ok(()) }
    }
}

pub(crate) fn changed_twice_error() -> Error {
    let message = "ON CONFLICT DO UPDATE cannot change a row twice: two of the rows have the same key";
    Error::precise(Code::InvalidStatement, sqlstate::CARDINALITY_VIOLATION, message).with_hint("insert each key once")
}

impl DmlExecution<'_> {
    /// For each row, returns the existing row with the same key, if any.
    pub(super) async fn find_conflicting_rows(
        &self,
        table: &Arc<Table>,
        arbiter: &Arbiter,
        rows: &[Vec<Value>],
    ) -> Result<Vec<Option<Vec<Value>>>> {
        if arbiter.is_primary {
            let key = |row: &Vec<Value>| table.primary_key.iter().map(|at| row[*at].clone()).collect();
            return self.cluster.rows(table, rows.iter().map(key).collect(), self.deadline).await;
        }
        let (mut found, schema) = (Vec::with_capacity(rows.len()), self.cluster.schema());
        for chunk in rows.chunks(CHUNK_ROWS) {
            let first = found.len();
            found.resize(first + chunk.len(), None);
            let unassigned = vec![None; table.columns.len() + 1];
            for mut row in self.rows(lookup(table, arbiter, chunk, &*schema)?, &unassigned).await? {
                let values = row.split_off(1);
                let old = values.into_iter().enumerate().map(|(at, value)| coerce_to_column(table, at, value));
                let Some(Value::Integer(number)) = row.first() else {
                    return Err(Error::internal("the query returned a row without its row number"));
                };
                let place = usize::try_from(*number).ok().and_then(|number| found.get_mut(first + number));
                *place.ok_or_else(|| Error::internal("the query returned an unknown row number"))? =
                    Some(old.collect::<Result<_>>()?);
            }
        }
        Ok(found)
    }
}

/// Builds a query for the numbers of the new rows whose key exists, joined with the existing rows.
fn lookup(
    table: &Table,
    arbiter: &Arbiter,
    rows: &[Vec<Value>],
    schema: &dyn Schema,
) -> Result<Box<sqlparser::ast::Query>> {
    let column =
        |relation: &str, at: usize| Expr::CompoundIdentifier(vec![quoted(relation), quoted(&table.columns[at].name)]);
    let both = |left: Expr, op, right: Expr| Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) };
    let mut condition: Option<Expr> = None;
    let mut require = |expr: Expr| {
        condition = Some(match condition.take() {
            Some(before) => both(before, BinaryOperator::And, expr),
            None => expr,
        });
    };
    for at in &arbiter.columns {
        require(both(column(OLD, *at), BinaryOperator::Eq, column(NEW, *at)));
        if rows.len() <= VALUES_MAX {
            let list = rows.iter().map(|row| literal::expression(&row[*at])).collect();
            require(Expr::InList { expr: Box::new(column(OLD, *at)), list, negated: false });
        }
    }
    let number = Expr::CompoundIdentifier(vec![quoted(NEW), quoted(ROW_NUMBER_COLUMN)]);
    let items = std::iter::once(number).chain((0..table.columns.len()).map(|at| column(OLD, at))).collect();
    let new = literal_rows::relation(table, NEW, rows.iter().map(Vec::as_slice), schema)?;
    Ok(query_of(items, vec![target_table_from_item(table, Some(OLD)), new], condition))
}
