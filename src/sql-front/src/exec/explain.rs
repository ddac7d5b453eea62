//! The lines that EXPLAIN prints before the query plan of a DML statement: where it writes, and how atomic the write
//! is.

use model::{Distribution, Durability, ForeignKey, ReplicasetName, Table, Value, text};
use sql_cluster::Schema;
use sql_syntax::fold_case;
use sql_syntax::literal;
use sqlparser::ast::{BinaryOperator, Expr};
use std::collections::BTreeSet;

/// Describes the atomicity of a write to these replicasets.
pub(crate) fn describe_write_atomicity(table: &Table, replicasets: &BTreeSet<ReplicasetName>) -> String {
    if table.is_global() {
        return "  writes through the Raft log: all or nothing in the whole cluster".into();
    }
    let names: Vec<&str> = replicasets.iter().map(ReplicasetName::as_str).collect();
    match &names[..] {
        [] => "  writes nothing".into(),
        [only] => format!("  writes to one replicaset, {only}: all or nothing{}", durability_note(table.durability)),
        many => format!(
            "  writes to up to {} replicasets, {}: all or nothing, by two-phase commit{}",
            many.len(),
            many.join(", "),
            durability_note(table.durability)
        ),
    }
}

/// The rows or columns that a statement writes.
#[derive(Clone, Copy)]
pub(crate) enum WrittenData<'c> {
    NewRows,
    DeletedRows,
    Columns(&'c [usize]),
}

/// Describes the constraints that a write checks outside its row's bucket.
pub(crate) fn describe_remote_constraints(table: &Table, written: WrittenData<'_>, schema: &dyn Schema) -> Vec<String> {
    if table.constraints.is_empty() {
        return Vec::new();
    }
    let tables: Vec<_> = schema.table_names().iter().filter_map(|name| schema.table(name)).collect();
    let by_id = |id| tables.iter().find(|other| other.id == id);
    let describe = |key: &ForeignKey, other: &Table| {
        format!(
            "  foreign key \"{}\" is not in the row's bucket: \"{}\" may be read on other replicasets",
            key.name, other.name
        )
    };
    let is_assigned =
        |columns: &[usize]| matches!(written, WrittenData::Columns(set) if set.iter().any(|at| columns.contains(at)));
    let gains = |columns: &[usize]| matches!(written, WrittenData::NewRows) || is_assigned(columns);
    let loses = |columns: &[usize]| matches!(written, WrittenData::DeletedRows) || is_assigned(columns);
    let mut lines = Vec::new();
    for key in
        table.constraints.foreign_keys.iter().filter(|key| table.constraints.enforces(key) && gains(&key.columns))
    {
        let parent = by_id(key.parent).filter(|parent| !parent.is_global() && !is_colocated(table, key, parent));
        lines.extend(parent.map(|parent| describe(key, parent)));
    }
    for child in table.constraints.referenced_by.iter().filter_map(|id| by_id(*id)) {
        let is_remote = |key: &&ForeignKey| {
            key.parent == table.id
                && table.constraints.enforces(key)
                && loses(&key.parent_columns)
                && child.id != table.id
                && !child.is_global()
                && !is_colocated(child, key, table)
        };
        lines.extend(child.constraints.foreign_keys.iter().filter(is_remote).map(|key| describe(key, child)));
    }
    let is_global =
        |index: &&model::Index| table.constraints.global_unique.iter().any(|unique| unique.index == index.id);
    let global =
        table.indexes.iter().filter(is_global).filter(|index| gains(&Vec::from_iter(index.to_definition().columns())));
    lines.extend(global.map(|index| {
        format!("  unique index \"{}\" is global: new values are checked on all replicasets", index.name)
    }));
    lines
}

/// Whether a foreign key maps the child's sharding key to the parent's, so that both rows are in one bucket.
fn is_colocated(child: &Table, key: &ForeignKey, parent: &Table) -> bool {
    let (Distribution::Sharded { key: ours, tier }, Distribution::Sharded { key: theirs, tier: parent_tier }) =
        (&child.distribution, &parent.distribution)
    else {
        return false;
    };
    let is_mapped = |pair| key.columns.iter().zip(&key.parent_columns).any(|mapped| mapped == pair);
    tier == parent_tier && ours.len() == theirs.len() && ours.iter().zip(theirs).all(is_mapped)
}

/// Returns a note on the table's durability; empty for the default.
fn durability_note(durability: Durability) -> &'static str {
    match durability {
        Durability::Replicated => "",
        Durability::Local => "; answered before the replicas have it",
    }
}

/// All replicasets that have rows of the table.
pub(crate) fn all_owners(table: &Table, schema: &dyn Schema) -> BTreeSet<ReplicasetName> {
    schema.owners(table).into_iter().map(|range| range.replicaset).collect()
}

/// The replicaset that owns the bucket of this sharding key; None when it cannot be determined.
fn owner(table: &Table, key: &[Value], schema: &dyn Schema) -> Option<ReplicasetName> {
    let Distribution::Sharded { tier, .. } = &table.distribution else { return None };
    let bucket = sharding::bucket_of_key(table, schema.bucket_count(tier)?, &key.iter().collect::<Vec<_>>()).ok()?;
    let range = schema.owners(table).into_iter().find(|range| range.buckets.contains(bucket))?;
    Some(range.replicaset)
}

/// The replicasets that constant rows are written to; `columns` are the columns that the values fill.
pub(crate) fn owners_of_rows(
    table: &Table,
    columns: &[usize],
    rows: &[Vec<Option<Value>>],
    schema: &dyn Schema,
) -> BTreeSet<ReplicasetName> {
    let value = |row: &[Option<Value>], column: usize| {
        let definition = &table.columns[column];
        let given =
            columns.iter().position(|other| *other == column).and_then(|place| row.get(place).cloned().flatten());
        given.or_else(|| definition.default.clone()).and_then(|value| text::assignment_cast(value, definition.ty).ok())
    };
    let mut owners = BTreeSet::new();
    for row in rows {
        let key: Option<Vec<Value>> =
            table.sharding_key().unwrap_or(&[]).iter().map(|column| value(row, *column)).collect();
        match key.and_then(|key| owner(table, &key, schema)) {
            Some(owner) => {
                owners.insert(owner);
            }
            // A generated value is not known yet, so any replicaset is possible.
            None => return all_owners(table, schema),
        }
    }
    owners
}

/// The replicasets that may hold rows matching a condition: only one if it equates the sharding key with literals.
pub(crate) fn owners_of_condition(
    table: &Table,
    qualifier: &str,
    condition: Option<&Expr>,
    schema: &dyn Schema,
) -> BTreeSet<ReplicasetName> {
    let mut fixed: Vec<(usize, Value)> = Vec::new();
    let mut left: Vec<&Expr> = condition.into_iter().collect();
    while let Some(expr) = left.pop() {
        match expr {
            Expr::Nested(inner) => left.push(inner),
            Expr::BinaryOp { left: a, op: BinaryOperator::And, right: b } => left.extend([&**a, &**b]),
            Expr::BinaryOp { left: a, op: BinaryOperator::Eq, right: b } => {
                let sides = [(a, b), (b, a)];
                fixed.extend(sides.into_iter().filter_map(|(name, value)| equality(table, qualifier, name, value)));
            }
            _ => {}
        }
    }
    let value = |column: &usize| fixed.iter().find(|(fixed, _)| fixed == column).map(|(_, value)| value.clone());
    let key: Option<Vec<Value>> = table.sharding_key().and_then(|key| key.iter().map(value).collect());
    match key.and_then(|key| owner(table, &key, schema)) {
        Some(owner) => BTreeSet::from([owner]),
        None => match table
            .location
            .present
            .as_ref()
            .and_then(|by| Some(by.tier_of(&value(table.sharding_key()?.get(by.part)?)?)))
        {
            Some(only) => schema.placement(&only.tier).into_iter().map(|range| range.replicaset).collect(),
            None => all_owners(table, schema),
        },
    }
}

fn equality(table: &Table, qualifier: &str, name: &Expr, value: &Expr) -> Option<(usize, Value)> {
    let column = match name {
        Expr::Identifier(ident) => fold_case(ident).text,
        Expr::CompoundIdentifier(parts) => match &parts[..] {
            [table, column] if fold_case(table).text == qualifier => fold_case(column).text,
            _ => return None,
        },
        _ => return None,
    };
    let at = table.column_position(&column)?;
    let value = text::assignment_cast(literal::constant_value(value)?.ok()?, table.columns[at].ty).ok()?;
    Some((at, value))
}
