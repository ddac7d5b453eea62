//! Raises and handles errors, sends notices, and answers GET DIAGNOSTICS.

use super::memory::check_value_size;
use super::{Flow, Interpreter};
use crate::body::datum::{Datum, Scalar};
use crate::body::raise::{Raise, raised_message};
use crate::body::{Diagnostic, Expression, Handlers, Place, Step, Target};
use crate::exec::routine::call_stack::CallFrame;
use crate::exec::routine::scope::is_catchable;
use crate::routine::values::output_text;
use light::value::heap_bytes;
use model::{Code, ColumnType, Error, ErrorDetails, Result, Value, sqlstate};
use postgres::local_time::convert_for_assignment;
use postgres::wording::in_postgres_wording;

/// The text of a NULL argument of RAISE.
const NULL_TEXT: &str = "<NULL>";

/// An error whose handler is running.
pub(super) struct HandledError {
    error: Error,
    /// The step that has failed.
    place: Place,
}

pub(super) fn has_context(error: &Error) -> bool {
    error.details.as_ref().is_some_and(|details| details.context.is_some())
}

/// Adds lines to an error's context, which has those of the calls that it has ended.
fn context_with(error: &Error, outer: String) -> String {
    match error.details.as_ref().and_then(|details| details.context.as_ref()) {
        Some(inner) => format!("{inner}\n{outer}"),
        None => outer,
    }
}

impl Interpreter<'_> {
    /// Runs the steps of a block in a subtransaction. After an error, undoes them and runs its handler.
    pub(super) async fn guarded_steps(&mut self, steps: &[Step], handlers: &Handlers) -> Result<Flow> {
        let subtransaction = self.execution().begin_subtransaction().await?;
        let (changed, first_cursor) = (self.changed, self.cursors.next_id);
        let error = match self.steps(steps).await {
            Ok(flow) => {
                self.execution().commit_subtransaction(subtransaction).await?;
                return Ok(flow);
            }
            Err(error) => error,
        };
        let mut branches = handlers.branches.iter();
        let handler = branches.find(|(conditions, _)| conditions.iter().any(|it| it.matches(error.sqlstate())));
        // Without a handler, the steps are undone together with an enclosing block, or with the whole call.
        let Some((_, handler)) = handler.filter(|_| is_catchable(&error)) else { return Err(error) };
        self.execution().roll_back_subtransaction(subtransaction).await?;
        self.changed = changed;
        self.close_cursors_from(first_cursor);
        self.store(handlers.sqlstate, Datum::Scalar(Scalar::text(error.sqlstate())))?;
        self.store(handlers.sqlstate + 1, Datum::Scalar(Scalar::text(self.message_of(&error))))?;
        self.handled.push(HandledError { error, place: self.frame.place });
        let flow = self.steps(handler).await;
        self.handled.pop();
        flow
    }

    /// The message of an error as the caller would get it.
    fn message_of(&self, error: &Error) -> String {
        match self.execution().cluster.client_session() {
            Some(_) => in_postgres_wording(error, &error.message).into_owned(),
            None => error.message.clone(),
        }
    }

    /// The error whose handler is running. `statement` names what needs it.
    fn handled_error(&self, statement: &str) -> Result<&HandledError> {
        self.handled.last().ok_or_else(|| {
            let message = format!("{statement} can be used only in an exception handler");
            Error::precise(Code::Procedure, sqlstate::STACKED_DIAGNOSTICS_WITHOUT_HANDLER, message)
        })
    }

    /// RAISE without arguments. The context stays that of the step that has failed.
    pub(super) fn raise_again(&mut self) -> Result<Flow> {
        let HandledError { error, place } = self.handled_error("RAISE without arguments")?;
        let error = error.clone();
        self.frame.place = *place;
        Err(error)
    }

    /// Adds this call to the stack of calls in an error's context.
    pub(super) fn with_context(&self, error: Error) -> Error {
        let context = context_with(&error, self.frame.describe(&*self.schema()));
        error.with_context(context)
    }

    /// Evaluates an argument of RAISE for its message. A basic body prints it as its script does.
    async fn printed(&self, expression: &Expression) -> Result<Value> {
        let scalar = self.scalar(expression).await?;
        if self.is_basic() && !self.has_own_formats() {
            return convert_for_assignment(scalar.value, ColumnType::Text, self.style().time_zone);
        }
        Ok(output_text(&scalar, &self.style())?.map_or(Value::Null, Value::Text))
    }

    pub(super) async fn raise(&self, raise: &Raise<Expression>) -> Result<()> {
        let (mut values, mut bytes) = (Vec::with_capacity(raise.arguments.len()), 0);
        for argument in &raise.arguments {
            let value = self.printed(argument).await?;
            bytes += heap_bytes(&value);
            check_value_size(bytes)?;
            values.push(if value.is_null() && !self.is_basic() { Value::Text(NULL_TEXT.to_owned()) } else { value });
        }
        let mut options = Vec::with_capacity(raise.options.len());
        for (option, value) in &raise.options {
            options.push((*option, self.printed(value).await?));
        }
        let message = raised_message(raise.severity, &raise.texts, &values, &options)?;
        let Some(severity) = raise.severity else { return Err(message) };
        self.execution().send_notice(severity, &message);
        Ok(())
    }

    pub(super) async fn assert(&self, condition: &Expression, message: Option<&Expression>) -> Result<()> {
        let client = self.execution().cluster.client_session();
        let is_off =
            client.is_some_and(|client| client.variables().show("plpgsql.check_asserts").as_deref() == Ok("off"));
        if is_off || self.condition(condition).await? {
            return Ok(());
        }
        let given = match message {
            Some(message) => self.printed(message).await?,
            None => Value::Null,
        };
        let message = if let Value::Text(message) = given { message } else { "assertion failed".to_owned() };
        Err(Error::precise(Code::Procedure, sqlstate::ASSERT_FAILURE, message))
    }

    pub(super) fn get_diagnostics(&mut self, items: &[(Target, Diagnostic)]) -> Result<()> {
        for (target, item) in items {
            let value = self.diagnostic(*item)?;
            self.assign(target, Datum::Scalar(value))?;
        }
        Ok(())
    }

    fn diagnostic(&self, item: Diagnostic) -> Result<Scalar> {
        let handled = || self.handled_error("GET STACKED DIAGNOSTICS");
        let error = || handled().map(|handled| &handled.error);
        let details = || -> Result<ErrorDetails> { Ok(error()?.details.as_deref().cloned().unwrap_or_default()) };
        let text = match item {
            Diagnostic::RowCount => return Ok(Scalar::new(Value::Integer(self.row_count as i64), ColumnType::BigInt)),
            Diagnostic::Context => Some(self.frame.describe_stack(&*self.schema())),
            Diagnostic::Sqlstate => Some(error()?.sqlstate().to_owned()),
            Diagnostic::Message => Some(self.message_of(error()?)),
            Diagnostic::Detail => details()?.detail,
            // RAISE repeats its detail as the hint, for the protocols that have no field for a detail.
            Diagnostic::Hint => {
                let detail = details()?.detail;
                error()?.hint.clone().filter(|hint| Some(hint) != detail.as_ref())
            }
            Diagnostic::ErrorContext => {
                let failed = CallFrame { place: handled()?.place, ..self.frame };
                Some(context_with(error()?, failed.describe_stack(&*self.schema())))
            }
            Diagnostic::Schema | Diagnostic::Table => details()?.table.map(|table| {
                let (schema, name) = self.schema().split_name(&table);
                if item == Diagnostic::Schema { schema.to_owned() } else { name.to_owned() }
            }),
            Diagnostic::Column => details()?.column,
            Diagnostic::Constraint => details()?.constraint,
        };
        Ok(Scalar::text(text.unwrap_or_default()))
    }
}
