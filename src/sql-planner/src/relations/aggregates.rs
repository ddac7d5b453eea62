//! Splits the call of an aggregate into *parts*, which the engine computes, and an expression over their results.
//!
//! `avg(price)` is `sum(price) / count(price)`. An aggregate without such a rule collects its rows, and its entry's
//! body computes the result.

use crate::exprs::{Lowered, Purpose, call};
use crate::forms::{Digits, NARROW_DIGITS_MAX, PACKED, general_form};
use crate::kernels::{NUMERIC_MEAN, NUMERIC_SUM, REAL_SUM};
use crate::{Planner, unsupported};
use binder::relation::{AggregateCall, Computed, SortKey};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, DFSchemaRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, SortExpr, cast, lit};
use model::Value;
use scalar::table::Kind;
use scalar::{Base, Expr, Field, Operation, Type};

/// The digits of the largest number of rows.
const COUNT_DIGITS: u8 = 19;
/// The digits that DataFusion's sum of wide decimals adds by itself.
const ADDED_SUM_DIGITS: u8 = 10;

/// A call of one of the engine's aggregates or window functions.
#[derive(PartialEq)]
pub struct Part {
    pub name: &'static str,
    pub arguments: Vec<df::Expr>,
    pub is_distinct: bool,
    pub order: Vec<SortExpr>,
    ty: Type,
}

impl Part {
    pub fn new(name: &'static str, arguments: Vec<df::Expr>, ty: Type) -> Self {
        Self { name, arguments, is_distinct: false, order: Vec::new(), ty }
    }

    /// For a result of the argument's type.
    pub fn of(name: &'static str, value: &Lowered) -> Self {
        Self::new(name, vec![value.expr.clone()], value.ty.clone())
    }
}

/// The parts of one node.
pub struct Parts {
    pub input: DFSchemaRef,
    /// The order of the input, for the calls that have none.
    pub order: Vec<SortKey>,
    pub is_window: bool,
    pub is_correlated: bool,
    pub list: Vec<Computed<Part>>,
}

/// FILTER makes an argument NULL, so that it is neither evaluated nor counted.
fn filtered(value: Expr, call: &AggregateCall) -> Expr {
    let Some(condition) = call.filter.clone() else { return value };
    let ty = value.ty.clone();
    Expr::new(Operation::Case, [condition, value, Expr::constant(Value::Null, ty.clone())], ty)
}

fn form_of_sum(value: &Lowered) -> Option<DataType> {
    Digits::of(&value.form).and_then(|it| Digits { whole: it.whole + COUNT_DIGITS, ..it }.form())
}

fn has_narrow_sum(value: &Lowered) -> bool {
    matches!(form_of_sum(value), Some(DataType::Decimal128(..)))
}

impl Planner<'_> {
    /// Returns the part's result, which can be lowered after `name_parts`.
    pub(super) fn add_part(&mut self, parts: &mut Parts, part: Part) -> Expr {
        let is_repeatable = !part.arguments.iter().any(df::Expr::is_volatile);
        if let Some(equal) = parts.list.iter().find(|it| it.value == part && is_repeatable) {
            return Expr::column(equal.column, part.ty);
        }
        let (column, ty) = (self.new_id(), part.ty.clone());
        parts.list.push(Computed { column, value: part });
        Expr::column(column, ty)
    }

    /// The parts are the last columns of `output`.
    pub(super) fn name_parts(&mut self, parts: Parts, output: &DFSchema) -> DfResult<()> {
        let fields = output.iter().skip(output.fields().len() - parts.list.len());
        for (Computed { column, value: part }, field) in parts.list.into_iter().zip(fields) {
            let mut result = Lowered::new(field.into(), part.ty, field.1.data_type().clone());
            if general_form(&result.ty) != PACKED {
                result = Lowered::general(result.cast_to(&general_form(&result.ty))?, result.ty);
            }
            self.columns.insert(column, result);
        }
        Ok(())
    }

    pub(super) fn split_aggregate(&mut self, written: &AggregateCall, ty: &Type, parts: &mut Parts) -> DfResult<Expr> {
        let name = written.entry.signature.name.as_str();
        let mut arguments = written.arguments.clone();
        arguments.extend(arguments.is_empty().then(|| Expr::constant(Value::Integer(1), Type::INT8)));
        let arguments: Vec<Expr> = arguments.into_iter().map(|argument| filtered(argument, written)).collect();
        let values = self.lower_all(&arguments, &parts.input.clone())?;
        let value = &values[0];
        let plain =
            |name, arguments| Part { is_distinct: written.is_distinct, ..Part::new(name, arguments, ty.clone()) };
        let part = match name {
            _ if written.entry.kind == Kind::OrderedSetAggregate || name.contains("_agg") => None,
            "count" if written.is_distinct => Some(plain(name, vec![self.key(value, Purpose::Equality)?])),
            "count" | "approx_distinct" => Some(plain(name, vec![value.expr.clone()])),
            "any_value" if parts.is_window => None,
            "any_value" => Some(Part::of(name, value)),
            "min" | "max" => self.extreme(name, value, parts)?,
            "bool_and" | "every" => Some(Part::of("bool_and", value)),
            "bool_or" => Some(Part::of(name, value)),
            "bit_and" | "bit_or" | "bit_xor" if value.form.is_integer() && !written.is_distinct => {
                Some(Part::of(name, value))
            }
            "sum" if *ty == Type::INT8 => Some(plain(name, vec![value.cast_to(&DataType::Int64)?])),
            "sum" | "avg" if *ty == Type::NUMERIC => match self.exact_sum(value, written.is_distinct, parts)? {
                Some(sum) if name == "avg" && !sum.is_distinct && !parts.is_window && has_narrow_sum(value) => {
                    Some(Part { name: NUMERIC_MEAN, ..sum })
                }
                Some(sum) if name == "avg" && !value.expr.is_volatile() => {
                    return self.exact_average(sum, value, parts);
                }
                sum => sum.filter(|_| name == "sum"),
            },
            // The order of floats changes their rounding.
            "sum" | "avg" if value.form.is_floating() && !written.order.is_empty() => None,
            "sum" if ty.base() == Base::FLOAT4 && written.is_distinct => None,
            _ if value.form.is_floating() => {
                let number = |it| Ok(cast(self.key(it, Purpose::Equality)?, DataType::Float64));
                let name = match name {
                    "variance" => "var_samp",
                    "sum" if ty.base() == Base::FLOAT4 && self.catalog.schema.supports_format_25() => REAL_SUM,
                    other => other,
                };
                Some(plain(name, values.iter().map(number).collect::<DfResult<_>>()?))
            }
            _ => None,
        };
        match part {
            Some(part) => Ok(self.add_part(parts, part)),
            None if parts.is_window && self.catalog.schema.supports_format_24() => {
                self.over_frame(written, value, ty, parts)
            }
            None => self.over_collected_rows(written, ty, parts),
        }
    }

    fn extreme(&self, name: &'static str, value: &Lowered, parts: &Parts) -> DfResult<Option<Part>> {
        let key = self.key(value, Purpose::Order)?;
        if key == value.expr || value.form.is_floating() {
            return Ok(Some(Part::of(name, value)));
        }
        let first = Part::of("first_value", &self.convert(value, &general_form(&value.ty))?);
        let is_possible = !parts.is_window && key.any_column_refs() && !key.is_volatile();
        Ok(is_possible.then(|| Part { order: vec![SortExpr::new(key, name == "min", false)], ..first }))
    }

    /// A sum in a form that no number of rows can overflow.
    fn exact_sum(&self, value: &Lowered, is_distinct: bool, parts: &Parts) -> DfResult<Option<Part>> {
        let form = match form_of_sum(value) {
            Some(DataType::Decimal256(precision, scale)) if !is_distinct => {
                Some(DataType::Decimal256((precision - ADDED_SUM_DIGITS).max(NARROW_DIGITS_MAX), scale))
            }
            Some(DataType::Decimal128(..)) => Digits::of(&value.form).and_then(Digits::form),
            _ => None,
        };
        Ok(match form {
            Some(form) => Some(Part { is_distinct, ..Part::new("sum", vec![value.cast_to(&form)?], Type::NUMERIC) }),
            None if is_distinct || parts.is_window => None,
            None => Some(Part::new(NUMERIC_SUM, vec![self.convert(value, &PACKED)?.expr], Type::NUMERIC)),
        })
    }

    fn exact_average(&mut self, sum: Part, value: &Lowered, parts: &mut Parts) -> DfResult<Expr> {
        let count = match sum.is_distinct {
            // The engine has a shorter plan for a subquery whose aggregates are all NULL without rows.
            false if parts.is_correlated => {
                Part::new("sum", vec![df::when(value.expr.clone().is_not_null(), lit(1_i64)).end()?], Type::INT8)
            }
            is_distinct => Part { is_distinct, ..Part::new("count", sum.arguments.clone(), Type::INT8) },
        };
        let (sum, count) = (self.add_part(parts, sum), self.add_part(parts, count));
        call("mean(numeric,int8)", [sum, count], Type::NUMERIC)
    }

    fn over_collected_rows(&mut self, written: &AggregateCall, ty: &Type, parts: &mut Parts) -> DfResult<Expr> {
        let (record, order) = record_of_row(written, ty, parts)?;
        let row = self.lower(&record, &parts.input.clone())?;
        let rows = self.add_part(parts, Part::new("array_agg", vec![row.expr], record.ty.array()));
        over_records(written, rows, &order, ty)
    }
}

/// Returns the record that a row contributes to a call, and the keys by which the records are sorted.
pub(super) fn record_of_row(written: &AggregateCall, ty: &Type, parts: &Parts) -> DfResult<(Expr, Vec<SortKey>)> {
    let AggregateCall { entry, arguments, is_distinct, order, .. } = written;
    if entry.body.is_none() {
        return Err(unsupported(format_args!("this call of {}", entry.id)));
    }
    let mut values = match (entry.kind, &arguments[..]) {
        (Kind::OrderedSetAggregate, _) => Vec::new(),
        (_, [number]) if *ty == Type::NUMERIC => vec![as_numeric(number)?],
        _ => arguments.clone(),
    };
    let order = if order.is_empty() && !is_distinct { parts.order.clone() } else { order.clone() };
    values.extend(order.iter().map(|key| key.value.clone()));
    let record = Type::Record(values.iter().map(|it| Field { name: String::new(), ty: it.ty.clone() }).collect());
    Ok((filtered(Expr::new(Operation::Record, values, record), written), order))
}

pub(super) fn as_numeric(number: &Expr) -> DfResult<Expr> {
    match number.ty.is_same(&Type::NUMERIC) {
        true => Ok(number.clone()),
        false => call(&format!("::numeric({:#})", number.ty), [number.clone()], Type::NUMERIC),
    }
}

/// Returns the value of a call, given an array with the records of its rows.
pub(super) fn over_records(written: &AggregateCall, mut rows: Expr, order: &[SortKey], ty: &Type) -> DfResult<Expr> {
    let array = rows.ty.clone();
    if written.is_distinct {
        rows = call("distinct_rows(anyarray)", [rows], array.clone())?;
    }
    if !order.is_empty() {
        let flags = order.iter().flat_map(|key| [key.is_descending, key.are_nulls_first]).map(Value::Boolean).collect();
        let flags = Expr::constant(Value::Array(flags), Base::BOOL_ARRAY.into());
        rows = call("sorted_rows(anyarray,bool[])", [rows, flags], array)?;
    }
    let direct = if written.entry.kind == Kind::OrderedSetAggregate { &written.arguments[..] } else { &[] };
    Ok(Expr::new(Operation::Call(written.entry), [&[rows], direct].concat(), ty.clone()))
}
