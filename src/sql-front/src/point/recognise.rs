//! Recognises point statements and compiles them to a `PointPlan`.
//!
//! Only forms with an unambiguous meaning are accepted. Everything else, including invalid statements, goes to the
//! engine.

use crate::names::Relation;
use crate::parse::Parsed;
use crate::point::{
    Assignment, ExactMatch, Filter, KEYS_MAX, PointAction, PointPlan, ROWS_MAX, Select, ValueSource, encode_if_lossless,
};
use crate::statement::{Delete, Insert, InsertSource, OnConflict, Statement, Update};
use crate::triggered::fires_triggers;
use crud::Layout;
use crud::request::Projection;
use crud::selection::Operator;
use crud::wire::OpKind;
use model::{ColumnType, Table, Value, msgpack, text};
use sql_cluster::Schema;
use sql_cluster::result::{ResultColumn, ResultColumns};
use sql_syntax::literal;
use sql_syntax::{Name, fold_case, plain_select};
use sqlparser::ast::{self, BinaryOperator, Expr, LimitClause, SelectItem, TableFactor};
use std::sync::Arc;

/// Returns the plan of a point statement; None for any other statement.
pub fn recognise(parsed: &Parsed, schema: &dyn Schema) -> Option<PointPlan> {
    if parsed.uses_current_user || fires_triggers(&parsed.statement, schema) {
        return None;
    }
    let (table, action) = match &parsed.statement {
        Statement::Query(query) => select(query, schema)?,
        Statement::Insert(statement) => insert(statement, schema)?,
        Statement::Update(statement) => update(statement, schema)?,
        Statement::Delete(statement) => delete(statement, schema)?,
        _ => return None,
    };
    let plan = PointPlan { layout: Arc::new(Layout::new(table)), params_count: parsed.params_count, action };
    // A write to a global table goes through the Raft log, so it gets no point plan.
    (!plan.is_write() || plan.layout.is_sharded()).then_some(plan)
}

/// A table and the name that its columns may be qualified with.
struct Scope {
    table: Arc<Table>,
    qualifier: String,
}

impl Scope {
    fn new(schema: &dyn Schema, table: &Name, alias: Option<&Name>) -> Option<Scope> {
        let found = schema.table(&table.text).filter(|table| !table.is_internal())?;
        Some(Scope { table: found, qualifier: alias.unwrap_or(table).text.clone() })
    }

    fn column(&self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Identifier(ident) => self.table.column_position(&fold_case(ident).text),
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [qualifier, column] if fold_case(qualifier).text == self.qualifier => {
                    self.table.column_position(&fold_case(column).text)
                }
                _ => None,
            },
            Expr::Nested(inner) => self.column(inner),
            _ => None,
        }
    }

    fn ty(&self, column: usize) -> ColumnType {
        self.table.columns[column].ty
    }
}

fn param(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Value(value) => match &value.value {
            ast::Value::Placeholder(name) => name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1),
            _ => None,
        },
        Expr::Nested(inner) => param(inner),
        _ => None,
    }
}

/// A value to compare a column with. `Some(None)`: no row can be equal to it.
fn comparison_value(expr: &Expr, ty: ColumnType) -> Option<Option<ValueSource>> {
    if let Some(at) = param(expr) {
        return Some(Some(ValueSource::Param(at)));
    }
    let value = literal::exact_constant(expr)?.ok()?;
    // MessagePack does not keep the type of a date or time literal, so use one only if converting it to the column's
    // type changes nothing.
    let is_temporal = matches!(value, Value::Date(_) | Value::Time(_) | Value::Timestamp(_) | Value::TimestampTz(_));
    if is_temporal && value.clone().coerce(ty).ok()? != value {
        return None;
    }
    let (mut raw, mut stored) = (Vec::new(), Vec::new());
    value.write_external(&mut raw);
    match encode_if_lossless(ty, &raw, &mut stored) {
        ExactMatch::Equal => Some(Some(ValueSource::Constant(stored))),
        ExactMatch::Never => Some(None),
        ExactMatch::NeedsEngine => None,
    }
}

/// A value to put into a column; None instead of an expression stands for DEFAULT.
fn assigned_value(expr: Option<&Expr>, table: &Table, column: usize) -> Option<ValueSource> {
    let column = &table.columns[column];
    let value = match expr {
        None if column.generated.is_some() => return None,
        None => column.default.clone().unwrap_or(Value::Null),
        Some(expr) => match param(expr) {
            Some(at) => return Some(ValueSource::Param(at)),
            None => match literal::exact_constant(expr)?.ok()? {
                // This conversion depends on the session's time zone, so it is left to the engine.
                Value::TimestampTz(_) if column.ty != ColumnType::TimestampTz => return None,
                value => text::assignment_cast(value, column.ty).ok()?,
            },
        },
    };
    if value.is_null() && !column.nullable {
        return None;
    }
    let mut raw = Vec::new();
    value.write_external(&mut raw);
    Some(ValueSource::Constant(raw))
}

/// A WHERE clause that fixes the primary key, split into keys and other filters.
struct Condition {
    keys: Vec<Vec<ValueSource>>,
    filters: Vec<Filter>,
    /// Whether the condition fixes one key, by equality.
    is_single: bool,
}

fn condition(scope: &Scope, selection: Option<&Expr>) -> Option<Condition> {
    let primary_key = &scope.table.primary_key;
    let mut fixed: Vec<Option<Option<ValueSource>>> = vec![None; primary_key.len()];
    let (mut list, mut filters) = (None, Vec::new());
    let mut conjuncts = vec![selection?];
    while let Some(expr) = conjuncts.pop() {
        match expr {
            Expr::Nested(inner) => conjuncts.push(inner),
            Expr::BinaryOp { left, op: BinaryOperator::And, right } => conjuncts.extend([&**left, &**right]),
            Expr::InList { expr, list: items, negated: false } if primary_key[..] == [scope.column(expr)?] => {
                if list.replace(items).is_some() {
                    return None;
                }
            }
            Expr::BinaryOp { left, op, right } => {
                let (column, operator, value) = comparison(scope, left, op, right)?;
                let place = primary_key.iter().position(|p| *p == column);
                match place {
                    Some(place) if operator == Operator::Equal && fixed[place].is_none() => {
                        fixed[place] = Some(comparison_value(value, scope.ty(column))?);
                    }
                    _ => filters.push(filter(scope, column, operator, value)?),
                }
            }
            _ => return None,
        }
    }
    let keys = match list {
        Some(items) if items.len() <= KEYS_MAX && fixed[0].is_none() => {
            let ty = scope.ty(primary_key[0]);
            let keys: Option<Vec<_>> = items.iter().map(|item| comparison_value(item, ty)).collect();
            keys?.into_iter().flatten().map(|key| vec![key]).collect()
        }
        Some(_) => return None,
        None => {
            let parts: Option<Vec<_>> = fixed.into_iter().collect();
            // If any key column is compared with a value that no row can have, the list of keys is empty.
            parts?.into_iter().collect::<Option<Vec<ValueSource>>>().into_iter().collect()
        }
    };
    Some(Condition { is_single: list.is_none(), keys, filters })
}

fn comparison<'e>(
    scope: &Scope,
    left: &'e Expr,
    op: &BinaryOperator,
    right: &'e Expr,
) -> Option<(usize, Operator, &'e Expr)> {
    let (operator, mirrored) = match op {
        BinaryOperator::Eq => (Operator::Equal, Operator::Equal),
        BinaryOperator::Lt => (Operator::Less, Operator::Greater),
        BinaryOperator::LtEq => (Operator::LessOrEqual, Operator::GreaterOrEqual),
        BinaryOperator::GtEq => (Operator::GreaterOrEqual, Operator::LessOrEqual),
        BinaryOperator::Gt => (Operator::Greater, Operator::Less),
        _ => return None,
    };
    match (scope.column(left), scope.column(right)) {
        (Some(column), None) => Some((column, operator, right)),
        (None, Some(column)) => Some((column, mirrored, left)),
        _ => None,
    }
}

fn filter(scope: &Scope, column: usize, operator: Operator, value: &Expr) -> Option<Filter> {
    let ty = scope.ty(column);
    // Ordering comparisons of other types are left to the engine.
    let is_simple =
        ty.is_integer() || matches!(ty, ColumnType::Text | ColumnType::Varchar { .. } | ColumnType::Boolean);
    let value = comparison_value(value, ty).filter(|_| is_simple)??;
    Some(Filter { column, ty, operator, value })
}

fn select(query: &ast::Query, schema: &dyn Schema) -> Option<(Arc<Table>, PointAction)> {
    let select = plain_select(query)?;
    let [from] = &select.from[..] else { return None };
    if !from.joins.is_empty() {
        return None;
    }
    let scope = scope_of(&from.relation, schema)?;
    let condition = condition(&scope, select.selection.as_ref())?;
    match &query.limit_clause {
        None => {}
        Some(LimitClause::LimitOffset { limit: Some(limit), offset: None, limit_by }) if limit_by.is_empty() => {
            let at_least_one = matches!(literal::constant_value(limit), Some(Ok(Value::Integer(1..))));
            if !at_least_one || !condition.is_single {
                return None;
            }
        }
        Some(_) => return None,
    }
    let (projection, columns) = projection(&scope, &select.projection)?;
    let select = Select { keys: condition.keys, filters: condition.filters, projection, columns };
    Some((scope.table, PointAction::Select(select)))
}

fn scope_of(relation: &TableFactor, schema: &dyn Schema) -> Option<Scope> {
    let TableFactor::Table {
        name,
        alias,
        args: None,
        with_hints,
        version: None,
        with_ordinality: false,
        partitions,
        json_path: None,
        sample: None,
        index_hints,
    } = relation
    else {
        return None;
    };
    let (Relation::Unqualified(table) | Relation::Public(table)) = Relation::named(name).ok()? else { return None };
    let alias = alias.as_ref().map(|alias| alias.columns.is_empty().then(|| fold_case(&alias.name)));
    let alias = match alias {
        Some(None) => return None,
        other => other.flatten(),
    };
    let is_plain = with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty();
    is_plain.then(|| Scope::new(schema, &table, alias.as_ref()))?
}

/// The stored columns to return, None for all of them as they are, and the columns of the result.
fn projection(scope: &Scope, items: &[SelectItem]) -> Option<(Option<Projection>, ResultColumns)> {
    let all = &scope.table.columns;
    let result_column = |name: String, at: usize| ResultColumn::stored(name, &all[at]);
    if let [SelectItem::Wildcard(options)] = items {
        let is_plain = options.opt_ilike.is_none()
            && options.opt_exclude.is_none()
            && options.opt_except.is_none()
            && options.opt_replace.is_none()
            && options.opt_rename.is_none()
            && options.opt_alias.is_none();
        let visible = scope.table.visible_positions().map(|at| result_column(all[at].name.clone(), at));
        return is_plain.then(|| (None, visible.collect()));
    }
    let mut columns = Vec::with_capacity(items.len());
    let mut names = Vec::with_capacity(items.len());
    for item in items {
        let (expr, alias) = match item {
            SelectItem::UnnamedExpr(expr) => (expr, None),
            SelectItem::ExprWithAlias { expr, alias } if sql_syntax::possible_literal_type(expr, alias).is_none() => {
                (expr, Some(fold_case(alias).text))
            }
            _ => return None,
        };
        let column = scope.column(expr)?;
        names.push(alias.unwrap_or_else(|| all[column].name.clone()));
        columns.push(column);
    }
    let result: ResultColumns = names.into_iter().zip(&columns).map(|(name, at)| result_column(name, *at)).collect();
    (!columns.is_empty()).then(|| (Some(Projection { columns, metadata: result.metadata().to_vec() }), result))
}

fn insert(insert: &Insert, schema: &dyn Schema) -> Option<(Arc<Table>, PointAction)> {
    let InsertSource::Values(values) = &insert.source else { return None };
    let table = schema.table(&insert.table.text).filter(|table| !table.is_internal())?;
    if insert.returning.is_some() || table.has_hidden_key() {
        return None;
    }
    let columns: Vec<usize> = match &insert.columns {
        // Without a column list, the values of trailing columns may be omitted.
        None => table.visible_positions().take(values.first().map_or(0, Vec::len)).collect(),
        Some(names) => names.iter().map(|name| table.column_position(&name.text)).collect::<Option<_>>()?,
    };
    let mut place_of: Vec<Option<usize>> = vec![None; table.columns.len()];
    for (place, column) in columns.iter().enumerate() {
        if place_of[*column].replace(place).is_some() || table.columns[*column].is_always_generated() {
            return None;
        }
    }
    let is_about_key = targets_primary_key(&table, insert.conflict_target.as_deref());
    // Without a target, DO NOTHING applies to all unique keys.
    let is_about_all = insert.conflict_target.is_none() && insert.on_conflict == OnConflict::Skip;
    let has_others = table.unique_indexes().next().is_some();
    if !is_about_key || insert.conflict_constraint.is_some() || is_about_all && has_others || values.len() > ROWS_MAX {
        return None;
    }
    let mut rows = Vec::with_capacity(values.len());
    for row in values {
        if row.len() != columns.len() {
            return None;
        }
        let value = |(column, place): (usize, &Option<usize>)| {
            assigned_value(place.and_then(|place| row[place].as_ref()), &table, column)
        };
        let visible = table.visible_positions().map(|column| (column, &place_of[column]));
        rows.push(visible.map(value).collect::<Option<Vec<ValueSource>>>()?);
    }
    let verb = match insert.on_conflict {
        OnConflict::Fail => OpKind::Insert,
        OnConflict::Skip => OpKind::InsertOrSkip,
        OnConflict::Replace => OpKind::Replace,
        OnConflict::Update { .. } => return None,
    };
    Some((table, PointAction::Insert { verb, rows }))
}

/// Whether ON CONFLICT names no columns or just those of the primary key.
fn targets_primary_key(table: &Table, target: Option<&[Name]>) -> bool {
    let Some(target) = target else { return true };
    let positions: Vec<Option<usize>> = target.iter().map(|name| table.column_position(&name.text)).collect();
    let is_key = |position: &Option<usize>| position.is_some_and(|p| table.primary_key.contains(&p));
    positions.iter().all(is_key) && table.primary_key.iter().all(|p| positions.contains(&Some(*p)))
}

fn update(update: &Update, schema: &dyn Schema) -> Option<(Arc<Table>, PointAction)> {
    let scope = Scope::new(schema, &update.table, update.alias.as_ref())?;
    let mut condition = condition(&scope, update.selection.as_ref())?;
    let is_plain = update.with.is_none() && update.from.is_empty() && update.returning.is_none();
    if !is_plain || !condition.is_single || !condition.filters.is_empty() {
        return None;
    }
    let mut assignments: Vec<Assignment> = Vec::with_capacity(update.assignments.len());
    for (name, value) in &update.assignments {
        let column = scope.table.column_position(&name.text)?;
        let is_known = assignments.iter().any(|other| other.column == column);
        // Repeated, identity and primary key columns are left to the engine path.
        if is_known || scope.table.columns[column].is_always_generated() || scope.table.primary_key.contains(&column) {
            return None;
        }
        assignments.push(assignment(&scope, column, value.as_ref())?);
    }
    // No row can have this key; the engine path reports that nothing changed.
    let key = condition.keys.pop()?;
    Some((scope.table, PointAction::Update { key, assignments }))
}

fn assignment(scope: &Scope, column: usize, value: Option<&Expr>) -> Option<Assignment> {
    if let Some(value) = assigned_value(value, &scope.table, column) {
        return Some(Assignment { column, operator: "=", value });
    }
    let Some(Expr::BinaryOp { left, op, right }) = value else { return None };
    let definition = &scope.table.columns[column];
    // Tarantool adds integers as SQL does, except for NULL, which these columns cannot hold.
    if !definition.ty.is_integer() || definition.nullable || scope.column(left) != Some(column) {
        return None;
    }
    let operator = match op {
        BinaryOperator::Plus => "+",
        BinaryOperator::Minus => "-",
        _ => return None,
    };
    let value = match (param(right), literal::constant_value(right)) {
        (Some(at), _) => ValueSource::Param(at),
        (None, Some(Ok(Value::Integer(integer)))) => {
            let mut raw = Vec::new();
            msgpack::write_int(&mut raw, integer);
            ValueSource::Constant(raw)
        }
        _ => return None,
    };
    Some(Assignment { column, operator, value })
}

fn delete(delete: &Delete, schema: &dyn Schema) -> Option<(Arc<Table>, PointAction)> {
    let scope = Scope::new(schema, &delete.table, delete.alias.as_ref())?;
    let condition = condition(&scope, delete.selection.as_ref())?;
    let is_plain = delete.with.is_none() && delete.using.is_empty() && delete.returning.is_none();
    (is_plain && condition.filters.is_empty()).then_some((scope.table, PointAction::Delete { keys: condition.keys }))
}
