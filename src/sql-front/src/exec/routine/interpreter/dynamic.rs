//! Runs EXECUTE.
//!
//! A single query or change of rows that has arguments is bound like a statement of a body. Its arguments then keep
//! their types, and may be records. Transition tables and SESSION_USER are bound in the same way. Any other text goes
//! to the executor.

use super::memory::{check_value_size, datum_bytes};
use super::record_types::Described;
use super::{Interpreter, set_implicit_variables};
use crate::body::datum::{Datum, Scalar, plain_type};
use crate::body::{Action, Body, Expression, Source, Step, VariableType};
use crate::exec::RowConsumer;
use crate::expand::variables::{Environment, Expected};
use crate::parse::body::parse_dynamic;
use crate::routine::compiled::bind_statement;
use crate::routine::formula::Inputs;
use crate::routine::values::{narrowed, output_text};
use crate::statement::Statement;
use model::{Code, Error, Result, Value, sqlstate};
use sql_cluster::result::StatementResult;
use sql_syntax::fold_case;
use sqlparser::ast::Expr;

fn type_of(argument: &Datum) -> VariableType {
    argument.as_scalar().map_or(VariableType::Record, |scalar| VariableType::Scalar(plain_type(scalar.ty)))
}

impl Interpreter<'_> {
    pub(super) async fn execute_command(
        &self,
        command: &Expression,
        using: &[Expression],
        is_for_record: bool,
    ) -> Result<(StatementResult, Described)> {
        let command = self.scalar(command).await?;
        let text = output_text(&command, &self.style())?.ok_or_else(|| {
            Error::precise(Code::Procedure, sqlstate::NULL_VALUE_NOT_ALLOWED, "the text of EXECUTE is NULL")
        })?;
        let (mut arguments, mut types, mut bytes) = (Vec::with_capacity(using.len()), Vec::new(), 0);
        for argument in using {
            if let Some(variable) = self.catalog_variable(argument) {
                arguments.push(self.variables[variable].clone());
                types.push(self.compiled.body.variables[variable].ty.clone());
                continue;
            }
            let argument = match self.evaluate(argument, Expected::Any).await? {
                Datum::Scalar(scalar) if !self.has_exact_numbers() => Datum::Scalar(narrowed(scalar)?),
                other => other,
            };
            bytes += datum_bytes(&argument);
            check_value_size(bytes)?;
            types.push(type_of(&argument));
            arguments.push(argument);
        }
        let execution = self.execution();
        let needs_binding =
            !arguments.is_empty() || self.has_transition_tables() || execution.names_other_session_user(&text);
        let parse = || parse_dynamic(&text, types, &*execution.cluster.schema());
        let Some(body) = needs_binding.then(parse).flatten() else {
            let mut inputs = Inputs::default();
            arguments.into_iter().try_for_each(|argument| self.scalar_of(argument).map(|it| _ = inputs.add(it)))?;
            let result = execution.execute_dynamic(&text, &inputs.values).await?;
            return Ok((
                result,
                if is_for_record { self.describe_text(&text, &inputs)? } else { Described::default() },
            ));
        };
        if body.may_write {
            execution.require_transaction().await?;
        }
        let (statement, inputs) = self.bind_dynamic(&body, arguments)?;
        let kept = is_for_record.then(|| inputs.clone());
        let result =
            self.execute_bound(&statement, inputs, &text, RowConsumer::ANY).await.map_err(Error::without_position)?;
        Ok((result, kept.map(|inputs| self.describe(&statement, &inputs)).transpose()?.unwrap_or_default()))
    }

    /// The variable that an expression names, if it has a type of the catalog. Its value alone would lose that type.
    fn catalog_variable(&self, expression: &Expression) -> Option<usize> {
        let (Expr::Identifier(name), body) = (&*expression.tree, &self.compiled.body) else { return None };
        body.names
            .find(expression.scope, &fold_case(name).text)
            .filter(|at| body.variables[*at].catalog_type().is_some())
    }

    fn bind_dynamic(&self, body: &Body, mut variables: Vec<Datum>) -> Result<(Statement, Inputs)> {
        let [Step { action: Action::Run { source: Source::Sql(sql), .. }, .. }] = &body.block.steps[..] else {
            return Err(Error::internal("the text of EXECUTE is not one statement"));
        };
        variables.resize(body.variables.len(), Datum::Scalar(Scalar::literal(Value::Null)));
        set_implicit_variables(body, &mut variables, &self.execution());
        let (statement, reads) = self.with_environment(|own| {
            let (schema, transition_tables) = (own.schema, own.transition_tables);
            bind_statement(sql, Environment { body, schema, variables: &variables, transition_tables })
        })?;
        Ok((statement, self.inputs(&reads.inputs, &variables)?))
    }
}
