//! Evaluates typed trees over the variables, which it does not copy.
//!
//! The evaluator is a plain function, but the call of a user's function may wait. So the evaluation stops at such a
//! call, and begins again once its result is known. Each pass takes the same branches, because the settings and the
//! variables stay the same, and the results of all earlier calls are kept.

use super::Interpreter;
use crate::body::datum::{Datum, Scalar};
use crate::expand::variables::Input;
use crate::routine::operands::{as_scalar, input_value, stored_type};
use crate::routine::typed_tree::{Generator, TypedTree};
use model::{Code, Error, Result, Value, sqlstate};
use postgres::values::Style;
use scalar::evaluate::{Host, Inputs};
use scalar::{Expr, Operation};
use std::borrow::Cow;
use std::cell::Cell;

/// The parameters of a tree.
#[derive(Clone, Copy)]
pub(super) struct Parameters<'a> {
    pub inputs: &'a [Input],
    /// An input that replaces the one at this position: see `appends`.
    pub replaced: Option<(usize, &'a Input)>,
}

impl<'a> Parameters<'a> {
    pub fn new(inputs: &'a [Input]) -> Self {
        Self { inputs, replaced: None }
    }

    #[inline]
    pub fn get(&self, position: usize) -> Option<&'a Input> {
        match self.replaced {
            Some((at, input)) if at == position => Some(input),
            _ => self.inputs.get(position),
        }
    }
}

/// The address of a node.
type NodeId = usize;

/// A call whose result an evaluation needs.
struct PendingCall {
    node: NodeId,
    operation: Operation,
    arguments: Vec<Scalar>,
}

/// One pass over a tree.
struct Pass<'a> {
    parameters: Parameters<'a>,
    variables: &'a [Datum],
    style: &'a Style,
    results: &'a [(NodeId, Value)],
    pending: &'a Cell<Option<PendingCall>>,
    /// The lengths of the operands so far.
    work: Cell<usize>,
}

fn id_of(node: &Expr) -> NodeId {
    std::ptr::from_ref(node).addr()
}

fn malformed_tree() -> Error {
    Error::internal("the tree of an expression does not fit its body")
}

impl Host for Pass<'_> {
    fn parameter(&self, position: usize) -> Result<Cow<'_, Value>> {
        let Some(input) = self.parameters.get(position) else { return Err(malformed_tree()) };
        // Counters and sums are the most common operands, and need no conversion.
        if let Input::Variable(variable) = input
            && let Some(Datum::Scalar(Scalar { value: number @ Value::Integer(_), .. })) = self.variables.get(*variable)
        {
            return Ok(Cow::Borrowed(number));
        }
        let value = input_value(input, self.variables, self.style)?;
        match &*value {
            Value::Text(text) => self.work.update(|work| work + text.len()),
            Value::Bytes(bytes) => self.work.update(|work| work + bytes.len()),
            Value::Array(items) => self.work.update(|work| work + size_of_val(&items[..])),
            _ => {}
        }
        Ok(value)
    }

    fn call<'a>(&'a self, node: &'a Expr, inputs: &Inputs<'a>) -> Result<Value> {
        if let Some((_, result)) = self.results.iter().find(|(known, _)| *known == id_of(node)) {
            return Ok(result.clone());
        }
        let mut arguments = Vec::with_capacity(node.operands.len());
        for operand in &node.operands {
            let ty = stored_type(&operand.ty).ok_or_else(malformed_tree)?;
            arguments.push(as_scalar(inputs.evaluate(operand)?.into_owned(), ty)?);
        }
        self.pending.set(Some(PendingCall { node: id_of(node), operation: node.operation.clone(), arguments }));
        // The error only ends the pass.
        Err(Error::new(Code::Internal, String::new()))
    }
}

/// The end of an evaluation, other than by an error that is final.
pub(super) enum Evaluated {
    Value(Scalar),
    /// A function has rejected its arguments, and no call has been made. Programs and queries accept some arguments
    /// that PostgreSQL does not, such as an array as the key of a JSON object, so they get the last word.
    Rejected(Error),
}

fn rejection(error: Error) -> Result<Evaluated> {
    use sqlstate::{DATETIME_FIELD_OVERFLOW, DIVISION_BY_ZERO, NUMERIC_VALUE_OUT_OF_RANGE};
    match error.sqlstate() {
        NUMERIC_VALUE_OUT_OF_RANGE | DATETIME_FIELD_OVERFLOW | DIVISION_BY_ZERO => Err(error),
        // The classes of invalid data, missing features and wrong types.
        state if ["22", "0A", "42"].iter().any(|class| state.starts_with(class)) => Ok(Evaluated::Rejected(error)),
        _ => Err(error),
    }
}

impl Interpreter<'_> {
    /// Runs one pass. If it stops at a call, it fails and leaves that in `pending`.
    #[inline(always)]
    fn pass(
        &self,
        tree: &TypedTree,
        parameters: Parameters<'_>,
        results: &[(NodeId, Value)],
        style: &Style,
        pending: &mut Option<PendingCall>,
    ) -> Result<Value> {
        let (pending, work) = (Cell::from_mut(pending), Cell::new(tree.work));
        let pass = Pass { parameters, variables: &self.variables, style, results, pending, work };
        let value = match Inputs::of_host(&pass, style).evaluate(&tree.expr) {
            Ok(Cow::Owned(value)) => Ok(value),
            other => other.map(Cow::into_owned),
        };
        self.cache.progress.add_work(pass.work.get());
        value
    }

    /// Evaluates a tree that has no calls, with the cached settings. Returns None in place of `Evaluated::Rejected`.
    #[inline(always)]
    pub(super) fn plain_tree_value(&self, tree: &TypedTree, parameters: Parameters<'_>) -> Result<Option<Scalar>> {
        match self.pass(tree, parameters, &[], &self.cache.style, &mut None) {
            Ok(value @ (Value::Integer(_) | Value::Boolean(_))) => Ok(Some(Scalar { value, ty: tree.ty })),
            Ok(value) => as_scalar(value, tree.ty).map(Some),
            Err(error) => rejection(error).map(|_| None),
        }
    }

    /// Evaluates a tree whose privileges have been checked.
    pub(super) async fn tree_value(
        &self,
        tree: &TypedTree,
        parameters: Parameters<'_>,
        style: Style,
    ) -> Result<Evaluated> {
        let mut results = Vec::new();
        loop {
            let mut pending = None;
            let outcome = self.pass(tree, parameters, &results, &style, &mut pending);
            let Some(PendingCall { node, operation, arguments }) = pending else {
                return match outcome {
                    Ok(value) => as_scalar(value, tree.ty).map(Evaluated::Value),
                    Err(error) if results.is_empty() => rejection(error),
                    Err(error) => Err(error),
                };
            };
            let result = match operation {
                Operation::Routine(number) => {
                    self.call_routine(tree.routines.get(number).ok_or_else(malformed_tree)?, arguments).await?
                }
                Operation::Call(entry) => {
                    let generator = Generator::named(&entry.signature.name).ok_or_else(malformed_tree)?;
                    generator.generate(&|| self.scope.cluster().random())?
                }
                _ => return Err(malformed_tree()),
            };
            if node == id_of(&tree.expr) {
                return as_scalar(result, tree.ty).map(Evaluated::Value);
            }
            results.push((node, result));
        }
    }
}
