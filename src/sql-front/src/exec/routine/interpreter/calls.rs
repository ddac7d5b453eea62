//! Calls users' functions from an expression, without a query: see `routine::direct_calls`.

use super::Interpreter;
use crate::body::Fragment;
use crate::body::datum::Scalar;
use crate::exec::routine::nested_statements::on_deep_stack;
use crate::routine::direct_calls::{Call, DirectCalls, Operand};
use crate::routine::formula::{Formula, Inputs, Program};
use crate::routine::unpadded;
use crate::statement::Statement;
use futures::future::BoxFuture;
use model::{Result, Value};
use sql_cluster::FunctionCaller;
use sql_syntax::call::expression_of;
use sqlparser::ast::Expr;
use zones::TimeZone;

fn only_expression(statement: &Statement) -> Option<&Expr> {
    if let Statement::Query(query) = statement { expression_of(query) } else { None }
}

impl Interpreter<'_> {
    /// Returns the calls of a formula that has no steps, if it needs no query and the caller may make them.
    pub(super) fn admitted_calls<'p>(&self, formula: &Formula, program: &'p Program) -> Option<&'p DirectCalls> {
        if self.is_basic() {
            return None;
        }
        let calls = program.calls.get_or_init(|| DirectCalls::of(formula, program, &*self.schema()).map(Box::new));
        // Only a query refuses the conversions to text that it cannot make in the session's styles.
        let has_other_styles =
            || self.schema().dialect().is_some_and(|it| it.rounds_floats || it.escapes_bytes || it.has_iso_intervals);
        let calls = calls.as_deref().filter(|calls| !(calls.has_programs() && has_other_styles()));
        calls.filter(|calls| self.execution().admit_at(calls.definitions_version, &calls.needs))
    }

    /// Makes the calls, and returns the value of their expression.
    pub(super) fn make_calls<'s>(
        &'s self,
        calls: &'s DirectCalls,
        mut inputs: Inputs,
        zone: TimeZone,
    ) -> BoxFuture<'s, Result<Scalar>> {
        Box::pin(async move {
            for call in &calls.calls {
                let result = self.make_call(call, &inputs, zone).await?;
                inputs.values.push(unpadded(result, call.result_type()));
                inputs.types.push(call.result_type());
            }
            self.operand(&calls.value, &inputs, zone).await
        })
    }

    async fn make_call(&self, call: &Call, inputs: &Inputs, zone: TimeZone) -> Result<Value> {
        if let Some(guard) = &call.guard
            && self.operand(guard, inputs, zone).await?.value != Value::Boolean(true)
        {
            return Ok(Value::Null);
        }
        let mut arguments = Vec::with_capacity(call.arguments.len());
        for argument in &call.arguments {
            arguments.push(self.operand(argument, inputs, zone).await?.value);
        }
        let execution = self.execution();
        let mut rows =
            on_deep_stack(execution.call_by_name(&call.callee.function, arguments, &call.callee.columns)).await?;
        Ok(rows.pop().and_then(|mut row| row.pop()).unwrap_or(Value::Text(String::new())))
    }

    async fn operand(&self, operand: &Operand, inputs: &Inputs, zone: TimeZone) -> Result<Scalar> {
        match operand {
            Operand::Input(at) => Ok(Scalar::new(inputs.values[*at].clone(), inputs.types[*at])),
            Operand::Computed(formula) => self.compute(formula, inputs, zone).await,
        }
    }

    /// Runs `PERFORM f(x)`. Returns false, without running it, for a statement that needs a query.
    pub(super) async fn perform_directly(&self, sql: &Fragment<Statement>) -> Result<bool> {
        if only_expression(&sql.tree).is_none() {
            return Ok(false);
        }
        let (bound, inputs, zone) = self.bind_statement(sql)?;
        let formula = bound.performed.get_or_init(|| only_expression(&bound.tree).cloned().map(Formula::new));
        let Some(formula) = formula else { return Ok(false) };
        let program = self.program(formula, &inputs, zone);
        let Some(calls) = self.admitted_calls(formula, &program) else { return Ok(false) };
        self.make_calls(calls, inputs, zone).await.map(|_| true)
    }
}
