//! Writes out the columns of FROM and USING that `*`, `other.*` and whole rows stand for in RETURNING.
//!
//! `UPDATE t SET n = 1 FROM u RETURNING *` becomes `RETURNING t.*, u.id, u.name`. `extra_columns` then supplies their
//! values, as it does for columns that the statement names.

use crate::queries::QueryEngine;
use crate::statement::returning::{ExtraColumn, is_joined_wildcard, wildcard_of};
use model::{Code, Error, Result};
use postgres::types::{Field, Type};
use sql_cluster::Schema;
use sql_syntax::call::builtin_call;
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, column, quoted, select};
use sqlparser::ast::{
    Expr, JoinConstraint, JoinOperator, ObjectName, Query, SelectItem, SelectItemQualifiedWildcardKind as WildcardKind,
    TableAlias, TableAliasColumnDef, TableFactor, TableWithJoins, With,
};
use std::cell::RefCell;
use std::collections::BTreeMap;

/// The items of FROM or USING, with values in place of parameters.
pub(super) struct JoinedItems<'a> {
    pub engine: &'a dyn QueryEngine,
    pub schema: &'a dyn Schema,
    pub with: Option<&'a With>,
    pub from: &'a [TableWithJoins],
    /// The new names of the columns of each item that has one name twice.
    pub renamed: RefCell<BTreeMap<String, Vec<String>>>,
}

#[derive(Clone)]
struct JoinedColumn {
    name: String,
    value: Expr,
    is_integer: bool,
}

type Columns = Vec<JoinedColumn>;

impl JoinedItems<'_> {
    /// Returns a list whose only wildcards are those of the changed table, which the statement calls `qualifier`.
    ///
    /// Errors: name errors; `Unsupported` for an item without a name.
    pub fn expand(&self, items: &[SelectItem], qualifier: &str) -> Result<Vec<SelectItem>> {
        let mut expanded = Vec::with_capacity(items.len());
        for item in items {
            let columns = match item {
                _ if self.from.is_empty() || !is_joined_wildcard(item, qualifier, self.schema) => {
                    expanded.push(item.clone());
                    continue;
                }
                SelectItem::QualifiedWildcard(WildcardKind::ObjectName(name), _) => self.of_name(&last(name))?,
                _ => {
                    expanded.push(wildcard_of(qualifier));
                    self.from.iter().map(|item| self.of_joins(item)).collect::<Result<Vec<_>>>()?.concat()
                }
            };
            expanded.extend(
                columns.into_iter().map(|it| SelectItem::ExprWithAlias { expr: it.value, alias: quoted(&it.name) }),
            );
        }
        Ok(expanded)
    }

    /// Replaces each of these that is the whole row of an item with all columns of that item, in their order.
    ///
    /// Errors: name errors; `Unsupported` if an outer join could make such a row NULL.
    pub fn with_whole_rows(&self, mut extra: Vec<ExtraColumn>) -> Result<Vec<ExtraColumn>> {
        let mut rows: Vec<String> = extra.extract_if(.., |it| it.is_wildcard()).filter_map(|it| it.relation).collect();
        if self.from.is_empty() || !self.schema.uses_binder() {
            return Ok(extra);
        }
        let mut bare: Vec<String> = extra.iter().filter(|it| it.relation.is_none()).map(|it| it.name.clone()).collect();
        if !bare.is_empty() {
            let all = self.describe(SelectItem::Wildcard(Default::default()))?;
            bare.retain(|name| all.iter().all(|field| field.name != *name));
        }
        rows.extend_from_slice(&bare);
        for relation in rows {
            // The statement's own query reports an unknown name.
            let Ok(columns) = self.of_name(&relation) else { continue };
            // The name of a function with one column is that column.
            let is_function = |factor: &TableFactor| name_of(factor).as_ref() == Some(&relation) && is_call(factor);
            if columns.len() == 1 && bare.contains(&relation) && self.from.iter().any(|it| has_factor(it, &is_function))
            {
                continue;
            }
            if self.from.iter().any(has_outer_join) {
                let error =
                    Error::new(Code::Unsupported, "RETURNING of a whole row beside an outer join is not supported");
                return Err(error.with_hint("name its columns"));
            }
            extra.retain(|it| *it.relation.as_ref().unwrap_or(&it.name) != relation);
            extra.extend(columns.into_iter().map(|it| ExtraColumn { relation: Some(relation.clone()), name: it.name }));
        }
        // A bare name finds the column that is also supplied with its table.
        let qualified: Vec<String> =
            extra.iter().filter(|it| it.relation.is_some()).map(|it| it.name.clone()).collect();
        extra.retain(|it| it.relation.is_some() || !qualified.contains(&it.name));
        Ok(extra)
    }

    fn describe(&self, item: SelectItem) -> Result<Vec<Field>> {
        let query = Query { with: self.with.cloned(), ..select(vec![item], self.from.to_vec(), None) };
        self.engine.describe(self.schema, &query, &mut [])
    }

    fn of_joins(&self, item: &TableWithJoins) -> Result<Columns> {
        item.joins.iter().try_fold(self.of_factor(&item.relation)?, |left, join| {
            use JoinOperator as J;
            let right = || self.of_factor(&join.relation);
            Ok(match &join.join_operator {
                J::LeftSemi(_) | J::LeftAnti(_) => left,
                J::RightSemi(_) | J::RightAnti(_) => right()?,
                J::Join(on) | J::Inner(on) => merged(left, right()?, on, |left| left.is_integer),
                J::Left(on) | J::LeftOuter(on) | J::FullOuter(on) => merged(left, right()?, on, |_| false),
                J::Right(on) | J::RightOuter(on) => merged(left, right()?, on, |_| true),
                _ => [left, right()?].concat(),
            })
        })
    }

    fn of_factor(&self, factor: &TableFactor) -> Result<Columns> {
        match (name_of(factor), factor) {
            (Some(name), _) => self.of_name(&name),
            (None, TableFactor::NestedJoin { table_with_joins, .. }) => self.of_joins(table_with_joins),
            (None, _) => {
                let message = "a wildcard in RETURNING does not support an item of FROM or USING without an alias";
                Err(Error::new(Code::Unsupported, message).with_hint("give it one"))
            }
        }
    }

    fn of_name(&self, relation: &str) -> Result<Columns> {
        let (fields, mut names, mut columns) = (self.describe(wildcard_of(relation))?, Vec::new(), Columns::new());
        for (at, field) in fields.into_iter().enumerate() {
            let own = if names.contains(&field.name) { format!("pico${at}") } else { field.name.clone() };
            let is_integer = matches!(field.ty, Type::INT2 | Type::INT4 | Type::INT8);
            columns.push(JoinedColumn { value: column(relation, &own), name: field.name, is_integer });
            names.push(own);
        }
        if columns.iter().zip(&names).any(|(column, own)| column.name != *own) {
            self.renamed.borrow_mut().insert(relation.to_owned(), names);
        }
        Ok(columns)
    }

    /// Returns the items, with names of their own for the columns of one item that a wildcard has found twice.
    pub fn into_items(self) -> Vec<TableWithJoins> {
        let (mut items, renamed) = (self.from.to_vec(), self.renamed.into_inner());
        if !renamed.is_empty() {
            items.iter_mut().for_each(|item| rename_columns(item, &renamed));
        }
        items
    }
}

fn rename_columns(item: &mut TableWithJoins, renamed: &BTreeMap<String, Vec<String>>) {
    use TableFactor as F;
    for factor in std::iter::once(&mut item.relation).chain(item.joins.iter_mut().map(|join| &mut join.relation)) {
        let found = name_of(factor).and_then(|name| renamed.get_key_value(&name));
        match (factor, found) {
            (F::NestedJoin { table_with_joins, alias: None }, _) => rename_columns(table_with_joins, renamed),
            (
                F::Table { alias: known_as, .. }
                | F::Function { alias: known_as, .. }
                | F::UNNEST { alias: known_as, .. }
                | F::Derived { alias: known_as, .. }
                | F::NestedJoin { alias: known_as, .. },
                Some((name, columns)),
            ) => {
                let columns = columns.iter().map(|it| TableAliasColumnDef { name: quoted(it), data_type: None });
                *known_as = Some(TableAlias { columns: columns.collect(), ..alias(name) });
            }
            _ => {}
        }
    }
}

/// The name by which a statement knows an item.
fn name_of(factor: &TableFactor) -> Option<String> {
    use TableFactor as F;
    match factor {
        F::Table { alias: Some(alias), .. }
        | F::Function { alias: Some(alias), .. }
        | F::UNNEST { alias: Some(alias), .. }
        | F::Derived { alias: Some(alias), .. }
        | F::NestedJoin { alias: Some(alias), .. } => Some(fold_case(&alias.name).text),
        F::Table { name, .. } | F::Function { name, .. } => Some(last(name)),
        F::UNNEST { .. } => Some("unnest".to_owned()),
        _ => None,
    }
}

fn is_call(factor: &TableFactor) -> bool {
    use TableFactor as F;
    matches!(factor, F::Table { args: Some(_), .. } | F::Function { .. } | F::UNNEST { .. })
}

fn has_factor(item: &TableWithJoins, test: &dyn Fn(&TableFactor) -> bool) -> bool {
    std::iter::once(&item.relation).chain(item.joins.iter().map(|join| &join.relation)).any(|factor| match factor {
        TableFactor::NestedJoin { table_with_joins, .. } => has_factor(table_with_joins, test),
        other => test(other),
    })
}

fn has_outer_join(item: &TableWithJoins) -> bool {
    use JoinOperator as J;
    let is_within = |factor: &TableFactor| matches!(factor, TableFactor::NestedJoin { table_with_joins, .. } if has_outer_join(table_with_joins));
    let is_inner = |operator: &J| matches!(operator, J::Join(_) | J::Inner(_) | J::CrossJoin(_));
    is_within(&item.relation)
        || item.joins.iter().any(|join| !is_inner(&join.join_operator) || is_within(&join.relation))
}

fn last(name: &ObjectName) -> String {
    name.0.last().and_then(|part| part.as_ident()).map(|name| fold_case(name).text).unwrap_or_default()
}

/// With USING or NATURAL, each pair of columns becomes one, and these come first. Equal values may differ in their
/// digits, so it matters which side is preferred. That depends on the join, and on the left column.
fn merged(
    mut left: Columns,
    mut right: Columns,
    constraint: &JoinConstraint,
    prefers_right: fn(&JoinedColumn) -> bool,
) -> Columns {
    let shared: Vec<String> = match constraint {
        JoinConstraint::Using(names) => names.iter().map(last).collect(),
        JoinConstraint::Natural => left.iter().map(|it| it.name.clone()).collect(),
        JoinConstraint::On(_) | JoinConstraint::None => Vec::new(),
    };
    let mut columns = Columns::new();
    for name in shared {
        let position = |side: &Columns| side.iter().position(|known| known.name == name);
        if let Some((in_left, in_right)) = position(&left).zip(position(&right)) {
            let (left, right) = (left.remove(in_left), right.remove(in_right));
            let is_integer = left.is_integer && right.is_integer;
            let pair = if prefers_right(&left) { [right.value, left.value] } else { [left.value, right.value] };
            columns.push(JoinedColumn { name, value: builtin_call("coalesce", pair), is_integer });
        }
    }
    [columns, left, right].concat()
}
