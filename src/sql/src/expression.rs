//! Plans and evaluates the scalar expressions of constraints, defaults, column conversions and procedures.
//!
//! With the binder's rules, an expression is a `BoundExpression`. Otherwise the engine plans it like the select list of
//! a query, and the light executor's evaluator computes it.
//!
//! Plans depend only on the text, the types of the inputs and the rules, so one cache serves all tables and
//! procedures of the process.

use light::{Abort, Budget};
use model::budget;
use model::expression::Evaluator;
use model::{Code, ColumnType, Error, Result, Value};
use sql_cluster::expression::{ExpressionPlanner, Plan, PlannedExpression};
use sql_cluster::rules::Rules;
use sql_engine::expression::{self, LoweredExpression, STATEMENT_TIME_SLOT};
use sql_engine::{STACK_BYTES, with_row_limits};
use sql_front::BoundExpression;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The cache is emptied when it exceeds either limit. Tables and procedures keep the plans that they have used.
const CACHED_PLANS_MAX: usize = 2_048;
const CACHE_BYTES_MAX: usize = 8 << 20;

/// Plans and planning errors, by the rules, the types of the inputs and the text.
struct Cache {
    plans: BTreeMap<String, Result<Arc<dyn PlannedExpression>>>,
    bytes: usize,
}

impl Cache {
    const EMPTY: Self = Self { plans: BTreeMap::new(), bytes: 0 };
}

struct LightExpression {
    expr: light::Expr,
    fallbacks: Vec<light::Expr>,
    inputs: Vec<ColumnType>,
    /// The type of the result; None for an untyped NULL.
    ty: Option<ColumnType>,
}

/// Lets this process compile and evaluate stored expressions. Call it before any SQL is parsed or any row is written.
pub fn register_planner() {
    sql_cluster::expression::register_planner(&Planner);
}

struct Planner;

impl ExpressionPlanner for Planner {
    fn plan(&self, text: &str, inputs: &[ColumnType], rules: Rules) -> Result<Arc<dyn PlannedExpression>> {
        cached_plan(text, inputs, rules)
    }
}

/// Returns the cached plan, or else plans the text on a stack of its own.
fn cached_plan(text: &str, inputs: &[ColumnType], rules: Rules) -> Result<Arc<dyn PlannedExpression>> {
    static CACHE: Mutex<Cache> = Mutex::new(Cache::EMPTY);
    let lock = || CACHE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut key = String::new();
    rules.dialect.write_key(&mut key);
    let key = format!("{key} {:?} {inputs:?} {text}", rules.recorded);
    if let Some(known) = lock().plans.get(&key) {
        return known.clone();
    }
    let sized = stacker::grow(STACK_BYTES, || budget::catch_panic(|| plan_with_size(text, inputs, rules)))
        .unwrap_or_else(|_| Err(Error::internal("the query engine panicked")));
    // The outcome of interrupted planning must not be cached.
    budget::check()?;
    let mut cache = lock();
    cache.bytes += key.len() + sized.as_ref().map_or(0, |(_, bytes)| *bytes);
    let planned = sized.map(|(planned, _)| planned);
    cache.plans.insert(key, planned.clone());
    if cache.plans.len() > CACHED_PLANS_MAX || cache.bytes > CACHE_BYTES_MAX {
        let _evicted = std::mem::replace(&mut *cache, Cache::EMPTY);
        // The tx thread must not wait while the plans are freed.
        drop(cache);
    }
    planned
}

fn plan_with_size(text: &str, inputs: &[ColumnType], rules: Rules) -> Result<(Arc<dyn PlannedExpression>, usize)> {
    if rules.uses_binder() {
        let bound = BoundExpression::new(text, inputs, rules)?;
        let bytes = bound.size_bytes();
        return Ok((Arc::new(bound), bytes));
    }
    let LoweredExpression { expr, fallbacks, ty, bytes } = expression::plan_expression(text, inputs, rules)?;
    Ok((Arc::new(LightExpression { expr, fallbacks, inputs: inputs.to_vec(), ty }), bytes))
}

impl PlannedExpression for LightExpression {
    fn result_type(&self) -> Option<ColumnType> {
        self.ty
    }

    fn plan(&self) -> Plan<'_> {
        Plan::Light(&self.expr)
    }

    fn may_exceed_scale(&self) -> bool {
        !self.fallbacks.is_empty()
    }

    fn reads_time(&self) -> bool {
        !self.expr.reads_only(&|slot| slot != STATEMENT_TIME_SLOT)
    }
}

impl Evaluator for LightExpression {
    fn evaluate(&self, mut operands: Vec<Value>) -> Result<Value> {
        for (value, ty) in operands.iter_mut().skip(STATEMENT_TIME_SLOT + 1).zip(&self.inputs) {
            match ty {
                // The engine computes with UUIDs as strings.
                ColumnType::Uuid if matches!(value, Value::Uuid(_)) => *value = Value::Text(value.to_string()),
                // Procedures keep such values without their padding.
                ColumnType::Char { .. } => *value = std::mem::replace(value, Value::Null).coerce(*ty)?,
                _ if ty.has_wide_numbers() => {
                    *value = std::mem::replace(value, Value::Null).coerce(ty.with_numeric_as_decimal())?;
                }
                _ => {}
            }
        }
        // No other executor can take over, so each function has its own limits instead: see `lowering::standalone`.
        let mut result = with_row_limits(|| self.expr.evaluate(&operands, &Budget::unlimited()));
        for fallback in &self.fallbacks {
            if let Err(Abort::Evaluation(error)) = &result
                && matches!(error.code, Code::ValueOutOfRange | Code::WrongType)
            {
                result = with_row_limits(|| fallback.evaluate(&operands, &Budget::unlimited()));
            }
        }
        match (result.map(|value| value.into_owned()), self.ty) {
            (Ok(value), Some(ColumnType::Uuid)) => value.coerce(ColumnType::Uuid),
            (Ok(Value::Text(padded)), Some(ColumnType::Char { .. })) => {
                Ok(Value::Text(padded.trim_end_matches(' ').to_owned()))
            }
            (Ok(value), _) => Ok(value),
            (Err(Abort::Evaluation(error)), _) => Err(*error),
            (Err(other), _) => Err(Error::internal(format!("an expression ended with {other:?}"))),
        }
    }
}
