//! Preserves the types of procedure variables in statements that the engine runs. A variable becomes a literal there,
//! and some literals lose their type: NULL, JSON, UUIDs, and a small BIGINT. These get a CAST.
//!
//! All others stay plain literals, with which statements on keys are recognised. Without the binder, a BIGINT gets its
//! CAST only in arithmetic, because the planner needs a literal in window frames and as some arguments of functions.

use super::varchar_operands::VarcharOperands;
use crate::dml::{SourceCasts, needs_typed_cast};
use crate::expand::calls::arguments_in_from;
use crate::expand::function::cast;
use crate::program::variable_of_placeholder;
use crate::statement::traversal::walk_statement;
pub(crate) use crate::statement::traversal::walk_whole_statement;
use crate::statement::{Assignment, Call, InsertSource, OnConflict, SchemaAction, Statement};
use model::{ColumnType, Result, Table, Value};
use sql_cluster::Schema;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{Name, fold_case, literal};
use sqlparser::ast::{BinaryOperator, Expr, Function, LimitClause, ObjectNamePart, Query, TableFactor};

/// The statement with a CAST around each variable whose value would lose its type.
pub(crate) fn with_variable_casts(
    statement: &Statement,
    types: &[ColumnType],
    values: &[Value],
    schema: &dyn Schema,
) -> Result<Statement> {
    let mut casts = Casts::new(types, values, Vec::new(), schema);
    let mut statement = statement.clone();
    let inner = match &mut statement {
        Statement::Explain { statement, .. } => &mut **statement,
        other => other,
    };
    if schema.uses_binder() && types.iter().any(|ty| matches!(ty, ColumnType::Char { .. })) {
        casts.varchar_operands = Some(VarcharOperands::of(inner, types, schema)?);
    }
    if let Statement::Schema(change) = &mut *inner
        && let [SchemaAction::CreateTableAs { query, .. }] = &mut change.actions[..]
    {
        walk::change(query, &mut casts)?;
    }
    // A variable that is assigned directly rarely needs a CAST, because it takes the type of its target.
    let assigned = walk_statement(inner, &mut casts)?;
    let mut computed = assigned.into_iter().filter(|value| variable_of_placeholder(value).is_none());
    computed.try_for_each(|value| walk::change(value, &mut casts))?;
    for (value, to) in assigned_to_columns(inner, schema) {
        let ty = variable_of_placeholder(value).and_then(|at| types.get(at));
        if let Some(from) = ty.filter(|from| schema.uses_binder() && needs_typed_cast(**from, to)) {
            *value = cast(value.clone(), *from)?;
        }
    }
    Ok(statement)
}

/// Casts the variables that are whole arguments of a CALL, if their types choose among its procedures.
pub(crate) fn cast_overloaded_arguments(
    call: &mut Call,
    types: &[ColumnType],
    values: &[Value],
    schema: &dyn Schema,
) -> Result<()> {
    if schema.routines_named(&call.name.text).len() < 2 {
        return Ok(());
    }
    let mut casts = Casts::new(types, values, vec![Usage::Argument], schema);
    let arguments = call.arguments.iter_mut().map(|(_, value)| value);
    arguments
        .filter(|value| variable_of_placeholder(value).is_some())
        .try_for_each(|value| walk::change(value, &mut casts))
}

/// Replaces each REAL variable that is assigned directly to a DECIMAL column with the text of its converted value.
/// With a CAST instead, a statement on keys would need an executor.
///
/// Errors: `ValueOutOfRange`.
pub(crate) fn convert_reals(
    statement: &mut Statement,
    types: &[ColumnType],
    values: &[Value],
    schema: &dyn Schema,
) -> Result<()> {
    if !types.contains(&ColumnType::Real) {
        return Ok(());
    }
    for (expr, to) in assigned_to_columns(statement, schema) {
        if let Some((from, value)) = variable_of_placeholder(expr).and_then(|at| types.get(at).zip(values.get(at)))
            && matches!((*from, to), (ColumnType::Real, ColumnType::Decimal { .. }))
        {
            let mut converted = [value.clone()];
            SourceCasts::new(&[Some(*from)], &[Some(to)]).apply(&mut converted)?;
            if let [Value::Decimal(decimal)] = converted {
                *expr = literal::expression(&Value::Text(decimal.to_string()));
            }
        }
    }
    Ok(())
}

/// The expressions of VALUES and SET, each with the type of its column. Those of unknown columns are left out.
pub(crate) fn assigned_to_columns<'s>(
    statement: &'s mut Statement,
    schema: &dyn Schema,
) -> Vec<(&'s mut Expr, ColumnType)> {
    match statement {
        Statement::Insert(insert) => {
            let Some(table) = schema.table(&insert.table.text) else { return Vec::new() };
            let targets: Vec<Option<ColumnType>> = match &insert.columns {
                Some(names) => names.iter().map(|name| type_of(&table, name)).collect(),
                None => table.visible_positions().map(|at| Some(table.columns[at].ty)).collect(),
            };
            let mut assigned = Vec::new();
            if let InsertSource::Values(rows) = &mut insert.source {
                let cells = rows.iter_mut().flat_map(|row| row.iter_mut().zip(&targets));
                assigned.extend(cells.filter_map(|(value, ty)| value.as_mut().zip(*ty)));
            }
            if let OnConflict::Update { assignments, .. } = &mut insert.on_conflict {
                assigned.extend(assigned_by_set(assignments, &table));
            }
            assigned
        }
        Statement::Update(update) => match schema.table(&update.table.text) {
            Some(table) => assigned_by_set(&mut update.assignments, &table),
            None => Vec::new(),
        },
        Statement::Compound(compound) => {
            compound.parts.iter_mut().flat_map(|part| assigned_to_columns(&mut part.statement, schema)).collect()
        }
        _ => Vec::new(),
    }
}

fn assigned_by_set<'s>(assignments: &'s mut [Assignment], table: &Table) -> Vec<(&'s mut Expr, ColumnType)> {
    assignments.iter_mut().filter_map(|(name, value)| value.as_mut().zip(type_of(table, name))).collect()
}

fn type_of(table: &Table, column: &Name) -> Option<ColumnType> {
    table.column_position(&column.text).map(|at| table.columns[at].ty)
}

/// The way in which an expression uses its operands.
#[derive(Clone, Copy, PartialEq)]
enum Usage {
    Arithmetic,
    /// A call of a user-defined routine, whose overload is chosen by the types of its arguments.
    Argument,
    Comparison,
    /// `||`, beside which the binder would read a literal as bytes, as JSON or as an array.
    Concatenation,
    /// A comparison with a literal that ends in a space, which a CHAR ignores.
    PaddedComparison,
    /// Any other comparison with a value that may end in such a space.
    StringComparison,
    /// `pg_typeof`, to which a quoted literal is `unknown`.
    TypeOf,
    Other,
}

fn is_padded(expr: &Expr) -> bool {
    matches!(literal::constant_value(expr), Some(Ok(Value::Text(text))) if text.ends_with(' '))
}

/// None for an expression that is no comparison.
fn compared_operands(expr: &Expr) -> Option<Vec<&Expr>> {
    use BinaryOperator as B;
    match expr {
        Expr::BinaryOp { left, op: B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq, right }
        | Expr::IsDistinctFrom(left, right)
        | Expr::IsNotDistinctFrom(left, right) => Some(vec![left, right]),
        Expr::Between { expr, low, high, .. } => Some(vec![expr, low, high]),
        Expr::InList { expr, list, .. } => Some(list.iter().chain([&**expr]).collect()),
        _ => None,
    }
}

fn is_type_of(call: &Function) -> bool {
    matches!(&call.name.0[..], [ObjectNamePart::Identifier(name)] if fold_case(name).text == "pg_typeof")
}

struct Casts<'a> {
    types: &'a [ColumnType],
    values: &'a [Value],
    /// How each enclosing expression uses its operands, innermost last.
    usages: Vec<Usage>,
    /// For each enclosing query, its LIMIT if that is set aside during the walk.
    limits: Vec<Option<LimitClause>>,
    uses_binder: bool,
    /// None unless the binder gets a CHAR variable.
    varchar_operands: Option<VarcharOperands<'a>>,
}

impl<'a> Casts<'a> {
    fn new(types: &'a [ColumnType], values: &'a [Value], usages: Vec<Usage>, schema: &dyn Schema) -> Self {
        Self { types, values, usages, limits: Vec::new(), uses_binder: schema.uses_binder(), varchar_operands: None }
    }

    fn usage_in_comparison(&self, operands: &[&Expr]) -> Usage {
        let may_be_varchar = |operand| self.varchar_operands.as_ref().is_some_and(|it| it.may_include(operand));
        let may_be_padded = operands.iter().any(|operand| is_padded(operand) || may_be_varchar(operand));
        if self.uses_binder && may_be_padded { Usage::StringComparison } else { Usage::Comparison }
    }
}

/// Whether each count is a literal or a variable. Only without a CAST is that a parameter of a cached plan.
fn has_plain_counts(clause: &LimitClause) -> bool {
    let LimitClause::LimitOffset { limit, offset, .. } = clause else { return false };
    limit.iter().chain(offset.as_ref().map(|offset| &offset.value)).all(|count| matches!(count, Expr::Value(_)))
}

impl RewritingVisitor for Casts<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let limit = query.limit_clause.take_if(|clause| self.uses_binder && has_plain_counts(clause));
        self.limits.push(limit);
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        if let Some(limit) = self.limits.pop().flatten() {
            query.limit_clause = Some(limit);
        }
        Ok(())
    }

    /// Does for a call in FROM what `Usage::Argument` does in an expression.
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        for argument in arguments_in_from(factor) {
            if let Some(ty) =
                variable_of_placeholder(argument).and_then(|at| self.types.get(at)).filter(|ty| ty.is_integer())
            {
                *argument = cast(argument.clone(), *ty)?;
            }
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        use BinaryOperator as B;
        let place = match expr {
            Expr::Nested(_) => self.usages.last().copied().unwrap_or(Usage::Other),
            Expr::BinaryOp { left, op: B::Eq | B::NotEq, right } if is_padded(left) || is_padded(right) => {
                Usage::PaddedComparison
            }
            Expr::InList { list, .. } if list.iter().any(is_padded) => Usage::PaddedComparison,
            Expr::BinaryOp { op: B::Plus | B::Minus | B::Multiply | B::Divide | B::Modulo, .. }
            | Expr::BinaryOp { op: B::PGBitwiseShiftLeft | B::PGBitwiseShiftRight, .. }
            | Expr::UnaryOp { .. } => Usage::Arithmetic,
            Expr::BinaryOp { op: B::StringConcat, .. } if self.uses_binder => Usage::Concatenation,
            Expr::Function(call) if call.name.0.len() > 1 => Usage::Argument,
            Expr::Function(call) if self.uses_binder && is_type_of(call) => Usage::TypeOf,
            _ => compared_operands(expr).map_or(Usage::Other, |operands| self.usage_in_comparison(&operands)),
        };
        self.usages.push(place);
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.usages.pop();
        let Some((ty, value)) =
            variable_of_placeholder(expr).and_then(|at| self.types.get(at).zip(self.values.get(at)))
        else {
            return Ok(());
        };
        let place = match self.usages.last().copied() {
            Some(Usage::StringComparison) if !matches!(ty, ColumnType::Char { .. }) => Some(Usage::Comparison),
            other => other,
        };
        let is_lost = match ty {
            _ if place == Some(Usage::TypeOf) => true,
            ColumnType::SmallInt | ColumnType::BigInt | ColumnType::Unsigned if place == Some(Usage::Argument) => true,
            ColumnType::SmallInt | ColumnType::BigInt | ColumnType::Unsigned | ColumnType::Char { .. }
                if self.uses_binder && place != Some(Usage::Comparison) =>
            {
                true
            }
            ColumnType::Char { .. } if place == Some(Usage::PaddedComparison) => true,
            // Cast a string variable only if it is NULL and outside a comparison. In a comparison it must take the
            // other side's type, as a quoted literal does.
            ColumnType::Char { .. } | ColumnType::Varchar { .. } | ColumnType::Text => {
                value.is_null() && place != Some(Usage::Comparison) || place == Some(Usage::Concatenation)
            }
            ColumnType::Json | ColumnType::Jsonb | ColumnType::Uuid | ColumnType::Real => true,
            ColumnType::Interval | model::canonical_text_types!() | ColumnType::Array(_) => true,
            ColumnType::BigInt | ColumnType::Unsigned => value.is_null() || place == Some(Usage::Arithmetic),
            ColumnType::Boolean | ColumnType::SmallInt | ColumnType::Integer | ColumnType::Double => value.is_null(),
            ColumnType::Numeric { .. } => !matches!(value, Value::Decimal(_)),
            ColumnType::Decimal { .. } | ColumnType::Varbinary => value.is_null(),
            ColumnType::Date | ColumnType::Time | ColumnType::Timestamp | ColumnType::TimestampTz => value.is_null(),
        };
        if is_lost {
            *expr = cast(expr.clone(), *ty)?;
        }
        Ok(())
    }
}
