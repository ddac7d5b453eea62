//! Runs the SQL statements of a body, and passes their rows to variables or to the result.

use super::Interpreter;
use super::assignments::Change;
use super::record_types::{Described, refined};
use super::trees::{Evaluated, Parameters};
use super::writes::with_computed_values;
use crate::body::datum::{Datum, RowType};
use crate::body::{Destination, Fragment, Source, Target};
use crate::exec::RowConsumer;
use crate::exec::routine::cached_plans::Template;
use crate::exec::routine::nested_statements::Nested;
use crate::expand::overloads::resolve_procedure;
use crate::expand::variables::Input;
use crate::program::variable_of_placeholder;
use crate::routine::compiled::{Bound, DescribedField};
use crate::routine::formula::{Formula, Inputs};
use crate::routine::typed::{cast_overloaded_arguments, convert_reals, with_variable_casts};
use crate::routine::values::first_row;
use crate::routine::{column_count_error, no_rows_error};
use crate::statement::{InsertSource, Statement};
use crate::submission::as_task_insert;
use model::numeric::column::is_wide;
use model::routine::{Language, Returns};
use model::{Code, ColumnType, Error, Result, TransactionModes, Value, sqlstate};
use sql_cluster::result::{RowSet, StatementResult};
use sql_syntax::Name;
use sql_syntax::call::expression_of;
use sqlparser::ast::Expr;
use std::fmt::Write;
use std::sync::Arc;

/// A longer array is put into a statement as a string, because each element of `ARRAY[...]` is an expression to plan.
const ARRAY_ELEMENTS_MAX: usize = 1_000;

fn is_query(statement: &Statement) -> bool {
    matches!(statement.main(), Statement::Query(_) | Statement::Explain { .. })
}

fn only_expression(statement: &Statement) -> Option<&Expr> {
    if let Statement::Query(query) = statement { expression_of(query) } else { None }
}

fn spell_long_arrays(inputs: &mut Inputs) {
    for (value, ty) in inputs.values.iter_mut().zip(&inputs.types) {
        if let Value::Array(items) = &*value
            && items.len() > ARRAY_ELEMENTS_MAX
        {
            *value = Value::Text(model::array::to_text(items, ty.scalar() == ColumnType::Real));
        }
    }
}

/// Identifies a statement with its computed values and its casts, which depend on the types of inputs, on NULLs and
/// on wide numbers.
fn plan_key(id: u64, computed: &[(usize, Expr)], inputs: &Inputs) -> String {
    let mut key = String::with_capacity(64);
    // Writing to a string cannot fail.
    _ = write!(key, "{id}");
    computed.iter().for_each(|(at, _)| _ = write!(key, " {at}"));
    for (value, ty) in inputs.values.iter().zip(&inputs.types) {
        let needs_cast = value.is_null() || ty.has_wide_numbers() && is_wide(value);
        _ = write!(key, "{}{ty}", if needs_cast { '?' } else { ',' });
    }
    key
}

impl Interpreter<'_> {
    /// Runs a statement whose placeholders have these values. `text` is the SQL that its positions refer to.
    pub(super) async fn execute_bound(
        &self,
        statement: &Statement,
        mut inputs: Inputs,
        text: &str,
        consumer: RowConsumer<'_>,
    ) -> Result<StatementResult> {
        let typed = self.typed(statement, &inputs)?;
        spell_long_arrays(&mut inputs);
        self.execution_of(text, &inputs.values).execute_in_routine(Nested { consumer, ..Nested::plain(&typed) }).await
    }

    /// Like `execute_bound`, with a cached plan if it can have one. `id` identifies the statement, and `build` copies it
    /// with the values at the positions `computed` replaced.
    pub(super) async fn execute_cached(
        &self,
        nested: Nested<'_>,
        id: Option<u64>,
        computed: &[(usize, Expr)],
        build: &(dyn Fn() -> Statement + Sync),
        mut inputs: Inputs,
    ) -> Result<StatementResult> {
        let is_cacheable = match nested.statement {
            Statement::Query(_) => true,
            // The value of a REAL may become a part of the statement.
            Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) => {
                !inputs.types.contains(&ColumnType::Real)
            }
            _ => false,
        };
        let Some(id) = id.filter(|_| is_cacheable) else {
            return Box::pin(self.execute_bound(&build(), inputs, &self.routine.body, nested.consumer)).await;
        };
        spell_long_arrays(&mut inputs);
        let execution = self.execution_of(&self.routine.body, &inputs.values);
        let key = plan_key(id, computed, &inputs);
        let template = Template { key: &key, build: &|| self.typed(&build(), &inputs) };
        execution.execute_in_routine(Nested { template: Some(template), ..nested }).await
    }

    /// Returns a copy of a statement in which the values of its inputs keep their types.
    fn typed(&self, statement: &Statement, Inputs { types, values }: &Inputs) -> Result<Statement> {
        let schema = self.schema();
        let mut typed = with_variable_casts(statement, types, values, &*schema)?;
        convert_reals(&mut typed, types, values, &*schema)?;
        if let Statement::Call(call) = &mut typed {
            cast_overloaded_arguments(call, types, values, &*schema)?;
        }
        Ok(typed)
    }

    /// Binds a statement, and reads its inputs.
    pub(super) fn bind_statement(&self, sql: &Fragment<Statement>) -> Result<(Arc<Bound<Statement>>, Inputs)> {
        let bound = self.with_environment(|environment| self.compiled.statement(sql, environment))?;
        self.inputs(&bound.reads.inputs, &self.variables).map(|inputs| (bound, inputs))
    }

    /// Also describes the rows, if they are for a RECORD.
    async fn execute(
        &self,
        source: &Source,
        consumer: RowConsumer<'_>,
        is_for_record: bool,
    ) -> Result<(StatementResult, Described)> {
        match source {
            Source::Sql(sql) => {
                let (bound, mut inputs) = self.bind_statement(sql)?;
                let computed = self.compute_values(&bound, &mut inputs);
                let build = || with_computed_values(&bound, &computed, &*self.schema());
                let result = if let Some(cursor) = self.compiled.body.positioned.get(&sql.id) {
                    let mut own = Box::new(build());
                    self.restrict_to_current_row(&mut own, *cursor, &mut inputs)?;
                    Box::pin(self.execute_bound(&own, inputs, &self.routine.body, consumer)).await?
                } else {
                    let nested = Nested { consumer, ..Nested::plain(&bound.tree) };
                    self.execute_cached(nested, bound.id, &computed, &build, inputs).await?
                };
                Ok((
                    result,
                    if is_for_record { self.describe_bound(&bound, &bound.tree)? } else { Described::default() },
                ))
            }
            Source::Utility(text) => Ok((self.execution().execute_dynamic(text, &[]).await?, Described::default())),
            Source::Dynamic { command, arguments } => {
                Box::pin(self.execute_command(command, arguments, is_for_record)).await
            }
        }
    }

    /// Runs the statement of a loop or of a cursor.
    pub(super) async fn rows_of(&self, source: &Source, is_for_record: bool) -> Result<(RowType, RowSet)> {
        match self.execute(source, RowConsumer::ANY, is_for_record).await? {
            (StatementResult::Rows(set), described) => Ok((refined(self.row_type(&set), &described), set)),
            _ => Err(no_result_error()),
        }
    }

    pub(super) async fn run_statement(&mut self, source: &Source, destination: &Destination) -> Result<()> {
        let (sql, mut outputs) = (if let Source::Sql(sql) = source { Some(sql) } else { None }, Vec::new());
        if let Some(sql) = sql {
            if only_expression(&sql.tree).is_some() && Box::pin(self.select_by_tree(sql, destination)).await? {
                self.row_count = 1;
                self.set_found(true);
                return Ok(());
            }
            self.check_task_ids(&sql.tree, destination)?;
            outputs = self.output_arguments(sql)?;
        }
        let statement = sql.map(|sql| &*sql.tree);
        // A basic body may run outside a transaction, where a write could not be undone if its rows did not fit.
        let check = |set: &RowSet| match destination {
            _ if !self.is_basic() => Ok(()),
            Destination::Into { targets, is_strict } => {
                is_strict.then(|| check_single_row(set)).transpose()?;
                self.changes_into(targets, set, &[]).and_then(|_| check_one_changed_row(statement, set))
            }
            Destination::Result => self.check_result_rows(set),
            Destination::Nowhere | Destination::Discard => Ok(()),
        };
        let is_for_record = matches!(destination, Destination::Into { targets, .. } if self.takes_row_type(targets));
        let rows_needed = (statement.is_some_and(is_query) && self.reads_only_first_row(destination)).then_some(1);
        let (result, described) =
            self.execute(source, RowConsumer { check: &check, rows_needed }, is_for_record).await?;
        self.count_rows(statement, &result);
        self.row_count = self.row_count.min(rows_needed.map_or(u64::MAX, |count| count as u64));
        if matches!(destination, Destination::Result) || statement.is_some_and(sets_found) {
            self.set_found(self.row_count > 0);
        }
        match (destination, &result) {
            (Destination::Into { targets, is_strict }, StatementResult::Rows(set)) => {
                is_strict.then(|| check_single_row(set)).transpose()?;
                check_one_changed_row(statement, set)?;
                self.changes_into(targets, set, &described)?.into_iter().try_for_each(|change| self.apply(change))
            }
            (Destination::Result, StatementResult::Rows(set)) => self.add_result_rows(set),
            (Destination::Into { .. } | Destination::Result, _) => Err(no_result_error()),
            (_, StatementResult::Rows(set)) if !outputs.is_empty() => {
                self.assign_row(&outputs, first_row(set, &self.row_type(set))?)
            }
            (Destination::Nowhere, StatementResult::Rows(_))
                if !self.is_basic() && statement.is_some_and(sets_found) =>
            {
                let error = Error::new(Code::Syntax, "query has no destination for result data");
                Err(error.with_hint("add INTO, or write PERFORM to discard the rows of a SELECT"))
            }
            _ => Ok(()),
        }
    }

    /// Whether PostgreSQL stops a query after its first row.
    fn reads_only_first_row(&self, destination: &Destination) -> bool {
        match destination {
            Destination::Into { is_strict, .. } => !is_strict,
            Destination::Result => !self.routine.returns.is_set() && self.routine.returns != Returns::Nothing,
            Destination::Nowhere | Destination::Discard => false,
        }
    }

    /// Runs PERFORM, or a SELECT of one expression. Returns false, without running it, if that has no typed tree.
    async fn select_by_tree(&mut self, sql: &Fragment<Statement>, destination: &Destination) -> Result<bool> {
        let target = match destination {
            Destination::Into { targets, .. } => match &targets[..] {
                [target] if !self.is_whole_record(target) => Some(target),
                _ => return Ok(false),
            },
            Destination::Discard | Destination::Result => None,
            Destination::Nowhere => return Ok(false),
        };
        let bound = self.with_environment(|environment| self.compiled.statement(sql, environment))?;
        let formula = bound.performed.get_or_init(|| only_expression(&bound.tree).cloned().map(Formula::new));
        let Some(formula) = formula else { return Ok(false) };
        let Some(Evaluated::Value(value)) = self.compute_by_tree(formula, Parameters::new(&bound.reads.inputs)).await?
        else {
            return Ok(false);
        };
        match (target, destination) {
            (Some(target), _) => self.assign(target, Datum::Scalar(value))?,
            (None, Destination::Result) => self.add_selected(value)?,
            (None, _) => {}
        }
        Ok(true)
    }

    /// Counts the rows of a statement; None stands for one that was run by its text.
    fn count_rows(&mut self, statement: Option<&Statement>, result: &StatementResult) {
        self.row_count = result.returned_or_changed_rows();
        self.changed += match (statement, result) {
            (Some(statement), StatementResult::Rows(_)) if self.returns_changed_rows(statement) => self.row_count,
            _ => result.changed_rows(),
        };
    }

    /// Whether the rows of a statement count as changed. Those of a procedure do, unless it runs as a script.
    fn returns_changed_rows(&self, statement: &Statement) -> bool {
        let Statement::Call(call) = statement else { return !is_query(statement) };
        let execution = self.execution();
        let schema = execution.cluster.schema();
        let callee = schema.routine(&call.name.text).filter(|routine| routine.language != Language::Lua);
        let compiled = callee.and_then(|routine| execution.executor.procedure(&routine, &*schema).ok());
        self.is_basic() && compiled.is_none_or(|procedure| procedure.script_for(&*schema).is_none())
    }

    fn changes_into(&self, targets: &[Target], set: &RowSet, described: &[DescribedField]) -> Result<Vec<Change>> {
        if self.is_basic() && set.columns.len() != targets.len() {
            return Err(column_count_error(set.columns.len(), targets.len()));
        }
        self.changes_for_row(targets, first_row(set, &refined(self.row_type(set), described))?)
    }

    /// The variables that a CALL passes for output parameters, in the order of those.
    fn output_arguments(&self, sql: &Fragment<Statement>) -> Result<Vec<Target>> {
        if !matches!(*sql.tree, Statement::Call(_)) {
            return Ok(Vec::new());
        }
        let bound = self.with_environment(|environment| self.compiled.statement(sql, environment))?;
        let (Statement::Call(call), schema) = (&bound.tree, self.schema()) else {
            return Ok(Vec::new());
        };
        if schema.routines_named(&call.name.text).iter().all(|callee| callee.outputs().next().is_none()) {
            return Ok(Vec::new());
        }
        let inputs = self.inputs(&bound.reads.inputs, &self.variables)?;
        let Statement::Call(mut typed) =
            with_variable_casts(&bound.tree, &inputs.types, &inputs.values, &*self.schema())?
        else {
            return Ok(Vec::new());
        };
        cast_overloaded_arguments(&mut typed, &inputs.types, &inputs.values, &*schema)?;
        let (callee, _) = resolve_procedure(&typed, &inputs.values, &self.routine.body, &*schema)?;
        let mut targets = Vec::new();
        for (at, parameter) in callee.parameters.iter().enumerate().filter(|(_, it)| it.mode.is_output()) {
            let is_named =
                |(name, _): &&(Option<Name>, Expr)| name.as_ref().is_some_and(|it| it.text == parameter.name);
            let argument = call.arguments.iter().find(is_named).or(call.arguments.get(at).filter(|it| it.0.is_none()));
            let input = argument.and_then(|(_, value)| bound.reads.inputs.get(variable_of_placeholder(value)?));
            targets.push(input.and_then(|input| self.target_of(input)).ok_or_else(|| {
                let message = format!("the argument of the output parameter \"{}\" must be a variable", parameter.name);
                Error::new(Code::Syntax, message).with_hint("pass a variable or a field that is not CONSTANT")
            })?);
        }
        Ok(targets)
    }

    fn target_of(&self, input: &Input) -> Option<Target> {
        let target = match *input {
            Input::Variable(variable) => Target::whole(variable),
            Input::Field { record, position } => {
                let field = self.variables[record].as_record()?.fields().get(position)?;
                Target { variable: record, field: Some(field.name.clone()) }
            }
            _ => return None,
        };
        (!self.compiled.body.variables[target.variable].is_constant).then_some(target)
    }

    /// Checks the target of a task's `RETURNING id` in advance. The ids are known only after the tasks are stored, so
    /// outside a transaction assigning them must not fail.
    fn check_task_ids(&self, statement: &Statement, destination: &Destination) -> Result<()> {
        let execution = self.execution();
        if !self.is_basic() || execution.transaction.is_some() {
            return Ok(());
        }
        let Some(insert) = as_task_insert(statement, &*execution.cluster.schema()) else { return Ok(()) };
        let is_one_row = matches!(&insert.source, InsertSource::Values(rows) if rows.len() == 1);
        let types: Vec<ColumnType> = match (destination, &self.routine.returns) {
            (Destination::Into { is_strict: true, .. }, _) if !is_one_row => {
                let message = "INTO STRICT of a task's id needs one row of VALUES";
                return Err(Error::new(Code::Unsupported, message).with_hint("leave STRICT out"));
            }
            (Destination::Into { targets, .. }, _) => {
                targets.iter().map(|target| self.scalar_type(target).map(|it| it.ty)).collect::<Result<_>>()?
            }
            (Destination::Result, Returns::Rows(columns)) => columns.iter().map(|(_, ty)| *ty).collect(),
            _ => return Ok(()),
        };
        match types[..] {
            [ColumnType::Text] => Ok(()),
            _ => Err(Error::new(Code::WrongType, "RETURNING id of a task needs one target of type text")),
        }
    }

    /// Runs the statements and submissions of tasks of a basic body as one transaction. Their placeholders are numbered
    /// as the variables. Returns how many rows changed.
    pub async fn run_as_transaction(&mut self, statements: &[Statement]) -> Result<u64> {
        let compiled = self.compiled;
        self.initialize(&compiled.body.block).await?;
        let (types, values): (Vec<ColumnType>, Vec<Value>) =
            self.variables.iter().filter_map(Datum::as_scalar).map(|scalar| (scalar.ty, scalar.value.clone())).unzip();
        let execution = self.execution_of(&self.routine.body, &values);
        let (schema, mut typed) = (execution.cluster.schema(), Vec::with_capacity(statements.len()));
        for statement in statements {
            // Only task submissions need casts on variables: other statements convert them to the types of their
            // columns.
            let mut statement = match as_task_insert(statement, &*schema) {
                Some(_) => with_variable_casts(statement, &types, &values, &*schema)?,
                None => statement.clone(),
            };
            convert_reals(&mut statement, &types, &values, &*schema)?;
            typed.push(statement);
        }
        let transaction = Statement::Transaction { modes: TransactionModes::default(), statements: typed };
        let result = execution.execute_in_routine(Nested::plain(&transaction)).await?;
        Ok(result.changed_rows())
    }
}

fn sets_found(statement: &Statement) -> bool {
    !matches!(statement, Statement::Call(_) | Statement::SetConstraints(_) | Statement::Schema(_))
}

fn no_result_error() -> Error {
    Error::new(Code::Syntax, "rows are needed, but the statement returns none").with_hint("add RETURNING")
}

/// INTO STRICT takes exactly one row.
fn check_single_row(set: &RowSet) -> Result<()> {
    match set.count {
        0 => Err(no_rows_error()),
        1 => Ok(()),
        _ => Err(Error::precise(Code::Procedure, sqlstate::TOO_MANY_ROWS, "query returned more than one row")),
    }
}

/// As in PL/pgSQL, INTO takes the first row of a query or of EXECUTE, but the only row of a RETURNING.
fn check_one_changed_row(statement: Option<&Statement>, set: &RowSet) -> Result<()> {
    if set.count <= 1 || statement.is_none_or(is_query) {
        return Ok(());
    }
    let message = format!("RETURNING ... INTO takes at most one row, and there are {}", set.count);
    Err(Error::precise(Code::Procedure, sqlstate::TOO_MANY_ROWS, message)
        .with_hint("change one row, or put the statement in WITH and select from it"))
}
