//! Runs blocks and lists of steps.

use super::{Flow, Interpreter};
use crate::body::datum::{Datum, Scalar};
use crate::body::{Action, Block, Expression, Jump, Place, Step, Target};
use crate::exec::routine::scope::TransactionEnd;
use crate::expand::variables::Expected;
use crate::routine::compiled::StoredType;
use crate::routine::typed_tree::FUNCTION_WORK;
use futures::future::BoxFuture;
use model::{Code, Error, Result, Value, sqlstate};

impl Interpreter<'_> {
    pub(super) async fn block(&mut self, block: &Block) -> Result<Flow> {
        self.initialize(block).await?;
        let flow = match &block.handlers {
            None => self.steps(&block.steps).await?,
            Some(handlers) => Box::pin(self.guarded_steps(&block.steps, handlers)).await?,
        };
        Ok(if flow == Flow::Jump(Jump::Exit(block.label)) { Flow::Next } else { flow })
    }

    /// Gives the variables of a block their initial values.
    pub(super) async fn initialize(&mut self, block: &Block) -> Result<()> {
        let compiled = self.compiled;
        for &variable in &block.variables {
            let target = Target::whole(variable);
            self.store(variable, compiled.types[variable].null())?;
            match (&compiled.body.variables[variable].initial, &compiled.types[variable]) {
                (Some(initial), _) => {
                    // The first token is a generated SELECT.
                    let line = initial.tokens.get(1).map_or(1, |token| token.span.start.line);
                    self.frame.place = Place { line, ..Place::START };
                    self.assign_value_of(&target, initial).await?;
                }
                // A domain may refuse NULL.
                (None, StoredType::Scalar(declared)) if declared.domain.is_some() => {
                    self.assign(&target, Datum::Scalar(Scalar::literal(Value::Null)))?;
                }
                (None, _) => {}
            }
        }
        Ok(())
    }

    /// Runs steps until one transfers control.
    pub(super) async fn steps(&mut self, mut steps: &[Step]) -> Result<Flow> {
        // The steps that follow each IF whose branch is running.
        let mut after_branches = Vec::new();
        loop {
            let Some((step, rest)) = steps.split_first().or_else(|| <[Step]>::split_first(after_branches.pop()?))
            else {
                return Ok(Flow::Next);
            };
            (self.frame.place, steps) = (step.place, rest);
            if let Action::If { branches, otherwise } = &step.action
                && let Some(chosen) = self.cached_choice(branches, otherwise.as_deref())?
            {
                if !chosen.is_empty() {
                    after_branches.extend(Some(rest).filter(|rest| !rest.is_empty()));
                    steps = chosen;
                }
                continue;
            }
            let flow = match self.cached_step(&step.action)? {
                Some(flow) => flow,
                None => self.general_step(&step.action).await?,
            };
            if flow != Flow::Next {
                return Ok(flow);
            }
        }
    }

    /// The parser limits the depth of this recursion.
    fn general_step<'s>(&'s mut self, action: &'s Action) -> BoxFuture<'s, Result<Flow>> {
        self.cache.progress.add_work(FUNCTION_WORK);
        Box::pin(self.step(action))
    }

    /// The futures of the larger steps are boxed, because this one is allocated for each step.
    async fn step(&mut self, action: &Action) -> Result<Flow> {
        match action {
            Action::Run { source, destination } => Box::pin(self.run_statement(source, destination)).await?,
            Action::Assign { to, subscripts, value } => match &subscripts[..] {
                [] => self.assign_value_of(to, value).await?,
                _ if self.is_jsonb(to) => Box::pin(self.assign_json_part(to, subscripts, value)).await?,
                [index] => self.assign_element(to, index, value).await?,
                _ => return Err(model::array::multidimensional_array_error()),
            },
            Action::If { branches, otherwise } => {
                let chosen = self.choose(branches, otherwise.as_deref()).await?;
                return self.steps(chosen).await;
            }
            Action::Block(block) => return self.block(block).await,
            Action::Loop(looped) => return Box::pin(self.run_loop(looped)).await,
            Action::Jump { jump, condition } => {
                let is_taken = match condition {
                    Some(condition) => self.condition(condition).await?,
                    None => true,
                };
                return Ok(if is_taken { Flow::Jump(*jump) } else { Flow::Next });
            }
            Action::Return(value) => {
                if let Some(value) = value {
                    self.returned = Some(self.evaluate(value, self.expected_result()).await?);
                }
                return Ok(Flow::Return);
            }
            Action::ReturnNext(Some(value)) => {
                self.check_is_assigned(value)?;
                let row = self.evaluate(value, self.expected_result()).await?;
                self.add_returned(row)?;
            }
            Action::ReturnNext(None) => self.add_outputs()?,
            Action::Raise(raise) => self.raise(raise).await?,
            Action::RaiseAgain => return self.raise_again(),
            Action::Assert { condition, message } => self.assert(condition, message.as_ref()).await?,
            Action::Diagnostics(items) => self.get_diagnostics(items)?,
            Action::Open(open) => Box::pin(self.open(open)).await.map(drop)?,
            Action::Fetch { cursor, direction, count, targets } => {
                self.fetch(*cursor, *direction, count.as_ref(), targets).await?;
            }
            Action::Close(cursor) => self.close(*cursor)?,
            Action::Commit => Box::pin(self.end_transaction(TransactionEnd::Commit)).await?,
            Action::Rollback => Box::pin(self.end_transaction(TransactionEnd::Rollback)).await?,
        }
        Ok(Flow::Next)
    }

    async fn choose<'s>(
        &self,
        branches: &'s [(Expression, Vec<Step>)],
        otherwise: Option<&'s [Step]>,
    ) -> Result<&'s [Step]> {
        for (condition, steps) in branches {
            if self.condition(condition).await? {
                return Ok(steps.as_slice());
            }
        }
        otherwise.ok_or_else(|| {
            Error::precise(Code::Procedure, sqlstate::CASE_NOT_FOUND, "case not found")
                .with_hint("add ELSE to the CASE")
        })
    }

    async fn assign_value_of(&mut self, target: &Target, value: &Expression) -> Result<()> {
        let expected = if self.is_whole_record(target) { Expected::Record } else { Expected::Any };
        if expected == Expected::Any && self.may_append(target) && Box::pin(self.try_append(target, value)).await? {
            return Ok(());
        }
        let value = self.evaluate(value, expected).await?;
        self.assign(target, value)
    }

    async fn end_transaction(&mut self, end: TransactionEnd) -> Result<()> {
        self.execution().end_transaction(end).await?;
        self.close_cursors_from(0);
        self.now_us = self.schema().now_us();
        Ok(())
    }
}
