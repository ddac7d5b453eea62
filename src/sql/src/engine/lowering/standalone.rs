//! Lowers an expression that is not part of a query, such as a CHECK constraint.
//!
//! DataFusion cannot take over from such an expression, so it may also call functions whose time is not linear in the
//! size of their arguments. It still runs on the tx thread. So the work of each call is estimated from its arguments
//! first, and a call above the limit fails. The size of results is limited by `value_size::with_row_budget`.

use super::functions::is_quadratic;
use super::{Lowering, checked, kernel};
use crate::engine::limits::value_size::{size_of_scalar, with_folding_budget};
use crate::syntax::parameter::Parameters;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{self as logical, LogicalPlan, Operator};
use generics::Tree;
use light::expr::Kernel;
use light::planner::unsupported;
use light::{Abort, Budget, Expr};
use model::{Code, Error, Result, Value};
use regex::RegexBuilder;
use std::sync::Arc;

/// The maximum work of one call, in comparisons of bytes. LIKE has the same limit.
const WORK_MAX: usize = 100_000_000;
/// The sizes in bytes by which compiled regular expressions are classified. The last one is the maximum.
const PATTERN_SIZES: [usize; 6] = [1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10, 1 << 20];
/// The approximate size of one state of a compiled regular expression.
const STATE_BYTES: usize = 16;
/// Compiling a regular expression is recursive, and the stack of a fiber may be too small for that.
const PATTERN_STACK_BYTES: usize = 2 << 20;

// Names as they appear in plans, in addition to those in `functions`.
const LINEAR: &str = "
    arrow_field arrow_metadata arrow_typeof cardinality convert_to_array date_format empty factorial find_in_set
    from_unixtime get_field make_array map map_entries map_keys map_values msgpack_to_json named_struct overlay
    similar_pattern struct substr_index timezone to_date to_local_time to_time to_timestamp to_timestamp_micros
    to_timestamp_millis to_timestamp_nanos to_timestamp_seconds
";
const GROWING: &str = "concat_ws format lpad repeat replace rpad";
/// So are the functions whose names begin with `array_`, and those of `is_quadratic` that are not `GROWING`.
const PAIRWISE: &str = "arrays_zip cosine_distance flatten inner_product levenshtein map_extract string_to_array";
const FIRST_MATCH: &str = "first_match regexp_like substring_by_pattern";
const ALL_MATCHES: &str = "regexp_count regexp_instr regexp_replace regexp_split_to_array";

/// How the time of an operation depends on its arguments.
#[derive(Clone, Copy, PartialEq)]
enum Cost {
    Linear,
    /// Linear in the size of the result, which may be far larger than the arguments.
    Growing,
    /// The product of two arguments' sizes.
    Pairwise,
    /// The size of the string times that of the compiled pattern, which is the second argument.
    FirstMatch,
    /// As `FirstMatch`, for each position in the string.
    AllMatches,
}

/// Returns None for an operation that is not listed here.
fn cost_of(expr: &logical::Expr) -> Option<Cost> {
    use {Operator as O, logical::Expr as E};
    match expr {
        E::ScalarFunction(call) if call.func.name().starts_with("array_") => Some(Cost::Pairwise),
        E::ScalarFunction(call) => [
            (LINEAR, Cost::Linear),
            (GROWING, Cost::Growing),
            (PAIRWISE, Cost::Pairwise),
            (FIRST_MATCH, Cost::FirstMatch),
            (ALL_MATCHES, Cost::AllMatches),
        ]
        .into_iter()
        .find_map(|(names, cost)| names.split_ascii_whitespace().any(|name| name == call.func.name()).then_some(cost))
        .or_else(|| is_quadratic(call.func.name()).then_some(Cost::Pairwise)),
        E::BinaryExpr(binary) => match binary.op {
            O::RegexMatch | O::RegexIMatch | O::RegexNotMatch | O::RegexNotIMatch => Some(Cost::FirstMatch),
            O::LikeMatch | O::ILikeMatch | O::NotLikeMatch | O::NotILikeMatch => Some(Cost::Pairwise),
            O::StringConcat => Some(Cost::Linear),
            _ => None,
        },
        E::Like(_) => Some(Cost::Pairwise),
        E::IsTrue(_) | E::IsNotTrue(_) | E::IsFalse(_) | E::IsNotFalse(_) => Some(Cost::Linear),
        E::IsUnknown(_) | E::IsNotUnknown(_) | E::TryCast(_) => Some(Cost::Linear),
        _ => None,
    }
}

/// Whether a standalone expression may have this operation, even if a light plan may not.
pub(super) fn is_allowed(expr: &logical::Expr) -> bool {
    cost_of(expr).is_some()
}

/// Lowers the only item of a select list. The columns of the FROM clause stand for the inputs.
///
/// Errors: `Unsupported`; `WrongType` for a literal that is not a value of the type that it needs.
pub fn expression(plan: &LogicalPlan, parameters: &Parameters) -> Result<Expr> {
    let not_scalar = || unsupported("it has an aggregate, window or set-returning function");
    let LogicalPlan::Projection(projection) = plan else { return Err(not_scalar()) };
    let ([item], LogicalPlan::SubqueryAlias(input)) = (&projection.expr[..], &*projection.input) else {
        return Err(not_scalar());
    };
    let mut lowering = Lowering { is_standalone: true, ..Lowering::new(parameters) };
    let scope = lowering.new_scope(&input.schema);
    // Planning has no limit on work, so it computes only what is linear.
    let folded = kernel::fold_constants_where(item, &|part| cost_of(part).is_none_or(|cost| cost == Cost::Linear))?;
    let mut expr = lowering.part(&folded, &scope)?;
    lowering.charge(expr.size_bytes())?;
    check_literals(&expr)?;
    // As in WHERE, `10 / m > 5 AND m <> 0` does not divide by zero.
    if let Expr::And(conditions) = &mut expr {
        conditions.sort_by_key(Expr::may_fail);
    }
    Ok(expr)
}

/// Reports a literal that cannot be converted, as in `n > 'a'`, now rather than for each row.
fn check_literals(expr: &Expr) -> Result<()> {
    if matches!(expr, Expr::Call(_, arguments) if arguments.is_empty())
        && let Err(Abort::Evaluation(error)) = with_folding_budget(|| expr.evaluate(&[], &Budget::default()))
        && error.code == Code::WrongType
    {
        return Err(*error);
    }
    expr.operands().into_iter().try_for_each(check_literals)
}

/// A kernel that refuses arguments which would take too long.
struct LimitedKernel {
    kernel: Arc<dyn Kernel>,
    /// The size of each literal argument, in bytes.
    literals: Vec<usize>,
    /// The number of states of its regular expressions; 0 if it has none.
    states: usize,
    finds_all_matches: bool,
}

/// Adds the limit on work to the kernel of this expression, if it needs one.
///
/// Errors: `Unsupported` for a regular expression that is not a literal or is too large; `InvalidStatement` for an
/// invalid one.
pub(super) fn with_work_limit(kernel: Arc<dyn Kernel>, body: &logical::Expr) -> Result<Arc<dyn Kernel>> {
    let (mut literals, mut costly) = (Vec::new(), Vec::new());
    checked(body.apply(&mut |part| {
        match (part, cost_of(part)) {
            (logical::Expr::Literal(value, _), _) => literals.push(size_of_scalar(value)?.total()),
            (_, Some(cost @ (Cost::Pairwise | Cost::FirstMatch | Cost::AllMatches))) => costly.push((part, cost)),
            _ => {}
        }
        Ok(TreeNodeRecursion::Continue)
    }))?;
    if costly.is_empty() {
        return Ok(kernel);
    }
    let searches = costly.iter().filter(|(_, cost)| *cost != Cost::Pairwise);
    let states = searches.map(|(search, _)| state_count(search)).sum::<Result<_>>()?;
    let finds_all_matches = costly.iter().any(|(_, cost)| *cost == Cost::AllMatches);
    Ok(Arc::new(LimitedKernel { kernel, literals, states, finds_all_matches }))
}

/// Returns an upper estimate of the number of states of the pattern in a call or an operator.
fn state_count(search: &logical::Expr) -> Result<usize> {
    let pattern = match search {
        logical::Expr::ScalarFunction(call) => call.args.get(1),
        logical::Expr::BinaryExpr(binary) => Some(&*binary.right),
        _ => None,
    };
    let Some(logical::Expr::Literal(pattern, _)) = pattern else {
        return Err(unsupported("its regular expression is not a constant"));
    };
    let mut builder = RegexBuilder::new(pattern.try_as_str().flatten().unwrap_or_default());
    for bytes in PATTERN_SIZES {
        match builder.case_insensitive(true).size_limit(bytes).build() {
            Ok(_) => return Ok(bytes / STATE_BYTES),
            Err(regex::Error::CompiledTooBig(_)) => {}
            Err(_) => return Err(Error::new(Code::InvalidStatement, "invalid regular expression")),
        }
    }
    Err(unsupported("its regular expression is too large"))
}

impl Kernel for LimitedKernel {
    fn call(&self, arguments: &[&Value]) -> Result<Value> {
        let sizes = arguments.iter().map(|value| light::value::heap_bytes(value)).chain(self.literals.iter().copied());
        let (total, longest) = sizes.fold((0, 0), |(total, longest), size| (total + size, size.max(longest)));
        let searches = if self.finds_all_matches { longest } else { 1 };
        let matching = self.states.saturating_mul(longest).saturating_mul(searches);
        if matching.max(longest.saturating_mul(total - longest)) > WORK_MAX {
            let message = "a string is too long for a function in a table's definition or in a procedure that writes";
            return Err(Error::new(Code::LimitExceeded, message));
        }
        match self.states {
            0 => self.kernel.call(arguments),
            _ => stacker::grow(PATTERN_STACK_BYTES, || self.kernel.call(arguments)),
        }
    }
}
