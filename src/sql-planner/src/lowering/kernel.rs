//! Lets the light executor call the bodies of entries. A kernel is one call with its constant operands.
//!
//! Its other operands are the parameters of its tree. If it reads the current time, that follows them.

use super::costs::{self, Cost};
use super::{Lowered, Lowering};
use crate::forms::{self, mismatch};
use crate::kernels::{definition, read_definition};
use datafusion::arrow::datatypes::Field;
use datafusion::config::ConfigOptions;
use datafusion::functions::{math, string};
use datafusion::logical_expr::ScalarFunctionArgs;
use light::Expr as LightExpr;
use light::expr::{Function, Kernel};
use light::planner::unsupported;
use model::value::parse_uuid;
use model::{Error, Result, Value};
use postgres::values::Style;
use scalar::evaluate::{Host, Inputs};
use scalar::table::Volatility;
use scalar::{Base, Expr, Operation, Type};
use sql_functions::errors::from_datafusion_error;
use sql_syntax::parameter::ParameterType;
use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

/// Begins the definition of a kernel. No MessagePack begins so, and an instance without these kernels refuses it.
const TAG: u8 = 0xc1;

/// The executor has UUIDs as text.
fn to_tree_value(value: Value, ty: &Type) -> Result<Value> {
    match (value, ty) {
        (Value::Text(text), Type::Base(Base::UUID, _)) => parse_uuid(&text).map(Value::Uuid),
        (Value::Array(items), Type::Array(element)) => {
            items.into_iter().map(|item| to_tree_value(item, element)).collect::<Result<_>>().map(Value::Array)
        }
        (Value::Array(items), Type::Record(fields)) => {
            let values = items.into_iter().zip(&**fields).map(|(item, field)| to_tree_value(item, &field.ty));
            values.collect::<Result<_>>().map(Value::Array)
        }
        (other, _) => Ok(other),
    }
}

fn has_uuid(ty: &Type) -> bool {
    match ty {
        Type::Array(element) => has_uuid(element),
        Type::Record(fields) => fields.iter().any(|field| has_uuid(&field.ty)),
        _ => ty.base() == Base::UUID,
    }
}

/// Errors: `Unsupported` for a value that the executor cannot compare or send.
pub(super) fn to_light_value(value: Value, ty: &Type) -> Result<Value> {
    let item = |item: Value| match item {
        Value::Array(_) => Err(unsupported("it has an array of several dimensions, or a row that is nested")),
        Value::Uuid(_) => Ok(Value::Text(item.to_string())),
        other => Ok(other),
    };
    match value {
        Value::Text(_) if ty.base() == Base::NUMERIC => Err(unsupported("it has a NUMERIC that no decimal holds")),
        Value::Array(items) => items.into_iter().map(item).collect::<Result<_>>().map(Value::Array),
        other => item(other),
    }
}

/// A call that needs the time without getting it fails, and DataFusion then runs the statement.
fn reads_time(node: &Expr) -> bool {
    let Operation::Call(entry) = node.operation else { return false };
    let has_only_constants = node.operands.iter().all(|operand| operand.as_constant().is_some());
    entry.volatility == Volatility::Stable && (has_only_constants || entry.signature.name == "age")
}

struct TreeKernel {
    tree: Expr,
    /// Of the tree's parameters.
    types: Vec<Type>,
    style: Style,
}

impl TreeKernel {
    fn new(tree: Expr, style: Style) -> Self {
        let parameters = tree.nodes().filter(|node| matches!(node.operation, Operation::Parameter(_)));
        Self { types: parameters.map(|node| node.ty.clone()).collect(), tree, style }
    }
}

struct Arguments<'a> {
    values: &'a [&'a Value],
    types: &'a [Type],
}

impl Host for Arguments<'_> {
    fn parameter(&self, position: usize) -> Result<Cow<'_, Value>> {
        let (value, ty) = self.values.get(position).zip(self.types.get(position)).ok_or_else(mismatch)?;
        if has_uuid(ty) { to_tree_value(Value::clone(value), ty).map(Cow::Owned) } else { Ok(Cow::Borrowed(value)) }
    }

    fn call<'a>(&'a self, node: &'a Expr, _: &Inputs<'a>) -> Result<Value> {
        if !costs::is_random(node) {
            return Err(Error::internal("a kernel calls a function without a body"));
        }
        random_value(&node.ty)
    }
}

/// Takes a number or a UUID from the same generators as DataFusion.
fn random_value(ty: &Type) -> Result<Value> {
    static OPTIONS: LazyLock<Arc<ConfigOptions>> = LazyLock::new(Arc::default);
    let function = if ty.base() == Base::UUID { string::uuid() } else { math::random() };
    let generate = || {
        let return_field = Arc::new(Field::new("", function.return_type(&[])?, false));
        let (args, arg_fields, config_options) = (Vec::new(), Vec::new(), OPTIONS.clone());
        let call = ScalarFunctionArgs { args, arg_fields, number_rows: 1, return_field, config_options };
        function.invoke_with_args(call)?.into_array(1)
    };
    forms::read(&generate().map_err(from_datafusion_error)?, ty)?.pop().ok_or_else(mismatch)
}

impl Kernel for TreeKernel {
    fn call(&self, arguments: &[&Value]) -> Result<Value> {
        let now_us =
            if let Some(Value::TimestampTz(now)) = arguments.get(self.types.len()) { Some(*now) } else { None };
        let (host, style) = (Arguments { values: arguments, types: &self.types }, Style { now_us, ..self.style });
        // A storage may be in the middle of a transaction, which a panic would not end properly.
        let result =
            model::budget::catch_panic(|| Inputs::of_host(&host, &style).evaluate(&self.tree).map(Cow::into_owned));
        to_light_value(result.map_err(|_| Error::internal("a function panicked"))??, &self.tree.ty)
    }
}

/// Builds a kernel from another instance's definition; None if that is of another kind. Needs a deep stack.
///
/// Errors: `Argument`; `Unsupported` for a call that this build lacks, or does not make on the tx thread.
pub fn load(definition: &[u8]) -> Option<Result<Arc<dyn Kernel>>> {
    let kernel = read_definition(definition.strip_prefix(&[TAG])?).and_then(|(tree, style)| {
        costs::of(&tree)?;
        Ok(Arc::new(TreeKernel::new(tree, style)) as _)
    });
    Some(kernel)
}

impl Lowering<'_> {
    /// `build` gets a node for each operand, and must use each once and in this order.
    pub(super) fn kernel(
        &mut self,
        operands: impl IntoIterator<Item = Lowered>,
        build: impl FnOnce(Vec<Expr>) -> Result<Expr>,
    ) -> Result<Lowered> {
        let (mut inputs, mut constant_bytes) = (Vec::new(), 0);
        let leaf = |Lowered { expr, ty, .. }| match expr {
            LightExpr::Constant(value) => {
                constant_bytes += light::value::heap_bytes(&value);
                Ok(Expr::constant(to_tree_value(value, &ty)?, ty))
            }
            other => {
                inputs.push(other);
                Ok(Expr::new(Operation::Parameter(inputs.len() - 1), [], ty))
            }
        };
        let tree = build(operands.into_iter().map(leaf).collect::<Result<_>>()?)?;
        if inputs.is_empty()
            && tree.volatility() < Volatility::Volatile
            && let Ok(value) = Inputs::new(&[], &[], self.style).evaluate(&tree)
        {
            return Lowered::constant(value.into_owned(), tree.ty.clone());
        }
        let multiplies_lengths = costs::of(&tree)? == Cost::Quadratic;
        if tree.nodes().any(reads_time) {
            inputs.push(LightExpr::Slot(self.time_slot(ParameterType::StatementTime)?));
        }
        let (ty, is_volatile) = (tree.ty.clone(), tree.nodes().any(costs::is_random));
        let function = Function {
            definition: [vec![TAG], definition(&tree, self.style)].concat(),
            constant_bytes,
            multiplies_lengths,
            may_fail: costs::may_fail(&tree),
            is_volatile,
            kernel: Some(Arc::new(TreeKernel::new(tree, *self.style))),
        };
        Ok(Lowered::new(LightExpr::Call(function, inputs), ty))
    }
}
