//! Lowers the typed tree of a query to the input of the light executor's planner. No plan of DataFusion is built.
//!
//! The light executor has fewer values than a typed tree: no NUMERIC beyond a decimal, and no array within an array. A
//! constant of such a value is refused here, and a kernel that computes one fails. DataFusion then runs the statement.
//!
//! | | |
//! |---|---|
//! | `relations`, `aggregates`, `windows` | the operators of a query |
//! | `exprs`, `comparisons`, `subqueries` | expressions |
//! | `kernel`, `costs` | calls of the entries' bodies, and which of them the tx thread may make |

mod aggregates;
mod comparisons;
mod costs;
mod exprs;
pub mod kernel;
mod relations;
mod subqueries;
mod windows;

use crate::forms::Digits;
use binder::relation::{BoundQuery, Relation, Source, Step};
use light::building::{self, Subquery};
use light::planner::{Query, unsupported};
use light::relation::JoinKind;
use light::{Expr as LightExpr, Projection, Slot};
use model::{ColumnType, Result, Value};
use postgres::values::Style;
use scalar::{Base, ColumnId, Modifier, Operation, Type};
use sql_cluster::Schema;
use sql_syntax::parameter::{ParameterType, Parameters};
use std::collections::{BTreeMap, BTreeSet};

/// An expression of the light executor, with what that does not know about it.
#[derive(Clone)]
struct Lowered {
    expr: LightExpr,
    ty: Type,
    /// For a number whose values all have one scale.
    digits: Option<Digits>,
    /// Whether it has the zeros with which a NUMERIC without a precision is stored. Only comparisons can ignore them.
    is_padded: bool,
}

impl Lowered {
    fn new(expr: LightExpr, ty: Type) -> Self {
        let digits = match ty {
            Type::Base(Base::NUMERIC, Modifier::Decimal { precision: precision @ ..=38, scale }) => {
                let scale = u8::try_from(scale).ok();
                scale.and_then(|scale| Some(Digits { whole: (precision as u8).checked_sub(scale)?, scale }))
            }
            Type::Base(Base::INT2 | Base::INT4 | Base::INT8, _) => Digits::of(&crate::forms::general_form(&ty)),
            _ => None,
        };
        Self { expr, ty, digits, is_padded: false }
    }

    fn constant(value: Value, ty: Type) -> Result<Self> {
        let digits = if let Value::Decimal(number) = value { Some(Digits::of_constant(number)) } else { None };
        let constant = Self::new(LightExpr::Constant(kernel::to_light_value(value, &ty)?), ty);
        Ok(Self { digits: digits.or(constant.digits), ..constant })
    }

    /// For an expression that has the value of one of the alternatives, which are not padded.
    fn one_of<'v>(expr: LightExpr, ty: Type, alternatives: impl IntoIterator<Item = &'v Self>) -> Self {
        let digits = alternatives.into_iter().filter(|it| it.expr != LightExpr::NULL).map(|it| it.digits);
        Self { digits: Digits::common(digits), ..Self::new(expr, ty) }
    }

    fn in_slot(&self, slot: Slot) -> Self {
        Self { expr: LightExpr::Slot(slot), ty: self.ty.clone(), ..*self }
    }
}

pub struct Lowering<'q> {
    query: &'q BoundQuery,
    parameters: &'q Parameters,
    style: &'q Style,
    schema: &'q dyn Schema,
    /// The slot of each column. A part that is lowered again gets new ones.
    columns: BTreeMap<ColumnId, Lowered>,
    slot_count: usize,
    /// The values of the enclosing `Operation::With`, the innermost last.
    subjects: Vec<Lowered>,
    /// The correlated subqueries of the expressions that were lowered since the last operator was built.
    pending: Vec<Subquery>,
    uncorrelated: Vec<Subquery>,
    /// The number of subqueries so far, also in FROM, that read a column of an enclosing query.
    correlated_count: usize,
    /// The number of operators so far whose result may depend on an order that the query leaves open.
    choice_count: usize,
    read_with_queries: BTreeSet<usize>,
    /// The position and the slots of the recursive query whose second term is being lowered, until that reads them.
    work_table: Option<(usize, Vec<Slot>)>,
    /// Whether the current expression may be skipped for some rows, as a branch of CASE is.
    is_conditional: bool,
    /// An estimate of the memory of the expressions so far.
    expr_bytes: usize,
}

fn depth(expr: &LightExpr) -> usize {
    1 + expr.operands().into_iter().map(depth).max().unwrap_or(0)
}

impl<'q> Lowering<'q> {
    /// The query must have been bound with `literal_types` of the parameters, and the style must have no time.
    pub fn new(query: &'q BoundQuery, parameters: &'q Parameters, style: &'q Style, schema: &'q dyn Schema) -> Self {
        Self {
            query,
            parameters,
            style,
            schema,
            columns: BTreeMap::new(),
            slot_count: parameters.types.len(),
            subjects: Vec::new(),
            pending: Vec::new(),
            uncorrelated: Vec::new(),
            correlated_count: 0,
            choice_count: 0,
            read_with_queries: BTreeSet::new(),
            work_table: None,
            is_conditional: false,
            expr_bytes: 0,
        }
    }

    /// Errors: `Unsupported` for anything that the light executor lacks.
    pub fn into_query(mut self) -> Result<Query> {
        if self.query.has_write() || self.query.query.outputs.is_empty() {
            return Err(unsupported("it is a write, or has no columns"));
        }
        let rows = self.relation(&self.query.query.relation)?;
        let (values, output_types) = self.outputs()?;
        let (rows, outputs) = self.compute_into_slots(rows, values)?;
        let Self { slot_count, uncorrelated, expr_bytes, .. } = self;
        let (argument_count, relation) = (self.parameters.types.len(), rows.relation);
        Ok(Query {
            argument_count,
            slot_count,
            expr_bytes,
            uncorrelated,
            relation,
            outputs,
            output_types,
            changes: None,
        })
    }

    /// Lowers the select list and the WHERE clause. The columns of FROM stand for the input row.
    ///
    /// Errors: `Unsupported`.
    pub fn into_projection(mut self) -> Result<Projection> {
        let (input, condition) = match &self.query.query.relation {
            Relation::Step(input, Step::Filter(condition)) => (&**input, Some(condition)),
            input => (input, None),
        };
        self.name_input_row(input)?;
        let condition = condition.map_or(Ok(LightExpr::boolean(true)), |it| self.lower(it).map(|test| test.expr))?;
        let (values, types) = self.outputs()?;
        if !self.pending.is_empty() || !self.uncorrelated.is_empty() {
            return Err(unsupported("it has a subquery in RETURNING or ON CONFLICT"));
        }
        let values = values.into_iter().map(|value| self.checked(value)).collect::<Result<_>>()?;
        Ok(Projection { condition: self.checked(condition)?, values, types, has_own_scales: true })
    }

    fn name_input_row(&mut self, input: &Relation) -> Result<()> {
        match input {
            Relation::OneRow => Ok(()),
            Relation::Source(Source::Derived(_), ids) => {
                let slots = self.new_slots(ids.len());
                self.name_slots(ids, &slots);
                Ok(())
            }
            Relation::Join { left, right, condition: None, .. } => {
                self.name_input_row(left).and_then(|()| self.name_input_row(right))
            }
            _ => Err(unsupported("it has an aggregate, window or set-returning function")),
        }
    }

    /// Returns the values of the result, and the types of columns that can store them.
    fn outputs(&mut self) -> Result<(Vec<LightExpr>, Vec<Option<ColumnType>>)> {
        let query = self.query;
        let output = |output: &binder::relation::Output| {
            if let Operation::Parameter(position) = output.value.operation
                && let (slot, ParameterType::Unknown, _) = self.argument(position)?
            {
                return Ok((LightExpr::Slot(slot), None));
            }
            let ty = output.value.ty.column_type().ok_or_else(|| unsupported("a column has a type of the catalog"))?;
            // An assignment to another type must know that it has to remove the padding.
            let is_any_char = ty == ColumnType::Text && output.value.ty.base() == Base::BPCHAR;
            Ok((self.value(&output.value)?.expr, Some(if is_any_char { ColumnType::Char { length: 0 } } else { ty })))
        };
        query.query.outputs.iter().map(output).collect()
    }

    /// The slot and the type of a parameter, and whether it holds an array of that type.
    fn argument(&self, position: usize) -> Result<(Slot, ParameterType, bool)> {
        let slot = position.checked_sub(self.parameters.skipped);
        let argument = slot.and_then(|slot| self.parameters.types.get(slot).map(|it| (slot, it.0, it.1)));
        argument.ok_or_else(sql_functions::errors::missing_parameter_error)
    }

    fn time_slot(&self, time: ParameterType) -> Result<Slot> {
        let slot = self.parameters.types.iter().position(|(ty, _)| *ty == time);
        slot.ok_or_else(|| unsupported("it reads the current time"))
    }

    fn is_argument(&self, slot: Slot) -> bool {
        slot < self.parameters.types.len()
    }

    /// Whether a slot has one value in the whole execution.
    fn is_fixed(&self, slot: Slot) -> bool {
        let fills = |(_, join): &Subquery| matches!(join, JoinKind::Subquery { result, .. } if *result == slot);
        self.is_argument(slot) || self.uncorrelated.iter().any(fills)
    }

    fn new_slot(&mut self) -> Slot {
        self.slot_count += 1;
        self.slot_count - 1
    }

    fn new_slots(&mut self, count: usize) -> Vec<Slot> {
        (0..count).map(|_| self.new_slot()).collect()
    }

    fn name_slots(&mut self, ids: &[ColumnId], slots: &[Slot]) {
        for (id, slot) in ids.iter().zip(slots) {
            self.columns.insert(*id, Lowered::new(LightExpr::Slot(*slot), self.query.columns[id.0].ty.clone()));
        }
    }

    fn copy(&mut self, value: &Lowered) -> Result<Lowered> {
        building::charge(&mut self.expr_bytes, value.expr.size_bytes()).map(|()| value.clone())
    }

    /// Admits a complete expression to an operator.
    fn checked(&mut self, expr: LightExpr) -> Result<LightExpr> {
        building::charge(&mut self.expr_bytes, expr.size_bytes())?;
        if depth(&expr) > building::DEPTH_MAX {
            return Err(building::too_deep_error());
        }
        match expr.find_array(&|slot| self.parameters.is_array(slot)) {
            Some(_) => Err(unsupported("it compares with an expression over an array")),
            None => Ok(expr),
        }
    }
}

/// The types with which the binder treats each parameter as a literal of its value.
pub fn literal_types(parameters: &Parameters) -> Vec<Type> {
    use ParameterType as P;
    let base = |ty: ParameterType| match ty {
        P::Unknown | P::Text { .. } => Base::UNKNOWN,
        P::Boolean => Base::BOOL,
        P::Integer => Base::INT4,
        P::BigInt => Base::INT8,
        P::Double => Base::FLOAT8,
        P::Decimal { .. } => Base::NUMERIC,
        P::Bytes => Base::BYTEA,
        P::Date => Base::DATE,
        P::Time => Base::TIME,
        P::Timestamp => Base::TIMESTAMP,
        P::TimestampTz | P::StatementTime | P::ClientStatementTime => Base::TIMESTAMPTZ,
    };
    let arguments = parameters.types.iter().map(|(ty, _)| base(*ty).into());
    std::iter::repeat_n(Type::UNKNOWN, parameters.skipped).chain(arguments).collect()
}
