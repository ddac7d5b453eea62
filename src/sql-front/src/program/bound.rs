//! A stored expression with the binder's rules. It is bound as in a query, and `scalar` evaluates its typed tree.
//!
//! Its text is bound without the catalog, over a row of its inputs. An input of the type DECIMAL(38,10) is a NUMERIC
//! without a precision, so it loses the zeros with which such a column is stored.
//!
//! It runs on the tx thread, and must have the same outcome on all instances. So its limit is on work, and not on time.

use super::portable::is_portable;
use crate::plain_numeric::{PADDED_SCALE, PLAIN_NUMERIC};
use binder::{Binder, Catalog, TableDescription};
use model::budget::{catch_panic, with_work_limit};
use model::expression::{Evaluator, SqlExpression};
use model::types::TypeSpelling;
use model::{Code, ColumnType, Error, Result, Value};
use postgres::datetime::DateOrder;
use postgres::values::Style;
use scalar::evaluate::Inputs;
use scalar::table::Volatility;
use scalar::{Base, Expr, Field, Modifier, Operation, Type};
use sql_cluster::expression::{BoundPlan, Plan, PlannedExpression};
use sql_cluster::rules::Rules;
use sql_syntax::balance::balance;
use sql_syntax::dialect::PicodataDialect;
use sqlparser::parser::Parser;
use std::borrow::Cow;
use std::sync::Arc;

/// The maximum work for one row: about 0.3 s.
const WORK_MAX: usize = 256 << 20;
/// A deeper tree is not evaluated on the small stack of a fiber.
const SHALLOW_DEPTH_MAX: usize = 48;
const DEEP_STACK_BYTES: usize = 16 << 20;
/// The scale of the type of a number whose tree sets no limit, or a higher one than `RESULT_SCALE_MAX`.
const INEXACT_SCALE: u8 = 18;
const RESULT_SCALE_MAX: u8 = 24;

pub struct BoundExpression {
    tree: Expr,
    inputs: Vec<ColumnType>,
    style: Style,
    ty: Option<ColumnType>,
    plan: BoundPlan,
    is_deep: bool,
}

/// Knows only the enums among the inputs.
pub(super) struct InputCatalog<'a> {
    pub inputs: &'a [ColumnType],
    pub uses_iproto_dialect: bool,
}

impl Catalog for InputCatalog<'_> {
    fn table(&self, _: &[String]) -> Option<Arc<TableDescription>> {
        None
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        self.inputs.iter().find_map(|ty| match ty.scalar() {
            ColumnType::Enum(definition) if definition.name == name => Some(Type::Enum(definition)),
            _ => None,
        })
    }

    fn is_lenient(&self) -> bool {
        true
    }

    fn uses_iproto_dialect(&self) -> bool {
        self.uses_iproto_dialect
    }
}

fn unsupported(reason: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, reason)
}

impl BoundExpression {
    /// Needs a deep stack.
    ///
    /// Errors: the binder's; `Unsupported` for a call that only a query can make.
    pub fn new(text: &str, inputs: &[ColumnType], rules: Rules) -> Result<Self> {
        let (dialect, catalog) =
            (rules.dialect, InputCatalog { inputs, uses_iproto_dialect: rules.uses_iproto_dialect() });
        let parsed = Parser::new(&PicodataDialect).try_with_sql(text).and_then(|mut parser| parser.parse_expr());
        let mut written = parsed.map_err(|_| unsupported("it cannot be stored as text"))?;
        balance(&mut written);
        let field = |(at, ty): (usize, &ColumnType)| {
            let spelling = (ty.scalar() == PLAIN_NUMERIC).then_some(TypeSpelling::Numeric);
            Field { name: SqlExpression::input_name(at), ty: Type::of_column(*ty, spelling) }
        };
        let row = TableDescription { columns: inputs.iter().enumerate().map(field).collect(), ..Default::default() };
        let style = Style { time_zone: dialect.time_zone, date_order: dialect.date_order, ..Style::default() };
        let tree = Binder::new(&catalog, &style, Vec::new()).bind_expression(&written, &row, None)?;
        tree.nodes().try_for_each(check_node)?;
        let mut bytes = Vec::new();
        scalar::encoding::write_expr(&tree, &mut bytes);
        let time_zone = tree.nodes().any(reads_time_zone).then_some(dialect.time_zone);
        // Other rules round such inputs.
        let is_portable = is_portable(&tree) && !inputs.iter().any(|ty| ty.has_wide_numbers());
        Ok(Self {
            ty: result_type(&tree, inputs)?,
            plan: BoundPlan { tree: bytes, time_zone, is_portable },
            is_deep: depth(&tree) > SHALLOW_DEPTH_MAX,
            inputs: inputs.to_vec(),
            // A literal such as '1/2/2024' has been refused above, since no definition records the session's order.
            style: Style { date_order: style.date_order.or(Some(DateOrder::Mdy)), ..style },
            tree,
        })
    }

    pub fn size_bytes(&self) -> usize {
        2 * self.plan.tree.len() + self.tree.nodes().count() * size_of::<Expr>()
    }

    /// Whether PostgreSQL takes it to be independent of the time zone, as it does `age` of two instants.
    pub(super) fn is_immutable(&self) -> bool {
        let is_age =
            |node: &Expr| matches!(node.operation, Operation::Call(it) if it.id == "age(timestamptz,timestamptz)");
        self.tree.nodes().all(|node| is_age(node) || !reads_time_zone(node))
    }

    fn value<'a>(&'a self, inputs: &Inputs<'a>) -> Result<Value> {
        if self.tree.operation != Operation::And {
            return inputs.evaluate(&self.tree).map(Cow::into_owned);
        }
        // As in WHERE, `10 / m > 5 AND m <> 0` does not divide by zero.
        let mut result = Ok(Value::Boolean(true));
        for condition in &self.tree.operands {
            match inputs.evaluate(condition).map(Cow::into_owned) {
                Ok(Value::Boolean(false)) => return Ok(Value::Boolean(false)),
                Ok(Value::Boolean(true)) => {}
                Err(error) if error.code == Code::LimitExceeded => return Err(error),
                other => result = result.and(other),
            }
        }
        result
    }
}

fn depth(tree: &Expr) -> usize {
    1 + tree.operands.iter().map(depth).max().unwrap_or(0)
}

fn check_node(node: &Expr) -> Result<()> {
    match node.operation {
        Operation::Call(entry) | Operation::Any(entry) | Operation::All(entry)
            if entry.body.is_none() || entry.volatility == Volatility::Volatile =>
        {
            Err(unsupported(format!("only a query can call {}", entry.signature.name)))
        }
        _ => Ok(()),
    }
}

fn reads_time(node: &Expr) -> bool {
    let ids = ["now()", "transaction_timestamp()", "age(timestamp)", "age(timestamptz)"];
    matches!(node.operation, Operation::Call(entry) if ids.contains(&entry.id.as_str()))
}

fn has_instant(ty: &Type) -> bool {
    match ty {
        Type::Array(element) => has_instant(element),
        Type::Record(fields) => fields.iter().any(|field| has_instant(&field.ty)),
        _ => ty.base() == Base::TIMESTAMPTZ,
    }
}

fn reads_time_zone(node: &Expr) -> bool {
    let has_instants = || node.operands.iter().chain([node]).any(|it| has_instant(&it.ty));
    match node.operation {
        Operation::Call(entry) if entry.signature.name == "age" => reads_time(node) || has_instants(),
        Operation::Call(entry) if entry.id == "date_trunc(text,timestamptz,text)" || reads_time(node) => false,
        Operation::Call(entry) if matches!(entry.signature.name.as_str(), "extract" | "date_part") => {
            let is_epoch = node.operands[0].as_constant() == Some(&Value::Text("epoch".into()));
            has_instants() && !is_epoch
        }
        Operation::Call(entry) | Operation::IsDistinct(entry) | Operation::Any(entry) | Operation::All(entry) => {
            entry.volatility == Volatility::Stable && has_instants()
        }
        Operation::CastViaText => has_instants(),
        _ => false,
    }
}

/// The scale of a number, if a decimal with it holds all values without rounding.
fn exact_scale(tree: &Expr, inputs: &[ColumnType]) -> Option<u8> {
    let scale = tree.scale_max(Some(PADDED_SCALE.into())).filter(|_| !inputs.iter().any(|ty| ty.has_wide_numbers()))?;
    u8::try_from(scale).ok().filter(|scale| *scale <= RESULT_SCALE_MAX)
}

fn result_type(tree: &Expr, inputs: &[ColumnType]) -> Result<Option<ColumnType>> {
    let element = tree.ty.element().unwrap_or(&tree.ty);
    let declared = match *element {
        Type::Base(Base::NUMERIC, Modifier::Decimal { precision: precision @ ..=38, scale })
            if (0..=precision as i16).contains(&scale) =>
        {
            ColumnType::Decimal { precision: precision as u8, scale: scale as u8 }
        }
        Type::Base(Base::NUMERIC, _) => {
            ColumnType::Decimal { precision: 38, scale: exact_scale(tree, inputs).unwrap_or(INEXACT_SCALE) }
        }
        _ if tree.as_constant() == Some(&Value::Null) && tree.ty == Type::TEXT => return Ok(None),
        _ => element.column_type().ok_or_else(|| unsupported(format!("no column has the type {}", tree.ty)))?,
    };
    Ok(Some(if tree.ty.element().is_some() { declared.array() } else { declared }))
}

/// Gives an input the form that `scalar::types` describes. Variables of procedures may have others.
fn to_tree_value(value: Value, ty: ColumnType) -> Result<Value> {
    match (value, ty) {
        (Value::Array(items), ColumnType::Array(_)) => {
            let item = |item: Value| {
                let ty = if matches!(item, Value::Array(_)) { ty } else { ty.scalar() };
                to_tree_value(item, ty)
            };
            items.into_iter().map(item).collect::<Result<_>>().map(Value::Array)
        }
        (Value::Decimal(number), PLAIN_NUMERIC) if number.scale == PADDED_SCALE => {
            Ok(Value::Decimal(number.normalized()))
        }
        (Value::Integer(number), ColumnType::Decimal { .. } | ColumnType::Numeric { .. }) => {
            Ok(Value::Decimal(model::Decimal::new(number.into(), 0)))
        }
        (value @ Value::Text(_), ColumnType::Uuid | ColumnType::Char { .. })
        | (value @ Value::Integer(_), ColumnType::Real | ColumnType::Double) => value.coerce(ty),
        (value, _) => Ok(value),
    }
}

fn without_padding(value: Value) -> Value {
    match value {
        Value::Text(padded) => Value::Text(padded.trim_end_matches(' ').to_owned()),
        Value::Array(items) => Value::Array(items.into_iter().map(without_padding).collect()),
        other => other,
    }
}

impl PlannedExpression for BoundExpression {
    fn result_type(&self) -> Option<ColumnType> {
        self.ty
    }

    fn reads_time(&self) -> bool {
        self.tree.nodes().any(reads_time)
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Bound(&self.plan)
    }

    fn may_exceed_scale(&self) -> bool {
        self.tree.ty.base() == Base::NUMERIC && exact_scale(&self.tree, &self.inputs).is_none()
    }
}

impl Evaluator for BoundExpression {
    fn evaluate(&self, mut operands: Vec<Value>) -> Result<Value> {
        let [time, row @ ..] = &mut operands[..] else { return Err(Error::internal("an expression lacks the time")) };
        for (value, ty) in row.iter_mut().zip(&self.inputs) {
            *value = to_tree_value(std::mem::replace(value, Value::Null), *ty)?;
        }
        let style = Style { now_us: if let Value::TimestampTz(now) = time { Some(*now) } else { None }, ..self.style };
        // A storage may be in the middle of a transaction, which a panic would not end properly.
        let run = || catch_panic(|| with_work_limit(WORK_MAX, || self.value(&Inputs::new(row, &[], &style).metered())));
        let result = if self.is_deep { stacker::grow(DEEP_STACK_BYTES, run) } else { run() };
        let value = result.map_err(|_| Error::internal("a function panicked"))??;
        let is_padded = self.tree.ty.element().unwrap_or(&self.tree.ty).base() == Base::BPCHAR;
        Ok(if is_padded { without_padding(value) } else { value })
    }
}
