//! Resolves FROM: finds the tables and columns that a query can see, and rewrites USING and NATURAL joins with ON.

use crate::resolve::Resolver;
use crate::resolve::order::sort_columns_of;
use crate::resolve::outputs::{Output, OutputNaming};
use crate::resolve::scope::{Column, QueryLevel, Relation, Scope, unused_name, with_name_hint};
use crate::rewrite::{binary, boolean, call};
use model::{Code, Error, Result, Table};
use pgcatalog::relations::{self, PG_CATALOG, RelationKind};
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, SystemColumns};
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::balance::balance;
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, column, derived_table, lateral_table_if, quoted, select, without_joins};
use sql_syntax::position::locate_at_name;
use sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, Join, JoinConstraint, JoinOperator, ObjectName, ObjectNamePart, Query,
    SelectItem, Spanned, TableAlias, TableFactor, TableWithJoins,
};
use sqlparser::tokenizer::Span;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The marker column that shows whether a relation contributed a row to a join.
pub const ROW_PRESENT_COLUMN: &str = "__row";

/// The value of a column of USING whose two sides have different types.
pub struct MergedColumn {
    pub is_right: bool,
    pub cast: Option<DataType>,
}

/// By the place of the right side of a join, and the name of the column.
pub type MergedColumns = BTreeMap<(Span, String), MergedColumn>;

/// The side of a join that supplies a common column, or whose columns are output.
#[derive(Clone, Copy, PartialEq)]
enum Side {
    Left,
    Right,
    Either,
}

/// Applies a table alias to a query's outputs. Returns pairs of the user's name and the planner's name.
///
/// Errors: `InvalidStatement` when the alias names more columns than there are.
pub fn apply_alias(alias: Option<&TableAlias>, outputs: Vec<Output>) -> Result<Vec<(String, String)>> {
    let names = alias.map_or(&[][..], |alias| &alias.columns[..]);
    if names.len() > outputs.len() {
        let name = alias.map(|alias| fold_case(&alias.name).text).unwrap_or_default();
        let message = format!("\"{name}\" has {} columns, but {} column aliases", outputs.len(), names.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let name = |(at, output): (usize, Output)| match names.get(at) {
        Some(column) => (fold_case(&column.name).text, output.planned),
        None => (output.name, output.planned),
    };
    Ok(outputs.into_iter().enumerate().map(name).collect())
}

impl Resolver<'_> {
    pub fn resolve_from(&mut self, from: &mut Vec<TableWithJoins>) -> Result<Scope> {
        let mut before = Vec::with_capacity(from.len());
        for tables in from.iter_mut() {
            let scope = self.joined(tables, &mut before)?;
            before.push(scope);
        }
        merge_lateral_joins(from);
        before.into_iter().try_fold(Scope::default(), Scope::merge)
    }

    /// Resolves a chain of joins. `before` holds the earlier items of the same FROM, which LATERAL can see.
    fn joined(&mut self, tables: &mut TableWithJoins, before: &mut Vec<Scope>) -> Result<Scope> {
        let mut left = self.factor(&mut tables.relation, before)?;
        for join in &mut tables.joins {
            before.push(left);
            let place = (!self.merged_columns.is_empty()).then(|| join.relation.span());
            let right = self.factor(&mut join.relation, before)?;
            left = self.join(before.pop().unwrap_or_default(), right, join, place)?;
        }
        Ok(left)
    }

    /// Returns a planned name for a table that differs from all others visible within its query.
    pub fn unique_table_name(&self, name: &str, before: &[Scope]) -> String {
        model::budget::checkpoint();
        let around = self.levels.iter().flat_map(QueryLevel::relations);
        let beside = before.iter().flat_map(|scope| &scope.relations);
        let seen = around.chain(beside).map(|relation| &relation.planned);
        let taken: Vec<&str> = seen.chain(&self.hidden).map(String::as_str).collect();
        unused_name(name, |name| taken.contains(&name))
    }

    fn factor(&mut self, factor: &mut TableFactor, before: &mut Vec<Scope>) -> Result<Scope> {
        if let Some(scope) = self.resolve_call_in_from(factor, before)? {
            return Ok(scope.mark_as_function_calls());
        }
        if let Some(scope) = self.resolve_interpreted_table(factor, before)? {
            return Ok(scope.mark_as_function_calls());
        }
        catalog_function_as_table(factor);
        if let Some(scope) = self.resolve_table_function(factor, before)? {
            return Ok(scope.mark_as_function_calls());
        }
        match factor {
            TableFactor::Table { name, alias, args: None, .. } => self.table(name, alias, before),
            TableFactor::Derived { lateral, subquery, alias: table_alias, .. } => {
                let outputs = match lateral {
                    true => {
                        self.with_lateral_scope(before, |resolver| resolver.subquery(subquery, OutputNaming::Original))?
                    }
                    false => self.derived(subquery, before)?,
                };
                let name = table_alias.as_ref().map(|alias| fold_case(&alias.name).text);
                let planned = self.unique_table_name(name.as_deref().unwrap_or("__query"), before);
                let columns = apply_alias(table_alias.as_ref(), outputs)?;
                *table_alias = Some(alias(&planned));
                Ok(Scope::of(Relation::new(name, planned, columns).ordered(&sort_columns_of(subquery))))
            }
            TableFactor::NestedJoin { table_with_joins, alias: None } => self.joined(table_with_joins, before),
            TableFactor::NestedJoin { table_with_joins, alias: Some(table_alias) } => {
                let level = QueryLevel::of(self.joined(table_with_joins, before)?);
                let columns = level.scopes.iter().flat_map(|scope| &scope.columns).cloned().collect::<Vec<_>>();
                let name = fold_case(&table_alias.name).text;
                let planned = self.unique_table_name(&name, before);
                let outputs = OutputNaming::Original.apply(&columns, &level, |_| false);
                let items =
                    columns.into_iter().zip(&outputs).map(|(column, output)| level.select_item(column.expr, output));
                let query = select(items.collect(), vec![table_with_joins.as_ref().clone()], None);
                let relation = Relation::new(Some(name), planned, apply_alias(Some(table_alias), outputs)?);
                *factor = derived_table(query, alias(&relation.planned));
                Ok(Scope::of(relation))
            }
            other => Err(Error::new(Code::Unsupported, format!("{other} in FROM is not supported"))),
        }
    }

    /// Runs `resolve` with the earlier tables of the same FROM in scope.
    pub fn with_lateral_scope<T>(
        &mut self,
        before: &mut Vec<Scope>,
        resolve: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.levels.push(QueryLevel { scopes: std::mem::take(before), ..QueryLevel::default() });
        let resolved = resolve(self);
        *before = self.levels.pop().unwrap_or_default().scopes;
        resolved
    }

    fn derived(&mut self, query: &mut Query, before: &[Scope]) -> Result<Vec<Output>> {
        let known = self.hidden.len();
        let beside = before.iter().flat_map(|scope| &scope.relations);
        self.hidden.extend(beside.map(|relation| relation.planned.clone()));
        let outputs = self.subquery(query, OutputNaming::Original);
        self.hidden.truncate(known);
        outputs
    }

    fn table(
        &mut self,
        name: &mut ObjectName,
        table_alias: &mut Option<TableAlias>,
        before: &[Scope],
    ) -> Result<Scope> {
        let parts: Vec<String> =
            name.0.iter().filter_map(ObjectNamePart::as_ident).map(|part| fold_case(part).text).collect();
        let (schema, table) = match &parts[..] {
            [table] => (None, table),
            [schema, table] => (Some(schema.as_str()), table),
            _ => return Err(self.no_such_table(&name.to_string(), None)),
        };
        let at_table = locate_at_name(name.0.first().and_then(ObjectNamePart::as_ident));
        if !table.is_ascii() {
            // Quote the names, because the planner folds only ASCII letters and would look for another table.
            *name = ObjectName::from(parts.iter().map(|part| quoted(part)).collect::<Vec<_>>());
        }
        let shown = table_alias.as_ref().map_or_else(|| table.clone(), |alias| fold_case(&alias.name).text);
        let planned = self.unique_table_name(&shown, before);
        let relation = if let (None, Some(defined)) = (schema, self.find_cte(table)?) {
            *name = ObjectName::from(vec![quoted(&defined.planned)]);
            let outputs =
                defined.columns.iter().map(|(name, planned)| Output { name: name.clone(), planned: planned.clone() });
            Relation::new(Some(shown), planned, apply_alias(table_alias.as_ref(), outputs.collect())?)
                .ordered(&defined.sorts)
        } else {
            let (columns, stored) = self.columns_of(schema, table).map_err(at_table)?;
            let outputs = columns.into_iter().map(Output::with_same_planner_name).collect();
            let mut hidden = Vec::new();
            if let Some(SystemColumns::Catalog(known)) =
                self.schema.system_columns(schema.unwrap_or(PUBLIC_SCHEMA), table)
            {
                // In a view, the name must keep its meaning when a user creates a table with the same name.
                *name = ObjectName::from(vec![quoted(known.schema), quoted(known.name)]);
                hidden.extend(
                    known
                        .system_column()
                        .map(|(name, _)| Column { name: name.to_owned(), expr: column(&planned, name) }),
                );
            }
            Relation {
                table: stored,
                hidden,
                ..Relation::new(Some(shown), planned, apply_alias(table_alias.as_ref(), outputs)?)
            }
        };
        let is_called_so =
            matches!(&name.0[..], [ObjectNamePart::Identifier(name)] if fold_case(name).text == relation.planned);
        *table_alias = (!is_called_so).then(|| alias(&relation.planned));
        let copied = relation.table.clone().filter(|_| relation.planned == postgres::COPIED_TABLE_ALIAS);
        let mut scope = Scope::of(relation);
        if let Some(table) = copied {
            scope
                .columns
                .retain(|column| table.generated_columns().all(|(at, _)| table.columns[at].name != column.name));
        }
        Ok(scope)
    }

    /// Returns the columns of a stored table or of a view.
    fn columns_of(&self, schema: Option<&str>, name: &str) -> Result<(Vec<String>, Option<Arc<Table>>)> {
        let is_whole = schema == Some(HIDDEN_COLUMNS_SCHEMA);
        if let Some(columns) = self.schema.system_columns(schema.unwrap_or(PUBLIC_SCHEMA), name) {
            return Ok((columns.names(), None));
        }
        if schema.is_some_and(|schema| schema != PUBLIC_SCHEMA) && !is_whole {
            return Err(self.no_such_table(name, schema));
        }
        if let Some(table) = self.schema.table(name) {
            let named: Vec<usize> =
                if is_whole { (0..table.columns.len()).collect() } else { table.visible_positions().collect() };
            return Ok((named.iter().map(|at| table.columns[*at].name.clone()).collect(), Some(table)));
        }
        match self.schema.view(name) {
            Some(view) => Ok((view.columns.iter().map(|(_, name)| name.clone()).collect(), None)),
            None => Err(self.no_such_table(name, None)),
        }
    }

    fn no_such_table(&self, name: &str, schema: Option<&str>) -> Error {
        if let Some(schema) = schema {
            return Error::new(Code::NoSuchTable, format!("table \"{schema}.{name}\" does not exist"));
        }
        let error = Error::new(Code::NoSuchTable, format!("table \"{name}\" does not exist"));
        let known = self.schema.table_names();
        with_name_hint(error, name, known.iter().map(String::as_str))
    }

    fn join(&mut self, left: Scope, right: Scope, join: &mut Join, place: Option<Span>) -> Result<Scope> {
        use JoinOperator as J;
        let (supplier, shows, constraint) = match &mut join.join_operator {
            J::Join(on) | J::Inner(on) | J::Left(on) | J::LeftOuter(on) => (Side::Left, Side::Either, on),
            J::Right(on) | J::RightOuter(on) => (Side::Right, Side::Either, on),
            J::FullOuter(on) => (Side::Either, Side::Either, on),
            J::CrossJoin(JoinConstraint::None) => return left.merge(right),
            J::LeftSemi(on) | J::LeftAnti(on) => (Side::Left, Side::Left, on),
            J::RightSemi(on) | J::RightAnti(on) => (Side::Right, Side::Right, on),
            _ => return Err(Error::new(Code::Unsupported, format!("the join{join} is not supported"))),
        };
        let names = match constraint {
            JoinConstraint::Using(names) => {
                names.iter().filter_map(|name| name.0.last()?.as_ident()).map(|name| fold_case(name).text).collect()
            }
            JoinConstraint::Natural => common_names(&left, &right)?,
            JoinConstraint::On(_) => Vec::new(),
            // The parser accepts this as a CROSS JOIN.
            JoinConstraint::None => {
                let message = format!("the join with {} has no ON", join.relation);
                return Err(Error::new(Code::InvalidStatement, message).with_hint("write ON or USING, or CROSS JOIN"));
            }
        };
        if let JoinConstraint::On(condition) = constraint {
            let sides = [left.columns.len(), left.relations.len()];
            self.levels.push(QueryLevel::of(left.merge(right)?));
            self.resolve_exprs(condition)?;
            self.check_no_aggregate_or_window("ON", condition)?;
            let both = self.levels.pop().and_then(|mut level| level.scopes.pop()).unwrap_or_default();
            return Ok(one_side(both, sides, shows));
        }
        let merged = |name: &String| self.merged_columns.get(&(place?, name.clone()));
        let (common, condition) = common_columns(&left, &right, &names, supplier, merged)?;
        *constraint = JoinConstraint::On(condition);
        let sides = [left.columns.len(), left.relations.len()];
        let mut both = one_side(left.merge(right)?, sides, shows);
        both.columns.retain(|column| !names.contains(&column.name));
        both.columns.splice(0..0, common);
        Ok(both)
    }
}

/// Turns a call of a function that has fixed rows, such as `pg_get_keywords()`, into the relation with those rows.
fn catalog_function_as_table(factor: &mut TableFactor) {
    if let TableFactor::Table { name, args: args @ Some(_), with_ordinality: false, .. } = factor
        && args.as_ref().is_some_and(|given| given.args.is_empty())
        && let Some(function) = name.0.last().and_then(ObjectNamePart::as_ident)
        && let Some(known) = relations::find(PG_CATALOG, &fold_case(function).text)
        && known.kind == RelationKind::Function
    {
        (*name, *args) = (ObjectName::from(vec![quoted(known.schema), quoted(known.name)]), None);
    }
}

/// Keeps the side that a semi or anti join outputs. `sides` holds the numbers of columns and relations on the left.
fn one_side(mut both: Scope, sides: [usize; 2], shows: Side) -> Scope {
    let [columns, relations] = sides;
    match shows {
        Side::Either => {}
        Side::Left => {
            both.columns.truncate(columns);
            both.relations.truncate(relations);
        }
        Side::Right => {
            both.columns.drain(..columns);
            both.relations.drain(..relations);
        }
    }
    both
}

/// Returns the column names that NATURAL joins on, in the order of the left side.
///
/// Errors: `InvalidStatement` if such a name is ambiguous on the left side.
fn common_names(left: &Scope, right: &Scope) -> Result<Vec<String>> {
    let mut names: Vec<String> = Vec::new();
    for column in &left.columns {
        if right.columns.iter().any(|other| other.name == column.name) {
            left.unique_column(&column.name)?;
            names.push(column.name.clone());
        }
    }
    Ok(names)
}

/// Returns the common columns of two sides, and the condition that they are equal.
///
/// Errors: `NoSuchColumn`; `InvalidStatement` for a name that is ambiguous on one side.
fn common_columns<'m>(
    left: &Scope,
    right: &Scope,
    names: &[String],
    supplier: Side,
    merged: impl Fn(&String) -> Option<&'m MergedColumn>,
) -> Result<(Vec<Column>, Expr)> {
    let of = |side: &Scope, name: &String| match side.unique_column(name)? {
        Some(column) => Ok(column.expr.clone()),
        None => {
            let message = format!("column \"{name}\" of USING does not exist on both sides of the join");
            let error = Error::new(Code::NoSuchColumn, message);
            Err(with_name_hint(error, name, side.columns.iter().map(|column| column.name.as_str())))
        }
    };
    let (mut common, mut condition): (Vec<Column>, Option<Expr>) = (Vec::with_capacity(names.len()), None);
    for name in names {
        let (l, r) = (of(left, name)?, of(right, name)?);
        let equal = binary(l.clone(), BinaryOperator::Eq, r.clone());
        condition = Some(match condition {
            Some(before) => binary(before, BinaryOperator::And, equal),
            None => equal,
        });
        let merged = merged(name);
        let value = match supplier {
            Side::Either => call("coalesce", vec![l, r]),
            _ if supplier == Side::Right || merged.is_some_and(|it| it.is_right) => r,
            _ => l,
        };
        let expr = match merged.and_then(|it| it.cast.clone()) {
            Some(data_type) => {
                Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
            }
            None => value,
        };
        common.push(Column { name: name.clone(), expr });
    }
    let mut condition = condition.unwrap_or_else(|| boolean(true));
    balance(&mut condition);
    Ok((common, condition))
}

/// Merges comma-separated tables into one join tree if a LATERAL inside a join may reference an earlier one. The
/// planner would plan each item separately first.
fn merge_lateral_joins(from: &mut Vec<TableWithJoins>) {
    use JoinOperator as J;
    let is_lateral = |join: &Join| match &join.relation {
        TableFactor::Derived { lateral, .. } | TableFactor::Function { lateral, .. } => *lateral,
        TableFactor::UNNEST { .. } => true,
        _ => false,
    };
    // Only inner, left and cross joins give the same result when another table is added on their left.
    let is_plain = |join: &Join| {
        matches!(join.join_operator, J::Join(_) | J::Inner(_) | J::Left(_) | J::LeftOuter(_) | J::CrossJoin(_))
    };
    let mut trees: Vec<TableWithJoins> = Vec::with_capacity(from.len());
    for tables in from.drain(..) {
        match trees.last_mut() {
            Some(tree) if tables.joins.iter().any(is_lateral) && tables.joins.iter().all(is_plain) => {
                let join_operator = J::CrossJoin(JoinConstraint::None);
                tree.joins.push(Join { relation: tables.relation, global: false, join_operator });
                tree.joins.extend(tables.joins);
            }
            _ => trees.push(tables),
        }
    }
    *from = trees;
}

/// Adds a marker column to each relation in `count(a.*)`. It is NULL only where an outer join found no row.
pub fn add_outer_join_match_columns(from: &mut [TableWithJoins], scope: &Scope) {
    for relation in scope.relations.iter().filter(|relation| relation.is_counted) {
        from.iter_mut().any(|tables| add_row_marker(tables, relation));
    }
}

fn add_row_marker(tables: &mut TableWithJoins, relation: &Relation) -> bool {
    let joined = tables.joins.iter_mut().map(|join| &mut join.relation);
    std::iter::once(&mut tables.relation).chain(joined).any(|factor| {
        if let TableFactor::NestedJoin { table_with_joins, .. } = factor {
            return add_row_marker(table_with_joins, relation);
        }
        let is_meant = planner_table_name(factor).is_some_and(|name| name == relation.planned);
        if is_meant {
            let columns = relation.columns.iter().map(|column| &column.expr);
            let mut items: Vec<SelectItem> = columns.cloned().map(SelectItem::UnnamedExpr).collect();
            for sort in relation.sorts.iter().map(|sort| SelectItem::UnnamedExpr(sort.expr.clone())) {
                if !items.contains(&sort) {
                    items.push(sort);
                }
            }
            let row = SelectItem::ExprWithAlias { expr: boolean(true), alias: quoted(ROW_PRESENT_COLUMN) };
            let is_lateral = matches!(factor, TableFactor::Derived { lateral: true, .. });
            let placeholder =
                lateral_table_if(is_lateral, select(Vec::new(), Vec::new(), None), alias(&relation.planned));
            let mut inner = std::mem::replace(factor, placeholder);
            if let TableFactor::Derived { lateral, .. } = &mut inner {
                *lateral = false;
            }
            if let TableFactor::Derived { subquery, .. } = factor {
                **subquery = select(items.into_iter().chain([row]).collect(), vec![without_joins(inner)], None);
            }
        }
        is_meant
    })
}

/// Returns the planner's name of a table in FROM.
pub fn planner_table_name(factor: &TableFactor) -> Option<String> {
    let name = match factor {
        TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. }
        | TableFactor::Function { alias: Some(alias), .. }
        | TableFactor::UNNEST { alias: Some(alias), .. } => &alias.name,
        TableFactor::Table { name, alias: None, .. } => name.0.last()?.as_ident()?,
        _ => return None,
    };
    Some(fold_case(name).text)
}

/// Returns a reference to the internal column that shows whether a relation contributed a row to a join.
pub fn row_present_column_of(relation: &str) -> Expr {
    column(relation, ROW_PRESENT_COLUMN)
}
