//! Lowers an expression that is not part of a query, such as a CHECK constraint.
//!
//! DataFusion cannot take over from such an expression, so it may also call functions whose time is not linear in the
//! size of their arguments. It still runs on the tx thread. So the work of each call is estimated from its arguments
//! first, and the call fails if the row's calls would exceed the limit together.

use super::functions::is_quadratic;
use super::patterns::Search;
use super::{Lowering, checked, kernel};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::{self as logical, LogicalPlan, Operator};
use generics::Tree;
use light::expr::Kernel;
use light::planner::unsupported;
use light::{Abort, Budget, Expr};
use model::{Code, Result, Value};
use sql_functions::functions::regex::{with_step_limit, work_limit_error};
use sql_functions::limits::value_size::{check_allocation, size_of_scalar, with_folding_budget, with_row_budget};
use sql_syntax::parameter::Parameters;
use std::cell::Cell;
use std::sync::Arc;

/// The maximum work of an expression for one row, in comparisons of bytes. One LIKE has the same limit.
const WORK_MAX: usize = 100_000_000;
/// The same for the regular expressions that count their steps, each of which costs several comparisons.
const PATTERN_STEPS_MAX: usize = 20_000_000;
/// The maximum size of an expression's compiled regular expressions, which bounds the time of planning.
const PATTERN_BYTES_MAX: usize = 16 << 20;

thread_local! {
    static WORK_LEFT: Cell<usize> = const { Cell::new(WORK_MAX) };
}

// The functions whose time is linear in their arguments, by their names in plans, in addition to those in `functions`.
const LINEAR: &str = "
    arrow_field arrow_metadata arrow_typeof cardinality compare_with_elements convert_to_array empty
    factorial find_in_set from_unixtime get_field map_entries map_keys map_values msgpack_to_json overlay parse_ident
    json_strip_nulls jsonb_path_exists jsonb_path_exists_opr jsonb_path_match jsonb_path_match_opr jsonb_path_query_array
    jsonb_path_query_first jsonb_path_text jsonb_pretty jsonb_set_lax
    similar_pattern similar_regex substr_index timezone to_date to_local_time to_time to_timestamp to_timestamp_micros
    to_timestamp_millis to_timestamp_nanos to_timestamp_seconds
";
const COLLECTING: &str = "make_array map named_struct struct";
const GROWING: &str = "concat_ws format lpad repeat replace rpad";
/// The functions whose time is the product of two arguments' sizes. So is that of the functions whose names begin with
/// `array_`, and of those of `is_quadratic` that are not `GROWING`.
const PAIRWISE: &str = "arrays_zip cosine_distance flatten inner_product levenshtein map_extract string_to_array";
const FIRST_MATCH: &str = "first_match regex_operator regex_test regexp_like substring_by_pattern";
const ALL_MATCHES: &str = "regexp_count regexp_instr regexp_replace regexp_split_to_array regexp_substr";

/// How the time of an operation depends on its arguments.
#[derive(Clone, Copy, PartialEq)]
enum Cost {
    Linear,
    /// Linear, but it copies any number of arguments at once.
    Collecting,
    /// Linear in the size of the result, which may be far larger than the arguments.
    Growing,
    /// The product of two arguments' sizes.
    Pairwise,
    /// The size of the string times that of the compiled pattern, which is the second argument.
    FirstMatch,
    /// As `FirstMatch`, for each position in the string.
    AllMatches,
}

/// Returns how the time of an operation depends on its arguments; None for one that is not listed here.
fn cost_of(expr: &logical::Expr) -> Option<Cost> {
    use {Operator as O, logical::Expr as E};
    match expr {
        E::ScalarFunction(call) if call.func.name().starts_with("array_") => Some(Cost::Pairwise),
        E::ScalarFunction(call) => [
            (LINEAR, Cost::Linear),
            (COLLECTING, Cost::Collecting),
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

/// Whether a standalone expression may have this operation, even if a light plan may not. `is_lazy`: its operands are
/// computed within the kernel, so that the limit on work sees only those that are columns or literals.
pub(super) fn is_allowed_outside_query(expr: &logical::Expr, is_lazy: bool) -> bool {
    let has_plain_operands = || {
        let is_computed = |part: &logical::Expr| {
            !std::ptr::eq(part, expr) && !matches!(part, logical::Expr::Column(_) | logical::Expr::Literal(..))
        };
        expr.exists(&mut |part| Ok(is_computed(part))).is_ok_and(|found| !found)
    };
    match cost_of(expr) {
        Some(Cost::Linear | Cost::Collecting) => true,
        Some(Cost::Pairwise) => !is_lazy || has_plain_operands(),
        Some(Cost::Growing | Cost::FirstMatch | Cost::AllMatches) => !is_lazy,
        None => false,
    }
}

/// Lowers the only item of a select list. The columns of the FROM clause stand for the inputs. Also returns an
/// estimate of the expression's memory.
///
/// Errors: `Unsupported`; `WrongType` for a literal that is not a value of the type that it needs.
pub fn lower_expression(plan: &LogicalPlan, parameters: &Parameters) -> Result<(Expr, usize)> {
    let not_scalar =
        || unsupported("it has an aggregate, window or set-returning function, or one of the server's state");
    let LogicalPlan::Projection(projection) = plan else { return Err(not_scalar()) };
    let ([item], LogicalPlan::SubqueryAlias(input)) = (&projection.expr[..], &*projection.input) else {
        return Err(not_scalar());
    };
    let mut fields = input.schema.fields().iter().chain(plan.schema().fields());
    let computes_all_column_types = fields.any(|field| !kernel::is_representable_as_value(field.data_type()));
    let mut lowering = Lowering { is_standalone: true, computes_all_column_types, ..Lowering::new(parameters) };
    let scope = lowering.new_scope(&input.schema);
    // Planning has no limit on work, so it computes only what is linear.
    let is_linear = |part: &logical::Expr| matches!(cost_of(part), None | Some(Cost::Linear | Cost::Collecting));
    let folded = kernel::fold_constants_where(item, &is_linear)?;
    let mut expr = lowering.lower_subexpression(&folded, &scope)?;
    lowering.charge(expr.size_bytes())?;
    check_literals(&expr)?;
    // As in WHERE, `10 / m > 5 AND m <> 0` does not divide by zero.
    if let Expr::And(conditions) = &mut expr {
        conditions.sort_by_key(Expr::may_fail);
    }
    let bytes = expr.size_bytes() + lowering.pattern_bytes;
    Ok((expr, bytes))
}

/// Reports a literal that cannot be converted, as in `n > 'a'`, now rather than for each row.
fn check_literals(expr: &Expr) -> Result<()> {
    if matches!(expr, Expr::Call(_, arguments) if arguments.is_empty())
        && let Err(Abort::Evaluation(error)) =
            with_work_limit(|| with_folding_budget(|| expr.evaluate(&[], &Budget::default())))
        && error.code == Code::WrongType
    {
        return Err(*error);
    }
    expr.operands().into_iter().try_for_each(check_literals)
}

/// Evaluates a standalone expression for one row, with the limits on its work and on the size of its values.
pub fn with_row_limits<T>(evaluate: impl FnOnce() -> T) -> T {
    with_work_limit(|| with_row_budget(evaluate))
}

fn with_work_limit<T>(evaluate: impl FnOnce() -> T) -> T {
    WORK_LEFT.set(WORK_MAX);
    with_step_limit(PATTERN_STEPS_MAX, evaluate)
}

/// A kernel that refuses arguments which would take too long, or too much memory.
struct LimitedKernel {
    kernel: Arc<dyn Kernel>,
    /// The size of each literal argument, in bytes.
    literals: Vec<usize>,
    /// The number of states of its regular expressions; 0 if it has none.
    states: usize,
    finds_all_matches: bool,
    is_pairwise: bool,
}

impl Lowering<'_> {
    /// Adds the limits to the kernel of this expression, if it needs them, and compiles its regular expressions.
    ///
    /// Errors: `Unsupported` for a regular expression that is not a literal or is too large; `InvalidStatement` for an
    /// invalid one.
    pub(super) fn with_limits(&mut self, mut kernel: Arc<dyn Kernel>, body: &logical::Expr) -> Result<Arc<dyn Kernel>> {
        let (mut literals, mut costly) = (Vec::new(), Vec::new());
        checked(body.apply(&mut |part| {
            match (part, cost_of(part)) {
                (logical::Expr::Literal(value, _), _) => literals.push(size_of_scalar(value)?.total()),
                (_, None | Some(Cost::Linear | Cost::Growing)) => {}
                (_, Some(cost)) => costly.push((part, cost)),
            }
            Ok(TreeNodeRecursion::Continue)
        }))?;
        if costly.is_empty() {
            return Ok(kernel);
        }
        let mut states = 0;
        for (part, _) in costly.iter().filter(|(_, cost)| matches!(cost, Cost::FirstMatch | Cost::AllMatches)) {
            let Some(search) = Search::of(part)? else { continue };
            let size = search.size()?;
            self.pattern_bytes += size.bytes;
            if self.pattern_bytes > PATTERN_BYTES_MAX {
                return Err(unsupported("its regular expressions are too large"));
            }
            states += size.states;
            kernel = search.kernel_with_compiled_pattern(kernel, body)?;
        }
        let finds_all_matches = costly.iter().any(|(_, cost)| *cost == Cost::AllMatches);
        let is_pairwise = costly.iter().any(|(_, cost)| *cost != Cost::Collecting);
        Ok(Arc::new(LimitedKernel { kernel, literals, states, finds_all_matches, is_pairwise }))
    }
}

impl Kernel for LimitedKernel {
    fn call(&self, arguments: &[&Value]) -> Result<Value> {
        let sizes = arguments.iter().map(|value| light::value::heap_bytes(value)).chain(self.literals.iter().copied());
        let (total, longest) = sizes.fold((0, 0), |(total, longest), size| (total + size, size.max(longest)));
        let searches = if self.finds_all_matches { longest } else { 1 };
        let matching = self.states.saturating_mul(longest).saturating_mul(searches);
        let comparing = if self.is_pairwise { longest.saturating_mul(total - longest) } else { 0 };
        let Some(left) = WORK_LEFT.get().checked_sub(matching.max(comparing)) else {
            return Err(work_limit_error());
        };
        WORK_LEFT.set(left);
        checked(check_allocation(total))?;
        self.kernel.call(arguments)
    }
}
