//! Decides which arguments of a statement become typed placeholders, whose values the plan does not depend on.
//!
//! That is safe only where the rules for literals look at nothing but a `ParameterType`, so the places are listed here.
//! Everywhere else, as in `ORDER BY 2` or `date_trunc('day', at)`, the value stays in the statement and becomes part of
//! the key of its plan. NULL always does.

use super::index_values::IndexedExpressions;
use super::text::{NormalizedText, TIME_ARGUMENTS, negated};
use crate::statement::{Assignment, InsertSource, OnConflict, Statement};
use model::{ColumnType, Result, Value};
use sql_syntax::literal;
use sql_syntax::parameter::{ParameterType, Parameters};
use sql_syntax::types::column_type;
use sql_syntax::walk::{self, RewritingVisitor, Tree};
use sqlparser::ast::{
    self, ArrayElemTypeDef, BinaryOperator, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    LimitClause, Query, Select, SelectItem, SetExpr, TypedString, UnaryOperator, ValueWithSpan,
};
use sqlparser::tokenizer::Location;
use std::collections::{HashMap, HashSet};

/// Functions whose result type and meaning do not depend on whether an argument is a literal.
const PLAIN_FUNCTIONS: [&str; 16] = [
    "abs",
    "btrim",
    "coalesce",
    "concat",
    "concat_ws",
    "greatest",
    "least",
    "left",
    "length",
    "lower",
    "md5",
    "mod",
    "replace",
    "right",
    "starts_with",
    "upper",
];

/// A kind of place in a statement, by the values that a placeholder can stand for there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    /// The value is only stored in a column, whatever its type.
    Stored,
    /// Like `Stored`, except that an instant is first converted in the session's time zone.
    StoredInZone,
    Scalar,
    /// An operand of `||`.
    Concatenated,
    Number,
    Integer,
    /// The right side of `= ANY`.
    Array,
    /// No placeholder is safe.
    Other,
}

const PLACES: [Place; 8] = [
    Place::Stored,
    Place::StoredInZone,
    Place::Scalar,
    Place::Concatenated,
    Place::Number,
    Place::Integer,
    Place::Array,
    Place::Other,
];

impl Place {
    fn accepts(self, value: &Value) -> bool {
        match (self, value) {
            (Place::Array, Value::Array(_)) => ParameterType::of(value).is_some(),
            (Place::Array | Place::Other, _) | (_, Value::Array(_)) => false,
            (Place::Stored | Place::StoredInZone, _) | (_, Value::Integer(_)) => true,
            (Place::Scalar | Place::Concatenated, value) => ParameterType::of(value).is_some(),
            (Place::Number, value) => matches!(value, Value::Decimal(_) | Value::Double(_)),
            (Place::Integer, _) => false,
        }
    }
}

/// The set of places at which an argument occurs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Usage(u8);

/// The part of an argument that a plan depends on.
pub(super) enum Dependency {
    Nothing,
    Type(ParameterType),
    Value,
}

impl Usage {
    fn places(self) -> impl Iterator<Item = Place> {
        PLACES.into_iter().filter(move |place| self.0 & 1 << *place as u8 != 0)
    }

    fn add(&mut self, place: Place) {
        self.0 |= 1 << place as u8;
    }

    pub fn dependency(self, value: &Value) -> Dependency {
        if !self.places().all(|place| place.accepts(value)) {
            return Dependency::Value;
        }
        self.placeholder_type(value).map_or(Dependency::Nothing, Dependency::Type)
    }

    fn placeholder_type(self, value: &Value) -> Option<ParameterType> {
        let is_typed = self.places().any(|place| match place {
            Place::Stored => false,
            Place::StoredInZone => matches!(value, Value::TimestampTz(_)),
            _ => place.accepts(value),
        });
        let mut ty = is_typed.then(|| ParameterType::of(value))??;
        if let (ParameterType::Text { is_plain_operand, .. }, Value::Text(text)) = (&mut ty, value) {
            *is_plain_operand = self.places().any(|place| place == Place::Concatenated) && !model::json::is_json(text);
        }
        Some(ty)
    }
}

/// Replaces arguments with new placeholders where that is safe. The parameters that remain must still be substituted.
/// Returns the new placeholders' types, and the usage of each argument but the current times. With `keeps_values`,
/// nothing is replaced. The values that SET assigns to the columns `converted` are not only stored; None means UTC.
pub(super) fn parameterize(
    statement: &mut Statement,
    text: &NormalizedText<'_>,
    arguments: &[Value],
    keeps_values: bool,
    converted: Option<&[String]>,
    indexed: &IndexedExpressions,
) -> Result<(Parameters, Vec<Usage>)> {
    let arguments = &arguments[..arguments.len().saturating_sub(TIME_ARGUMENTS)];
    let params_count = arguments.len() - text.literals.len();
    let mut visitor = Parameterizer {
        arguments,
        parameters: Parameters { skipped: params_count, types: Vec::new() },
        literals: literal_locations(text).zip(params_count..).collect(),
        usages: vec![Usage::default(); arguments.len()],
        classified: HashSet::new(),
        pinned: HashSet::new(),
        keeps_values,
        converted,
        indexed,
        indexed_depth: 0,
        has_set_operation: false,
    };
    visitor.statement(statement)?;
    let Parameterizer { mut parameters, mut usages, .. } = visitor;
    // A literal that the tree does not show, such as the length in `VARCHAR(20)`, still affects the plan.
    usages[params_count..].iter_mut().filter(|usage| usage.0 == 0).for_each(|usage| usage.add(Place::Other));
    for (usage, value) in usages.iter().zip(arguments) {
        let ty = usage.placeholder_type(value);
        parameters.types.push((ty.unwrap_or(ParameterType::Unknown), ty.is_some() && matches!(value, Value::Array(_))));
    }
    parameters.types.extend([(ParameterType::ClientStatementTime, false), (ParameterType::StatementTime, false)]);
    Ok((parameters, usages))
}

/// The line and the column of each literal, as the tokenizer counts them.
pub(crate) fn literal_locations(text: &NormalizedText<'_>) -> impl Iterator<Item = Location> {
    let (mut location, mut counted) = (Location::new(1, 1), 0);
    text.literals.iter().map(move |(offset, _)| {
        for character in text.text[counted..*offset].chars() {
            location = match character {
                '\n' => Location::new(location.line + 1, 1),
                _ => Location::new(location.line, location.column + 1),
            };
        }
        counted = *offset;
        location
    })
}

struct Parameterizer<'a> {
    arguments: &'a [Value],
    parameters: Parameters,
    /// The argument of the literal at each location.
    literals: HashMap<Location, usize>,
    usages: Vec<Usage>,
    /// The addresses of the values whose place is known, but which stay in the tree.
    classified: HashSet<*const ValueWithSpan>,
    /// The literals that must stay, because the planner matches their expressions with others in the same query.
    pinned: HashSet<Location>,
    keeps_values: bool,
    converted: Option<&'a [String]>,
    indexed: &'a IndexedExpressions,
    /// The depth within an expression that keeps its values for the sake of an index; 0 outside.
    indexed_depth: usize,
    has_set_operation: bool,
}

impl Parameterizer<'_> {
    fn statement(&mut self, statement: &mut Statement) -> Result<()> {
        match statement {
            Statement::Query(query) => query.change(self),
            Statement::Insert(insert) => {
                match &mut insert.source {
                    InsertSource::Values(rows) => {
                        rows.iter_mut().flatten().try_for_each(|value| self.stored(value, Place::Stored))?
                    }
                    InsertSource::Query(query) => query.change(self)?,
                    InsertSource::Defaults => {}
                }
                if let OnConflict::Update { assignments, selection } = &mut insert.on_conflict {
                    self.assignments(assignments)?;
                    selection.change(self)?;
                }
                insert.returning.change(self)
            }
            Statement::Update(update) => {
                self.assignments(&mut update.assignments)?;
                let others: [&mut dyn Tree; 4] =
                    [&mut update.with, &mut update.from, &mut update.selection, &mut update.returning];
                others.into_iter().try_for_each(|tree| tree.change(self))
            }
            Statement::Delete(delete) => {
                let all: [&mut dyn Tree; 4] =
                    [&mut delete.with, &mut delete.using, &mut delete.selection, &mut delete.returning];
                all.into_iter().try_for_each(|tree| tree.change(self))
            }
            _ => Ok(()),
        }
    }

    fn assignments(&mut self, assignments: &mut [Assignment]) -> Result<()> {
        assignments.iter_mut().try_for_each(|(column, value)| {
            let in_zone =
                |names: &[String]| if names.contains(&column.text) { Place::Scalar } else { Place::StoredInZone };
            self.stored(value, self.converted.map_or(Place::Stored, in_zone))
        })
    }

    fn stored(&mut self, value: &mut Option<Expr>, place: Place) -> Result<()> {
        value.iter_mut().for_each(|value| self.offer(value, place));
        value.change(self)
    }

    /// The argument that a value of the tree stands for.
    fn argument(&self, value: &ValueWithSpan) -> Option<usize> {
        match &value.value {
            ast::Value::Placeholder(name) => {
                name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1).filter(|at| *at < self.parameters.skipped)
            }
            _ => self.literals.get(&value.span.start).copied(),
        }
    }

    /// Records the place of an expression if it is an argument, and replaces it if the place accepts its value. Returns
    /// whether it did.
    fn replace(&mut self, expr: &mut Expr, place: Place) -> bool {
        let (value, is_negated) = match &mut *expr {
            Expr::Nested(inner) if matches!(place, Place::Stored | Place::StoredInZone) => {
                let is_replaced = self.replace(inner, place);
                if is_replaced {
                    *expr = (**inner).clone();
                }
                return is_replaced;
            }
            Expr::Nested(inner) => return self.replace(inner, place),
            Expr::Value(value) => (&*value, false),
            Expr::UnaryOp { op: UnaryOperator::Minus, expr: operand } => match &**operand {
                Expr::Value(value @ ValueWithSpan { value: ast::Value::Number(..), .. }) => (value, true),
                _ => return false,
            },
            _ => return false,
        };
        let Some(argument) = self.argument(value).filter(|_| !self.keeps_values) else { return false };
        let given = &self.arguments[argument];
        if argument >= self.parameters.skipped {
            let written = literal::constant_value(&Expr::Value(value.clone())).and_then(Result::ok);
            let is_same =
                written.map(|written| if is_negated { negated(written) } else { written }).as_ref() == Some(given);
            // The normalized text does not show whether the minus of `-0` became part of the literal.
            let is_signed_zero = is_negated && *given == negated(given.clone());
            if !is_same || is_signed_zero || self.pinned.contains(&value.span.start) {
                return false;
            }
        }
        self.usages[argument].add(place);
        if !place.accepts(given) {
            self.classified.insert(value);
            return false;
        }
        *expr = Expr::value(ast::Value::Placeholder(self.parameters.placeholder(argument)));
        true
    }

    /// Like `replace`, but also for the members of a row.
    fn offer(&mut self, expr: &mut Expr, place: Place) {
        match expr {
            Expr::Tuple(members) if place == Place::Scalar => members.iter_mut().for_each(|one| self.offer(one, place)),
            // The visitor then offers the operand of the CAST.
            Expr::TypedString(TypedString { data_type, value, .. })
                if matches!(place, Place::Scalar | Place::Concatenated)
                    && column_type(data_type).is_ok_and(ColumnType::is_temporal)
                    && !self.keeps_values
                    && !self.pinned.contains(&value.span.start) =>
            {
                let (operand, data_type) = (Box::new(Expr::Value(value.clone())), data_type.clone());
                *expr = Expr::Cast { kind: ast::CastKind::Cast, expr: operand, data_type, array: false, format: None };
            }
            _ => _ = self.replace(expr, place),
        }
    }

    /// Returns `left = element` for the array in `left = ANY(array)`, if the array becomes a placeholder.
    fn equality_with_element(&mut self, left: &Expr, array: &mut Expr) -> Option<Expr> {
        let element = match array {
            Expr::Cast { expr, data_type: DataType::Array(ArrayElemTypeDef::SquareBracket(element, _)), .. } => {
                let data_type = (**element).clone();
                let (kind, array, format) = (ast::CastKind::Cast, false, None);
                self.replace(expr, Place::Array).then(|| Expr::Cast {
                    kind,
                    expr: expr.clone(),
                    data_type,
                    array,
                    format,
                })
            }
            _ => self.replace(array, Place::Array).then(|| array.clone()),
        };
        let equality =
            Expr::BinaryOp { left: Box::new(left.clone()), op: BinaryOperator::Eq, right: Box::new(element?) };
        Some(Expr::Nested(Box::new(equality)))
    }

    /// Pins the literals of an expression, apart from those of its subqueries.
    fn pin(&mut self, tree: &impl Tree) -> Result<()> {
        struct Collector<'c>(&'c mut HashSet<Location>, usize);
        impl walk::ReadingVisitor for Collector<'_> {
            fn enter_query(&mut self, _: &Query) -> Result<()> {
                self.1 += 1;
                Ok(())
            }

            fn leave_query(&mut self, _: &Query) -> Result<()> {
                self.1 -= 1;
                Ok(())
            }

            fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
                if let (Expr::Value(value), 0) = (expr, self.1) {
                    self.0.insert(value.span.start);
                }
                Ok(())
            }
        }
        tree.read(&mut Collector(&mut self.pinned, 0))
    }
}

impl RewritingVisitor for Parameterizer<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        self.has_set_operation |= matches!(*query.body, SetExpr::SetOperation { .. });
        if let Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), .. }) = &query.order_by {
            keys.iter().try_for_each(|key| self.pin(&key.expr))?;
        }
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &mut query.limit_clause {
            let counts = limit.iter_mut().chain(offset.as_mut().map(|offset| &mut offset.value));
            counts.for_each(|count| self.offer(count, Place::Integer));
        }
        query
            .fetch
            .iter_mut()
            .flat_map(|fetch| &mut fetch.quantity)
            .for_each(|count| self.offer(count, Place::Integer));
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        self.pin(&select.projection)?;
        if let ast::GroupByExpr::Expressions(keys, _) = &select.group_by {
            self.pin(keys)?;
            if keys.iter().any(|key| !matches!(key, Expr::Identifier(_) | Expr::CompoundIdentifier(_))) {
                self.pin(&select.having)?;
            }
        }
        // A string literal in a set operation takes the type of the other side.
        let place = if self.has_set_operation { Place::Number } else { Place::Scalar };
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                self.offer(expr, place);
            }
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        use BinaryOperator as Op;
        if self.indexed_depth > 0 || self.indexed.may_match(expr) {
            self.indexed_depth += 1;
            return Ok(());
        }
        let replacement = match expr {
            Expr::AnyOp { left, compare_op: Op::Eq, right, .. } => self.equality_with_element(left, right),
            Expr::AllOp { left, compare_op: Op::NotEq, right } => {
                self.equality_with_element(left, right).map(|equality| {
                    Expr::Nested(Box::new(Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(equality) }))
                })
            }
            _ => None,
        };
        replacement.into_iter().for_each(|replacement| *expr = replacement);
        let (place, operands): (Place, Vec<&mut Expr>) = match expr {
            Expr::BinaryOp { left, op, right } => match op {
                Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq => (Place::Scalar, vec![left, right]),
                Op::StringConcat => (Place::Concatenated, vec![left, right]),
                Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo => (Place::Number, vec![left, right]),
                _ => return Ok(()),
            },
            Expr::IsDistinctFrom(left, right) | Expr::IsNotDistinctFrom(left, right) => {
                (Place::Scalar, vec![left, right])
            }
            Expr::IsNull(operand) | Expr::IsNotNull(operand) => (Place::Scalar, vec![operand]),
            Expr::Cast { expr: operand, .. } => (Place::Scalar, vec![operand]),
            Expr::Between { expr, low, high, .. } => (Place::Scalar, vec![expr, low, high]),
            Expr::InList { expr, list, .. } => (Place::Scalar, list.iter_mut().chain([&mut **expr]).collect()),
            Expr::Like { any: false, expr, pattern, .. } | Expr::ILike { any: false, expr, pattern, .. } => {
                (Place::Scalar, vec![expr, pattern])
            }
            Expr::Case { conditions, else_result, .. } => {
                let results = conditions.iter_mut().map(|branch| &mut branch.result);
                (Place::Scalar, results.chain(else_result.as_deref_mut()).collect())
            }
            Expr::Function(ast::Function { name, args: FunctionArguments::List(list), .. })
                if PLAIN_FUNCTIONS.iter().any(|plain| name.to_string().eq_ignore_ascii_case(plain)) =>
            {
                let arguments = list.args.iter_mut().filter_map(|argument| match argument {
                    FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) => Some(argument),
                    _ => None,
                });
                (Place::Scalar, arguments.collect())
            }
            _ => return Ok(()),
        };
        operands.into_iter().for_each(|operand| self.offer(operand, place));
        Ok(())
    }

    fn leave_expr(&mut self, _: &mut Expr) -> Result<()> {
        self.indexed_depth = self.indexed_depth.saturating_sub(1);
        Ok(())
    }

    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        if !self.classified.remove(&std::ptr::from_ref(value))
            && let Some(argument) = self.argument(value)
        {
            self.usages[argument].add(Place::Other);
        }
        Ok(())
    }
}
