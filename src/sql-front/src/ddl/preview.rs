//! Builds a query that returns a table's rows as a batch of schema changes will leave them, so that new constraints can
//! be checked before anything is changed.
//!
//! Columns keep their positions, and a conversion appends a column that is computed from earlier ones. So each new
//! column is one more SELECT around the present table.

use crate::ddl::constraints::table_by_id;
use crate::expand::function::cast;
use crate::parse::ddl::check_text::parse_program;
use crate::program::operand_of_cast;
use model::index::KeyValue;
use model::program::Step;
use model::{Alteration, ColumnType, CompiledExpression, Generated, SchemaChange, Table, Value};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, Schema};
use sql_syntax::call::builtin_call;
use sql_syntax::literal;
use sql_syntax::parts::{self, quoted};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{BinaryOperator, CaseWhen, Expr, Query, SelectItem};
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of new columns in one query, which limits its depth.
const NEW_COLUMNS_MAX: usize = 8;
const ALIAS: &str = "t";

/// Returns a query in `schema` that has these columns of `after`, which is a table with `batch` applied. Returns None
/// if their values cannot be known beforehand, as those of a volatile default cannot.
pub(crate) fn query_of_altered_rows(
    batch: &SchemaChange,
    after: &Table,
    columns: &[usize],
    schema: &dyn Schema,
) -> Option<Query> {
    let item = |at: usize, expr| SelectItem::ExprWithAlias { expr, alias: quoted(&after.columns[at].name) };
    let no_rows = || {
        let null = |at: &usize| Some(item(*at, cast(literal::expression(&Value::Null), after.columns[*at].ty).ok()?));
        let never = literal::expression(&Value::Boolean(false));
        Some(parts::select(columns.iter().map(null).collect::<Option<_>>()?, Vec::new(), Some(never)))
    };
    let Some(before) = table_by_id(schema, after.id) else {
        let creates = |part: &_| matches!(part, SchemaChange::CreateTable { table } if table.name == after.name);
        return batch.parts().iter().any(creates).then(no_rows)?;
    };
    let mut pending = Table::clone(&before);
    for part in batch.parts() {
        match part {
            SchemaChange::Truncate { table } if *table == pending.name => return no_rows(),
            SchemaChange::AlterTable { table, alteration: Alteration::RenameTable { to } }
                if *table == pending.name =>
            {
                pending.name.clone_from(to)
            }
            SchemaChange::AlterTable { table, alteration } if *table == pending.name => {
                alteration.apply(&mut pending).ok()?
            }
            SchemaChange::CreateIndex { table, index } if *table == pending.name => pending.add_index(index.clone()),
            SchemaChange::DropIndex { table, index } if *table == pending.name => _ = pending.remove_index(index),
            _ => {}
        }
    }
    let (derived, first_new) = (&pending.rewrites.derived, before.columns.len());
    let mut needed = BTreeSet::from_iter(columns.iter().copied());
    for (at, program) in derived.range(first_new..).rev() {
        if needed.contains(at) {
            needed.extend(program.columns());
        }
    }
    if pending.columns.len() != after.columns.len() || needed.range(first_new..).count() > NEW_COLUMNS_MAX {
        return None;
    }
    // The primary key is always selected, so that the select list is never empty.
    needed.extend(&before.primary_key);
    let stored = needed.range(..first_new).map(|at| item(*at, parts::column(ALIAS, &before.columns[*at].name)));
    let mut query =
        parts::select(stored.collect(), vec![parts::table(&[HIDDEN_COLUMNS_SCHEMA, &before.name], ALIAS)], None);
    for &at in needed.range(first_new..) {
        let value = new_value(after, derived, at)?;
        // A query compares values as an index compares their sort keys.
        let has_sort_keys = after.columns[at].keyed_type().is_some();
        let value = if has_sort_keys { value } else { cast(value, after.columns[at].ty).ok()? };
        let from = parts::without_joins(parts::derived_table(query, parts::alias(ALIAS)));
        query = parts::select(vec![SelectItem::Wildcard(Default::default()), item(at, value)], vec![from], None);
    }
    Some(query)
}

/// The value that the existing rows get in a new column.
fn new_value(table: &Table, derived: &BTreeMap<usize, CompiledExpression>, at: usize) -> Option<Expr> {
    let column = &table.columns[at];
    match derived.get(&at) {
        _ if column.is_key_column() => key_value(table, at),
        _ if matches!(column.generated, Some(Generated::Identity { .. })) => None,
        Some(program) if program.steps.iter().any(differs_in_query) => None,
        // Unlike in USING, a CAST that is written in a generated column does cut a long text.
        Some(program) if column.expression.is_some() => {
            parse_program(program, table).and_then(|value| null_if_too_long(value, column.ty))
        }
        Some(program) => {
            let value = parse_program(program, table)?;
            null_if_too_long(operand_of_cast(&value, column.ty).unwrap_or(&value).clone(), column.ty)
        }
        None => column.added.as_ref().map(literal::cast_operand),
    }
}

/// CAST cuts a long text, which could look like a violation. NULL violates nothing, and leaves the error to the
/// conversion.
fn null_if_too_long(value: Expr, ty: ColumnType) -> Option<Expr> {
    let (ColumnType::Varchar { length } | ColumnType::Char { length }) = ty else { return Some(value) };
    let uncut = cast(value.clone(), ColumnType::Text).ok()?;
    let left = Box::new(builtin_call("length", [builtin_call("rtrim", [uncut.clone()])]));
    let right = Box::new(literal::expression(&Value::Integer(length.into())));
    Some(only_if(Expr::BinaryOp { left, op: BinaryOperator::LtEq, right }, uncut))
}

/// Whether this step of a compiled expression gives another result than the expression's SQL text does in a query.
fn differs_in_query(step: &Step) -> bool {
    use ColumnType::{Decimal, Double, Real};
    match step {
        // The expression's text does not show these steps, so a query would skip them.
        Step::Seeded(_) | Step::RoundTime(_) => true,
        // A conversion keeps more digits than CAST.
        Step::Convert { from: Some(from), to } => {
            matches!((from.scalar(), to.scalar()), (Real | Double, Decimal { .. }))
        }
        _ => false,
    }
}

/// The value of a key column, as `model::index` describes it; for one with sort keys, the value that they stand for.
pub(crate) fn key_value(table: &Table, at: usize) -> Option<Expr> {
    let index = table.indexes.iter().find(|index| index.columns.contains(&at))?;
    let result = match index.columns_of_keys().iter().position(|column| *column == at) {
        Some(key) => match &index.definition.as_ref()?.keys.get(key)?.value {
            KeyValue::Column(read) => Expr::Identifier(quoted(&table.columns[*read].name)),
            KeyValue::Expression(program, _) => parse_program(program, table)?,
        },
        None => literal::expression(&Value::Boolean(true)),
    };
    let Some(predicate) = index.predicate() else { return Some(result) };
    Some(only_if(parse_program(predicate, table)?, result))
}

fn only_if(condition: Expr, result: Expr) -> Expr {
    let conditions = vec![CaseWhen { condition, result }];
    let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
    Expr::Case { case_token, end_token, operand: None, conditions, else_result: None }
}
