//! Lets the light executor call DataFusion's functions and operators, on batches of one row.
//!
//! A kernel is one call, with its constant arguments. If an argument has a type that `Value` lacks, such as an interval,
//! the expression that computes it is part of the kernel too. The definition of a kernel is that expression in
//! DataFusion's protobuf format, with the types of its inputs.

use super::functions::{has_bounded_cost, is_bounded_in_query, is_quadratic, may_grow};
use super::{Lowering, Scope, checked, standalone};
use crate::plan::semantics::security_barriers::is_leakproof;
use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{DataType, Field, IntervalUnit, Schema, SchemaRef, TimeUnit};
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::execution::TaskContext;
use datafusion::logical_expr::execution_props::ExecutionProps;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{self as logical, ColumnarValue, ExprSchemable, Operator, Volatility};
use datafusion::physical_expr::{PhysicalExprRef, create_physical_expr};
use datafusion_proto::bytes::Serializeable;
use generics::Tree;
use light::Expr;
use light::expr::{Function, Kernel};
use light::planner::unsupported;
use model::{Error, Result, Value};
use serde::{Deserialize, Serialize};
use sql_functions::functions::markers::not_computable_once_error as unsupported_call;
use sql_functions::functions::values::{scalar_of, value_of};
use sql_functions::limits::value_size::{size_of_scalar, with_folding_budget};
use sql_functions::types::{UTC, stored_type_of};
use sql_syntax::server_functions::is_server_function;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum size of a constant in a plan.
const CONSTANT_BYTES_MAX: usize = 64 << 10;
/// The maximum depth of a kernel's expression, which DataFusion evaluates recursively on a fiber.
const DEPTH_MAX: usize = 8;
/// A longer result must be charged to the limits on the sizes of values.
const SHORT_TEXT_BYTES_MAX: usize = 1_024;

#[derive(Serialize, Deserialize)]
struct Definition {
    /// The Arrow type and the metadata of each input.
    inputs: Vec<(String, BTreeMap<String, String>)>,
    expr: Vec<u8>,
}

struct ExprKernel {
    schema: SchemaRef,
    expr: PhysicalExprRef,
    /// The same function for a short ASCII text, for which building a batch would take most of the time.
    of_ascii: Option<fn(&str) -> String>,
}

fn ascii_function(expr: &logical::Expr) -> Option<fn(&str) -> String> {
    let logical::Expr::ScalarFunction(call) = expr else { return None };
    match (call.name(), &call.args[..]) {
        ("lower", [logical::Expr::Column(_)]) => Some(str::to_ascii_lowercase),
        ("upper", [logical::Expr::Column(_)]) => Some(str::to_ascii_uppercase),
        _ => None,
    }
}

/// Whether `Value` represents all values of a type.
pub(super) fn is_representable_as_value(ty: &DataType) -> bool {
    use DataType::*;
    match ty {
        Null | Boolean | Int16 | Int32 | Int64 | Float32 | Float64 | Decimal128(_, 0..) | Date32 => true,
        Utf8 | Utf8View | LargeUtf8 | Binary | BinaryView | Time64(TimeUnit::Microsecond) => true,
        Timestamp(TimeUnit::Microsecond, zone) => zone.as_deref().is_none_or(|zone| zone == UTC),
        _ => false,
    }
}

fn unsupported_type() -> Error {
    unsupported("it has an array or a row as a column or a result")
}

impl ExprKernel {
    fn new(expr: &logical::Expr, inputs: Vec<Field>) -> DfResult<Self> {
        let schema = DFSchema::try_from(Schema::new(inputs))?;
        let of_ascii = ascii_function(expr);
        let expr = create_physical_expr(expr, &schema, &ExecutionProps::new(), &Default::default())?;
        Ok(Self { schema: Arc::clone(schema.inner()), expr, of_ascii })
    }

    fn evaluate(&self, inputs: Vec<ScalarValue>) -> DfResult<ScalarValue> {
        let columns = inputs.iter().map(ScalarValue::to_array).collect::<DfResult<_>>()?;
        let options = RecordBatchOptions::new().with_row_count(Some(1));
        match self.expr.evaluate(&RecordBatch::try_new_with_options(Arc::clone(&self.schema), columns, &options)?)? {
            ColumnarValue::Array(array) => ScalarValue::try_from_array(&array, 0),
            ColumnarValue::Scalar(scalar) => Ok(scalar),
        }
    }
}

impl Kernel for ExprKernel {
    fn call(&self, arguments: &[&Value]) -> Result<Value> {
        if let (Some(function), [Value::Text(text)]) = (self.of_ascii, arguments)
            && text.len() <= SHORT_TEXT_BYTES_MAX
            && text.is_ascii()
        {
            return Ok(Value::Text(function(text)));
        }
        let mismatch = || Error::internal("a value of a function has another type than the plan expects");
        let inputs =
            arguments.iter().zip(self.schema.fields()).map(|(value, field)| scalar_of(value, field.data_type()));
        let inputs = inputs.collect::<Option<_>>().ok_or_else(mismatch)?;
        // Catch panics: a storage may be in the middle of a transaction, which a panic would not end properly.
        let result = model::budget::catch_panic(|| self.evaluate(inputs));
        value_of(checked(result.map_err(|_| Error::internal("the query engine panicked"))?)?).ok_or_else(mismatch)
    }
}

/// Builds a kernel from the definition that another instance has sent. Needs a deep stack.
///
/// Errors: `Argument` or `Internal` for a malformed definition.
pub fn load(definition: &[u8], functions: &TaskContext) -> Result<Arc<dyn Kernel>> {
    let Definition { inputs, expr } = wire::message::decode(definition)?;
    let field = |(at, (ty, metadata)): (usize, (String, BTreeMap<String, String>))| {
        Ok(Field::new(input_name(at), ty.parse::<DataType>()?, true).with_metadata(metadata.into_iter().collect()))
    };
    let inputs = checked(inputs.into_iter().enumerate().map(field).collect())?;
    let expr = checked(logical::Expr::from_bytes_with_ctx(&expr, functions))?;
    Ok(Arc::new(checked(ExprKernel::new(&expr, inputs))?))
}

fn input_name(position: usize) -> String {
    format!("c{position}")
}

fn has_only_literal_operands(expr: &logical::Expr) -> bool {
    use logical::Expr as E;
    let is_literal = |operand: &E| matches!(operand, E::Literal(..));
    match expr {
        E::Cast(logical::Cast { expr: operand, .. }) | E::Negative(operand) | E::Not(operand) => is_literal(operand),
        E::IsNull(operand) | E::IsNotNull(operand) => is_literal(operand),
        E::BinaryExpr(binary) => is_literal(&binary.left) && is_literal(&binary.right),
        E::ScalarFunction(call) => {
            call.func.signature().volatility == Volatility::Immutable && call.args.iter().all(is_literal)
        }
        _ => false,
    }
}

/// Replaces the parts of an expression that have only literals with their values, as DataFusion's optimizer does.
/// Functions such as `date_trunc` need a literal as their argument. A part that fails stays, and fails when it runs.
pub(super) fn fold_constants(expr: &logical::Expr) -> Result<logical::Expr> {
    fold_constants_where(expr, &|_| true)
}

/// Like `fold_constants`, for the parts that pass the test.
pub(super) fn fold_constants_where(
    expr: &logical::Expr,
    test: &dyn Fn(&logical::Expr) -> bool,
) -> Result<logical::Expr> {
    let mut fold = |part: logical::Expr| {
        if !has_only_literal_operands(&part) || !test(&part) {
            return Ok(Transformed::no(part));
        }
        let Ok(value) = ExprKernel::new(&part, Vec::new()).and_then(|kernel| kernel.evaluate(Vec::new())) else {
            return Ok(Transformed::no(part));
        };
        if size_of_scalar(&value)?.total() > CONSTANT_BYTES_MAX {
            return Err(unsupported_call("it has a large constant"));
        }
        let metadata = FieldMetadata::new_from_field(&part.to_field(&DFSchema::empty())?.1);
        Ok(Transformed::yes(logical::Expr::Literal(value, (!metadata.is_empty()).then_some(metadata))))
    };
    Ok(checked(with_folding_budget(|| expr.clone().transform_up(&mut fold)))?.data)
}

/// The inputs of a kernel that is being built.
#[derive(Default)]
struct Inputs {
    fields: Vec<Field>,
    exprs: Vec<Expr>,
}

impl Lowering<'_> {
    /// Whether a value of this type can be the result of a call, or a constant.
    fn can_compute(&self, ty: &DataType) -> bool {
        let is_interval_in_query = !self.is_standalone && *ty == DataType::Interval(IntervalUnit::MonthDayNano);
        is_representable_as_value(ty)
            || is_interval_in_query
            || self.computes_all_column_types && stored_type_of(ty).is_some()
    }

    /// Converts a DataFusion literal to a value of the light executor.
    ///
    /// Errors: `Unsupported` for a type that the light executor lacks.
    pub(super) fn lower_literal(&self, scalar: &ScalarValue) -> Result<Value> {
        value_of(scalar.clone()).filter(|_| self.can_compute(&scalar.data_type())).ok_or_else(unsupported_type)
    }

    /// Lowers an expression to a call of a kernel.
    pub(super) fn call(&mut self, expr: &logical::Expr, scope: &Scope) -> Result<Expr> {
        if !self.can_compute(&checked(expr.get_type(&*scope.schema))?) {
            return Err(unsupported_type());
        }
        let mut inputs = Inputs::default();
        let (depth, is_lazy) = (0, false);
        let body = self.kernel_body(expr.clone(), scope, &mut inputs, depth, is_lazy)?;
        let is_server_call =
            |part: &logical::Expr| matches!(part, logical::Expr::ScalarFunction(it) if is_server_function(it.name()));
        if checked(body.exists(&mut |part| Ok(is_server_call(part))))? {
            return Err(unsupported("it calls a function that waits or acts on sessions"));
        }
        // The budget is charged for the inputs and the result of a kernel, and does not see the values between its calls.
        if !self.is_standalone && checked(body.exists(&mut multiplies_grown_text))? {
            return Err(unsupported("it nests functions that lengthen a text"));
        }
        let is_volatile = body.is_volatile();
        // Allow volatile calls only in the select list: a storage may run a fragment twice, to check that its rows have
        // not changed, and must get the same rows.
        if is_volatile && !self.is_output {
            return Err(unsupported("it uses a random value outside its select list"));
        }
        let schema = checked(DFSchema::try_from(Schema::new(inputs.fields.clone())))?;
        let described = |field: &Field| (field.data_type().to_string(), field.metadata().clone().into_iter().collect());
        let definition = Definition {
            inputs: inputs.fields.iter().map(described).collect(),
            expr: checked(body.to_bytes())?.into(),
        };
        let (mut constant_bytes, mut multiplies_lengths) = (0, false);
        checked(body.exists(&mut |part| {
            match part {
                logical::Expr::Literal(value, _) => constant_bytes += size_of_scalar(value)?.total(),
                logical::Expr::ScalarFunction(call) => multiplies_lengths |= is_quadratic(call.func.name()),
                _ => {}
            }
            Ok(false)
        }))?;
        let mut function = Function {
            definition: wire::message::encode(&definition)?,
            constant_bytes,
            multiplies_lengths,
            may_fail: !is_leakproof(&body, &schema),
            is_volatile,
            kernel: Some(Arc::new(checked(ExprKernel::new(&body, inputs.fields))?)),
        };
        if self.is_standalone {
            function.kernel = function.kernel.map(|kernel| self.with_limits(kernel, &body)).transpose()?;
        }
        Ok(Expr::Call(function, inputs.exprs))
    }

    /// Replaces the operands of an expression with inputs, where their types allow it. `is_lazy`: the expression may be
    /// skipped for some rows, so that only columns may be evaluated in advance.
    fn kernel_body(
        &mut self,
        expr: logical::Expr,
        scope: &Scope,
        inputs: &mut Inputs,
        depth: usize,
        is_lazy: bool,
    ) -> Result<logical::Expr> {
        use logical::Expr as E;
        let expr = without_placeholder_functions(expr, scope)?;
        let is_lazy = is_lazy || matches!(expr, E::Case(_));
        let is_allowed = match self.is_standalone {
            true => standalone::is_allowed_outside_query(&expr, is_lazy),
            false => is_bounded_in_query(&expr),
        };
        if !is_allowed || depth >= DEPTH_MAX {
            check_bounded(&expr, depth)?;
        }
        let mut failure = None;
        let mut replace = |operand: E| -> Result<E> {
            let field = checked(operand.to_field(&*scope.schema))?.1;
            let is_column = matches!(operand, E::Column(_) | E::OuterReferenceColumn(..) | E::Placeholder(_));
            if matches!(operand, E::Literal(..)) {
                return Ok(operand);
            }
            if !is_column && (is_lazy || !is_representable_as_value(field.data_type())) {
                return self.kernel_body(operand, scope, inputs, depth + 1, is_lazy);
            }
            let name = input_name(inputs.fields.len());
            inputs.exprs.push(self.lower_subexpression(&operand, scope)?);
            inputs.fields.push(field.as_ref().clone().with_name(&name).with_nullable(true));
            Ok(E::Column(Column::new_unqualified(name)))
        };
        let body = checked(expr.map_children(&mut |operand| {
            Ok(Transformed::yes(replace(operand).map_err(|error| failure = Some(error)).unwrap_or_default()))
        }))?;
        failure.map_or(Ok(body.data), Err)
    }
}

/// Whether this is a call whose cost is quadratic in the result of a call that may lengthen a text.
fn multiplies_grown_text(expr: &logical::Expr) -> DfResult<bool> {
    let logical::Expr::ScalarFunction(call) = expr else { return Ok(false) };
    let mut grows = |part: &logical::Expr| Ok(matches!(part, logical::Expr::ScalarFunction(it) if may_grow(it.name())));
    for argument in call.args.iter().filter(|_| is_quadratic(call.name())) {
        if argument.exists(&mut grows)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Rewrites the functions that DataFusion does not evaluate, but leaves to its optimizer to turn into CASE.
fn without_placeholder_functions(expr: logical::Expr, scope: &Scope) -> Result<logical::Expr> {
    match expr {
        logical::Expr::ScalarFunction(call) if ["coalesce", "nvl", "nvl2"].contains(&call.func.name()) => {
            let context = SimplifyContext::builder().with_schema(scope.schema.clone()).build();
            Ok(match checked(call.func.simplify(call.args, &context))? {
                ExprSimplifyResult::Simplified(case) => case,
                ExprSimplifyResult::Original(args) => call.func.call(args),
            })
        }
        other => Ok(other),
    }
}

/// Checks that the tx thread may evaluate this node of an expression.
fn check_bounded(expr: &logical::Expr, depth: usize) -> Result<()> {
    use logical::Expr as E;
    let is_allowed = match expr {
        E::ScalarFunction(call) if !has_bounded_cost(call.func.name()) => {
            return Err(unsupported(format!("only DataFusion implements the function {}", call.func.name())));
        }
        E::BinaryExpr(binary) => {
            use Operator::{BitwiseAnd, BitwiseOr, BitwiseShiftLeft, BitwiseShiftRight, BitwiseXor, Modulo};
            use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
            matches!(binary.op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
                || binary.op.is_logic_operator()
                || binary.op.is_numerical_operators()
                || matches!(
                    binary.op,
                    Modulo | BitwiseAnd | BitwiseOr | BitwiseXor | BitwiseShiftLeft | BitwiseShiftRight
                )
        }
        E::ScalarFunction(_) | E::Cast(_) | E::Case(_) | E::Between(_) | E::InList(_) | E::Negative(_) => true,
        E::Not(_) | E::IsNull(_) | E::IsNotNull(_) | E::Alias(_) | E::Literal(..) => true,
        _ => false,
    };
    match is_allowed && depth < DEPTH_MAX {
        true => Ok(()),
        false => Err(unsupported("it has an expression that only DataFusion implements")),
    }
}
