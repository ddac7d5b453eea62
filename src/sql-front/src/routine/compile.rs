//! Compiles a procedure body to a `Script`. Each statement is compiled separately, and must address its rows by primary
//! key.

use crate::body::basic::{self, Body, IntoTarget};
use crate::expand::arguments::order_arguments;
use crate::expand::function;
use crate::names::{NameResolver, Relation};
use crate::parse::template::select_expression;
use crate::program::{
    ExprContext, Scope, ScopeColumn, TypeClass, check_casts, compile, compile_condition, is_assignable,
    with_assignment_cast,
};
use crate::rights;
use crate::routine::coerce_argument;
use crate::routine::modifiers::{ServedArguments, has_ignored_modifier, ignored_type};
use crate::routine::script::{Action, FIRST_COLUMN_POSITION, KeyLookup, RowDestination, Script, Step, TargetTable};
use crate::routine::{column_count_error, find_procedure, read};
use crate::statement::{Assignment, Call, Insert, InsertSource, OnConflict, Statement};
use crate::submission::is_task_insert;
use crate::triggered::fires_triggers;
use crud::Layout;
use crud::wire::OpKind;
use model::program::Step as Instruction;
use model::routine::{CALL_DEPTH_MAX, Returns, Routine};
use model::{
    Code, ColumnType, CompiledExpression, Distribution, Engine, Error, Generated, Result, Sequence, Table, Value,
};
use sql_cluster::Schema;
use sql_cluster::result::ResultColumns;
use sql_syntax::jsonb::spell_as_json;
use sql_syntax::nextval::nextval_of;
use sql_syntax::parts::quoted;
use sql_syntax::walk;
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case, plain_select};
use sqlparser::ast::{self, BinaryOperator, Expr, Query, SelectItem, TableFactor};
use std::sync::Arc;

/// The maximum number of statements in a script, including those of the procedures that it calls.
const STATEMENTS_MAX: usize = 1_000;
const STEPS_MAX: usize = 20_000;

/// Compiles a procedure.
///
/// Errors: `Unsupported` or `InvalidStatement`, naming the statement that a script cannot contain.
pub(super) fn compile_procedure(routine: &Routine, schema: &dyn Schema) -> Result<Script> {
    let mut compiler = Compiler { schema, script: Script::default(), statements: 0, as_role: None };
    compiler.script.parameters = routine.parameters.len();
    if let Returns::Rows(columns) = &routine.returns {
        compiler.script.returns = Some(ResultColumns::of_declared(columns));
    }
    let returned = match &routine.returns {
        Returns::Rows(columns) => columns.iter().map(|(_, ty)| *ty).collect(),
        _ => Vec::new(),
    };
    compiler.body(routine, Some(returned), 0)?;
    Ok(compiler.script)
}

struct Compiler<'a> {
    schema: &'a dyn Schema,
    script: Script,
    statements: usize,
    /// The role whose privileges apply; None for the caller's.
    as_role: Option<String>,
}

/// The compilation state of one procedure body.
struct Frame<'a> {
    /// The offset of this body's variables among all variables of the compiled procedure, in which called procedures
    /// are inlined.
    offset: usize,
    types: Vec<ColumnType>,
    /// The types of the body's result columns; None when the result is discarded.
    returned: Option<Vec<ColumnType>>,
    /// The jumps to the end of the body, to be patched.
    ends: Vec<usize>,
    routine: &'a Routine,
    depth: usize,
}

/// The table of one statement, with the columns that its expressions may reference.
struct Row {
    target: TargetTable,
    qualifier: String,
    columns: Vec<ScopeColumn>,
}

/// Whether a literal is a date or a time that a script cannot read, but the PostgreSQL port may.
fn needs_date_reader(expr: &Expr, ty: ColumnType, routine: &Routine) -> bool {
    postgres::datetime::is_date_or_time(ty)
        && routine.rules.is_some_and(|rules| rules.is_postgres)
        && matches!(sql_syntax::literal::default_value(expr, ty), Some(Err(_)))
}

/// The reason why a body must be interpreted.
fn not_on_keys(what: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, what)
}

impl<'a> Compiler<'a> {
    fn body(&mut self, routine: &Routine, returned: Option<Vec<ColumnType>>, depth: usize) -> Result<()> {
        if depth >= CALL_DEPTH_MAX {
            let message = format!("procedure calls can be nested at most {CALL_DEPTH_MAX} deep");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        let body = read(routine, self.schema)?;
        let types: Vec<ColumnType> = body.variables.iter().map(|variable| variable.ty).collect();
        let before = self.as_role.clone();
        if routine.as_owner {
            self.as_role = Some(self.schema.owner_of_routine(&routine.name));
        }
        let offset = self.script.variables.len();
        self.script.variables.extend(&types);
        let mut frame = Frame { offset, types, returned, ends: Vec::new(), routine, depth };
        self.begin(&body, &mut frame)?;
        self.steps(&body.steps, &mut frame)?;
        let end = self.script.steps.len();
        frame.ends.iter().for_each(|at| self.go_to(*at, end));
        self.as_role = before;
        Ok(())
    }

    /// Emits the steps that initialize the variables.
    fn begin(&mut self, body: &Body, frame: &mut Frame<'_>) -> Result<()> {
        let parameters = frame.routine.parameters.len();
        self.push(Step::Assign { to: frame.offset + parameters, value: constant(Value::Boolean(false)) })?;
        let caller = match &self.as_role {
            Some(role) => constant(Value::Text(role.clone())),
            // Take CURRENT_USER from the outermost procedure, where `Script::run` sets it.
            None => column(self.script.parameters + 1),
        };
        self.push(Step::Assign { to: frame.offset + parameters + 1, value: caller })?;
        for (at, variable) in body.variables.iter().enumerate().skip(parameters + 2) {
            let value = match &variable.initial {
                Some(initial) => {
                    self.expression_rights(initial)?;
                    self.assigned(initial, Some(variable.ty), None, frame)?
                }
                None => constant(Value::Null),
            };
            self.push(Step::Assign { to: frame.offset + at, value })?;
        }
        Ok(())
    }

    fn push(&mut self, step: Step) -> Result<usize> {
        if self.script.steps.len() >= STEPS_MAX {
            let message = format!("a procedure and those that it calls have at most {STEPS_MAX} steps together");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.script.steps.push(step);
        Ok(self.script.steps.len() - 1)
    }

    fn go_to(&mut self, at: usize, target: usize) {
        if let Some(Step::Go { to } | Step::Unless { to, .. }) = self.script.steps.get_mut(at) {
            *to = target;
        }
    }

    /// The recursion depth is the nesting depth of IFs, which the parser limits.
    fn steps(&mut self, steps: &[basic::Step], frame: &mut Frame<'_>) -> Result<()> {
        for step in steps {
            match step {
                basic::Step::Statement { statement, into } => self.statement(statement, into.as_ref(), frame)?,
                basic::Step::Assign { to, value } => {
                    self.expression_rights(value)?;
                    self.note_assignment(*to, frame);
                    let value = self.assigned(value, Some(frame.types[*to]), None, frame)?;
                    self.push(Step::Assign { to: frame.offset + to, value })?;
                }
                basic::Step::If { branches, otherwise } => {
                    let mut ends = Vec::with_capacity(branches.len());
                    for (holds, steps) in branches {
                        self.expression_rights(holds)?;
                        let condition = self.condition(holds, None, frame)?;
                        let unless = self.push(Step::Unless { condition, to: 0 })?;
                        self.steps(steps, frame)?;
                        ends.push(self.push(Step::Go { to: 0 })?);
                        self.go_to(unless, self.script.steps.len());
                    }
                    self.steps(otherwise, frame)?;
                    let end = self.script.steps.len();
                    ends.into_iter().for_each(|at| self.go_to(at, end));
                }
                basic::Step::Raise(raise) => {
                    raise.expressions().try_for_each(|value| self.expression_rights(value))?;
                    let arguments = raise.arguments.iter().map(|value| self.program(value, None, frame));
                    let arguments = arguments.collect::<Result<_>>()?;
                    let mut options = Vec::with_capacity(raise.options.len());
                    for (option, value) in &raise.options {
                        options.push((*option, self.program(value, None, frame)?));
                    }
                    self.push(Step::Raise { texts: raise.texts.clone(), arguments, options })?;
                }
                basic::Step::Return => {
                    let end = self.push(Step::Go { to: 0 })?;
                    frame.ends.push(end);
                }
                basic::Step::ReturnQuery(query) => {
                    let taken = frame.returned.clone().map_or(RowDestination::Discard, RowDestination::Returned);
                    self.rights(&Statement::Query(query.clone()))?;
                    self.select(query, taken, frame)?;
                }
            }
        }
        Ok(())
    }

    fn serve_only(&mut self, arguments: ServedArguments) {
        self.script.served_arguments = self.script.served_arguments.max(arguments);
    }

    fn note_assignment(&mut self, variable: usize, frame: &Frame<'_>) {
        if ignored_type(frame.routine, variable).is_some() {
            self.serve_only(ServedArguments::None);
        }
    }

    fn program(&mut self, expr: &Expr, row: Option<&Row>, frame: &Frame<'_>) -> Result<CompiledExpression> {
        self.assigned(expr, None, row, frame)
    }

    /// Compiles a value that is assigned to the type `to`, if that is given.
    fn assigned(
        &mut self,
        expr: &Expr,
        to: Option<ColumnType>,
        row: Option<&Row>,
        frame: &Frame<'_>,
    ) -> Result<CompiledExpression> {
        self.serve_only(ServedArguments::with_expression(frame.routine, expr, to)?);
        let expr = self.expand_calls(expr, frame)?;
        let types = self.types(frame);
        let scope = scope(row, &types, frame.routine, self.schema);
        if to.is_some_and(|to| needs_date_reader(&expr, to, frame.routine)) {
            return Err(not_on_keys("a date or a time is not written in ISO 8601"));
        }
        let (program, _) = compile(&with_assignment_cast(expr, to, scope)?, scope)?;
        Ok(self.relocate(program, frame))
    }

    fn typed_program(
        &mut self,
        expr: &Expr,
        row: Option<&Row>,
        frame: &Frame<'_>,
    ) -> Result<(CompiledExpression, TypeClass)> {
        let expr = self.expand_calls(expr, frame)?;
        let types = self.types(frame);
        let (program, class) = compile(&expr, scope(row, &types, frame.routine, self.schema))?;
        Ok((self.relocate(program, frame), class))
    }

    fn condition(&mut self, expr: &Expr, row: Option<&Row>, frame: &Frame<'_>) -> Result<CompiledExpression> {
        self.serve_only(ServedArguments::with_expression(frame.routine, expr, Some(ColumnType::Boolean))?);
        let types = self.types(frame);
        let mut expr = expr.clone();
        function::expand(&mut expr, self.schema, &mut function::ExpansionBudget::default())?;
        self.inline(&mut expr)?;
        let program = compile_condition(&expr, scope(row, &types, frame.routine, self.schema))?;
        Ok(self.relocate(program, frame))
    }

    /// Returns the types of this procedure's variables, followed by those of all variables of the compiled script.
    fn types(&self, frame: &Frame<'_>) -> Vec<ColumnType> {
        [&frame.types[..], &self.script.variables].concat()
    }

    /// Rebases the variable positions in a compiled expression from its own procedure body to the whole script.
    fn relocate(&mut self, mut program: CompiledExpression, frame: &Frame<'_>) -> CompiledExpression {
        self.script.creation_error = self.script.creation_error.take().or_else(|| check_casts(&program).err());
        self.script.expressions.extend(program.sql_step().filter(|sql| sql.rules().is_some()).cloned());
        for step in &mut program.steps {
            match step {
                Instruction::Column(position) if *position < FIRST_COLUMN_POSITION && *position < frame.types.len() => {
                    *position += frame.offset
                }
                // Positions past the body's variables are sequence values, which need no frame offset.
                Instruction::Column(position) if *position < FIRST_COLUMN_POSITION => *position -= frame.types.len(),
                Instruction::NewUuid | Instruction::Random => self.script.uuid_count += 1,
                _ => {}
            }
        }
        program
    }

    /// Inlines functions, and replaces each `nextval` with a variable that is filled before the script starts.
    fn expand_calls(&mut self, expr: &Expr, frame: &Frame<'_>) -> Result<Expr> {
        let mut expr = expr.clone();
        function::expand(&mut expr, self.schema, &mut function::ExpansionBudget::default())?;
        walk::change(&mut expr, &mut NextvalReplacer { compiler: self, variables: frame.types.len() })?;
        self.inline(&mut expr)?;
        Ok(expr)
    }

    /// Inlines expanded calls. Before format 11 JSONB then becomes JSON, as it is on the older instances.
    fn inline(&self, expr: &mut Expr) -> Result<()> {
        function::inline(expr)?;
        if self.schema.supports_jsonb() { Ok(()) } else { spell_as_json(expr) }
    }

    fn number(&mut self, sequence: Sequence) -> usize {
        let variable = self.script.variables.len();
        self.script.variables.push(ColumnType::BigInt);
        self.script.sequences.push((variable, sequence));
        variable
    }

    /// Records the privileges needed by an expression outside any statement.
    fn expression_rights(&mut self, expr: &Expr) -> Result<()> {
        self.rights(&Statement::Query(select_expression(expr.clone())?))
    }

    fn rights(&mut self, statement: &Statement) -> Result<()> {
        let needs = rights::required_rights(statement, self.schema)?;
        if !needs.is_empty() {
            self.script.needs.push((self.as_role.clone(), needs));
        }
        Ok(())
    }

    fn statement(&mut self, statement: &Statement, into: Option<&IntoTarget>, frame: &mut Frame<'_>) -> Result<()> {
        self.statements += 1;
        if self.statements > STATEMENTS_MAX {
            let message =
                format!("a procedure and those that it calls have at most {STATEMENTS_MAX} statements together");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.rights(statement)?;
        let found = frame.offset + frame.routine.parameters.len();
        let action = match statement {
            Statement::Query(query) => {
                let taken = match into {
                    None => RowDestination::Discard,
                    Some(IntoTarget { variables, is_strict }) => {
                        variables.iter().for_each(|at| self.note_assignment(*at, frame));
                        let variables = variables.iter().map(|at| frame.offset + at).collect();
                        RowDestination::Into { variables, is_strict: *is_strict }
                    }
                };
                return self.select(query, taken, frame);
            }
            Statement::Call(call) => return self.call(call, frame),
            _ if fires_triggers(statement, self.schema) => return Err(not_on_keys("a script cannot fire triggers")),
            _ if into.is_some() => {
                return Err(not_on_keys("RETURNING ... INTO is not supported in a script"));
            }
            Statement::Insert(insert) => self.insert(insert, frame)?,
            Statement::Update(update) => {
                if update.with.is_some() || !update.from.is_empty() || update.returning.is_some() {
                    return Err(not_on_keys("UPDATE with WITH, FROM or RETURNING is not a single-key statement"));
                }
                let row = self.row(&update.table, update.alias.as_ref())?;
                require_sharded(&row.target.layout.table)?;
                let assignments = self.assignments(&row, &update.assignments, frame)?;
                Action::Update { row: self.key_lookup(&row, update.selection.as_ref(), frame)?, assignments }
            }
            Statement::Delete(delete) => {
                if delete.with.is_some() || !delete.using.is_empty() || delete.returning.is_some() {
                    return Err(not_on_keys("DELETE with WITH, USING or RETURNING is not a single-key statement"));
                }
                let row = self.row(&delete.table, delete.alias.as_ref())?;
                require_sharded(&row.target.layout.table)?;
                Action::Delete { row: self.key_lookup(&row, delete.selection.as_ref(), frame)? }
            }
            other => return Err(not_on_keys(format!("{} is not a single-key statement", other.kind()))),
        };
        self.push(Step::Statement { found, action })?;
        Ok(())
    }

    fn call(&mut self, call: &Call, frame: &Frame<'_>) -> Result<()> {
        let routine = find_procedure(&call.name, "", self.schema)?;
        if has_ignored_modifier(&routine) {
            self.serve_only(ServedArguments::None);
        }
        let arguments = order_arguments(&routine, &call.arguments)?;
        let mut values = Vec::with_capacity(arguments.len());
        for (argument, parameter) in arguments.iter().zip(&routine.parameters) {
            values.push(match argument {
                Some(expr) => self.assigned(expr, Some(parameter.ty), None, frame)?,
                None => {
                    let default = parameter.default.clone().unwrap_or(Value::Null);
                    constant(coerce_argument(default, &parameter.name, parameter.ty)?)
                }
            });
        }
        // The callee's variables will start here.
        let to = self.script.variables.len();
        for (at, value) in values.into_iter().enumerate() {
            self.push(Step::Assign { to: to + at, value })?;
        }
        self.body(&routine, None, frame.depth + 1)
    }

    fn table(&self, name: &Name) -> Result<Arc<Table>> {
        NameResolver { schema: self.schema, text: "" }.table(name)
    }

    fn target(&self, table: Arc<Table>) -> Result<TargetTable> {
        if table.engine == Engine::Vinyl {
            return Err(not_on_keys(format!(
                "table \"{}\" is on vinyl, which is not supported in transactions",
                table.name
            )));
        }
        let buckets = match &table.distribution {
            Distribution::Sharded { tier, .. } => self.schema.bucket_count(tier).unwrap_or(0),
            Distribution::Global => 0,
        };
        Ok(TargetTable { layout: Arc::new(Layout::new(table)), buckets })
    }

    fn row(&self, table: &Name, alias: Option<&Name>) -> Result<Row> {
        let found = self.table(table)?;
        let columns = found
            .visible_positions()
            .map(|at| ScopeColumn { position: FIRST_COLUMN_POSITION + at, ..ScopeColumn::of(&found, at) })
            .collect();
        Ok(Row { target: self.target(found)?, qualifier: alias.unwrap_or(table).text.clone(), columns })
    }

    /// Extracts the primary key from a WHERE clause, and compiles the clause as a condition on the row.
    fn key_lookup(&mut self, row: &Row, selection: Option<&Expr>, frame: &Frame<'_>) -> Result<KeyLookup> {
        let table = &row.target.layout.table;
        let mut key: Vec<Option<CompiledExpression>> = vec![None; table.primary_key.len()];
        let mut others: Option<Expr> = None;
        let mut left: Vec<&Expr> = selection.into_iter().collect();
        while let Some(expr) = left.pop() {
            match expr {
                Expr::Nested(inner) => {
                    left.push(inner);
                    continue;
                }
                Expr::BinaryOp { left: a, op: BinaryOperator::And, right: b } => {
                    left.extend([&**a, &**b]);
                    continue;
                }
                Expr::BinaryOp { left: a, op: BinaryOperator::Eq, right: b } => {
                    let part = |named: &Expr| {
                        table.primary_key.iter().position(|at| Some(FIRST_COLUMN_POSITION + at) == row.column(named))
                    };
                    let (part, value) = match (part(a), part(b)) {
                        (Some(part), _) => (Some(part), b),
                        (None, part) => (part, a),
                    };
                    if let Some(part) = part.filter(|part| key[*part].is_none())
                        && !needs_date_reader(value, table.columns[table.primary_key[part]].ty, frame.routine)
                        && let Ok((value, class)) = self.typed_program(value, None, frame)
                        && (class == TypeClass::Null || is_assignable(class, table.columns[table.primary_key[part]].ty))
                    {
                        // The lookup converts the value to the column's type, so the row must still be checked against
                        // the original comparison.
                        key[part] = Some(value);
                    }
                }
                _ => {}
            }
            // The conditions are found from right to left, and are evaluated from left to right.
            let expr = Expr::Nested(Box::new(expr.clone()));
            others = Some(match others {
                None => expr,
                Some(others) => {
                    Expr::BinaryOp { left: Box::new(expr), op: BinaryOperator::And, right: Box::new(others) }
                }
            });
        }
        let Some(key) = key.into_iter().collect::<Option<Vec<CompiledExpression>>>() else {
            let names: Vec<&str> = table.primary_key.iter().map(|at| table.columns[*at].name.as_str()).collect();
            let message =
                format!("WHERE must identify one row of table \"{}\" by its key ({})", table.name, names.join(", "));
            return Err(not_on_keys(message));
        };
        let condition = others.map(|others| self.condition(&others, Some(row), frame)).transpose()?;
        Ok(KeyLookup { target: row.target.clone(), key, condition })
    }

    fn assignments(
        &mut self,
        row: &Row,
        assignments: &[Assignment],
        frame: &Frame<'_>,
    ) -> Result<Vec<(usize, CompiledExpression)>> {
        let table = &row.target.layout.table;
        let mut assigned: Vec<(usize, CompiledExpression)> = Vec::with_capacity(assignments.len());
        for (name, value) in assignments {
            let column = table.require_column(&name.text)?;
            if table.primary_key.contains(&column) {
                return Err(not_on_keys(format!("column \"{}\" is part of the primary key", name.text)));
            }
            if assigned.iter().any(|(other, _)| *other == column) {
                let message = format!("column \"{}\" is assigned twice", name.text);
                return Err(Error::new(Code::InvalidStatement, message));
            }
            if table.columns[column].is_always_generated() {
                return Err(not_on_keys(format!("column \"{}\" is GENERATED ALWAYS", name.text)));
            }
            let value = match value {
                Some(value) => self.assigned(value, Some(table.columns[column].ty), Some(row), frame)?,
                None => self.default(table, column, frame)?,
            };
            assigned.push((column, value));
        }
        Ok(assigned)
    }

    fn default(&mut self, table: &Table, position: usize, frame: &Frame<'_>) -> Result<CompiledExpression> {
        let definition = &table.columns[position];
        Ok(match &definition.generated {
            None => constant(definition.default.clone().unwrap_or(Value::Null)),
            Some(_) if definition.queried_default().is_some() => {
                return Err(not_on_keys("a default calls a function that is not inlined"));
            }
            Some(Generated::Computed(program)) if crate::program::times::reads_clock(program) => {
                return Err(not_on_keys("a default calls clock_timestamp"));
            }
            Some(Generated::Computed(program)) => {
                self.script.reads_statement_start |= crate::program::times::reads_statement_start(program);
                self.relocate(program.clone(), frame)
            }
            Some(Generated::Identity { sequence, .. } | Generated::NextOf { sequence, .. }) => {
                let number = self.number(sequence.clone());
                column(number)
            }
        })
    }

    fn insert(&mut self, insert: &Insert, frame: &Frame<'_>) -> Result<Action> {
        if is_task_insert(insert, self.schema) {
            return Err(not_on_keys("a script cannot submit tasks"));
        }
        let table = self.table(&insert.table)?;
        if insert.conflict_constraint.is_some() {
            return Err(not_on_keys("INSERT with ON CONFLICT ON CONSTRAINT is not a single-key statement"));
        }
        if insert.returning.is_some() || insert.overriding {
            return Err(not_on_keys("INSERT with RETURNING or OVERRIDING is not supported in a script"));
        }
        if table.is_global() {
            return Err(not_on_keys(format!(
                "table \"{}\" is global: it is written through the cluster's log",
                table.name
            )));
        }
        let has_others = table.unique_indexes().next().is_some();
        let verb = match &insert.on_conflict {
            OnConflict::Fail => OpKind::Insert,
            OnConflict::Skip if !has_others => OpKind::InsertOrSkip,
            OnConflict::Replace if insert.conflict_target.is_none() => OpKind::Replace,
            _ => {
                return Err(not_on_keys("this ON CONFLICT is not supported in a script"));
            }
        };
        let given: Vec<&Vec<Option<Expr>>> = match &insert.source {
            InsertSource::Values(rows) => rows.iter().collect(),
            InsertSource::Defaults => Vec::new(),
            InsertSource::Query(_) => {
                return Err(not_on_keys("INSERT of a query's rows is not a single-key statement"));
            }
        };
        let columns: Vec<usize> = match &insert.columns {
            Some(names) => names.iter().map(|name| table.require_column(&name.text)).collect::<Result<_>>()?,
            None => table.visible_positions().take(given.first().map_or(0, |row| row.len())).collect(),
        };
        if given.iter().any(|row| row.len() != columns.len()) {
            let message = format!(
                "the number of values does not match the {} target columns of table \"{}\"",
                columns.len(),
                table.name
            );
            return Err(Error::new(Code::InvalidStatement, message));
        }
        let mut rows = Vec::with_capacity(given.len().max(1));
        let nothing = Vec::new();
        for row in if given.is_empty() { vec![&nothing] } else { given } {
            let mut values = Vec::with_capacity(table.columns.len());
            for at in 0..table.columns.len() {
                let place = columns.iter().position(|column| *column == at);
                values.push(match place.and_then(|place| row.get(place)).and_then(Option::as_ref) {
                    Some(_) if table.columns[at].is_always_generated() => {
                        return Err(not_on_keys(format!("column \"{}\" is GENERATED ALWAYS", table.columns[at].name)));
                    }
                    Some(value) => self.assigned(value, Some(table.columns[at].ty), None, frame)?,
                    None => self.default(&table, at, frame)?,
                });
            }
            rows.push(values);
        }
        Ok(Action::Insert { target: self.target(table)?, verb, rows })
    }

    /// Compiles a SELECT of one row by its key, or a SELECT without FROM.
    fn select(&mut self, query: &Query, into: RowDestination, frame: &Frame<'_>) -> Result<()> {
        let found = frame.offset + frame.routine.parameters.len();
        let select = plain_select(query)
            .filter(|_| query.limit_clause.is_none())
            .ok_or_else(|| not_on_keys(format!("\"{query}\" is not a simple lookup of one row by its key")))?;
        let row = match &select.from[..] {
            [] => None,
            [from] if from.joins.is_empty() => match &from.relation {
                TableFactor::Table { name, alias, args: None, .. }
                    if alias.as_ref().is_none_or(|alias| alias.columns.is_empty()) =>
                {
                    let (Relation::Unqualified(table) | Relation::Public(table)) = Relation::named(name)? else {
                        return Err(not_on_keys(format!("\"{name}\" is not a table")));
                    };
                    if self.schema.view(&table.text).is_some()
                        || self.schema.system_columns(PUBLIC_SCHEMA, &table.text).is_some()
                    {
                        return Err(not_on_keys(format!("\"{name}\" is not a table")));
                    }
                    let alias = alias.as_ref().map(|alias| fold_case(&alias.name));
                    Some(self.row(&table, alias.as_ref())?)
                }
                _ => return Err(not_on_keys("a subquery or a function in FROM is not a single-key statement")),
            },
            _ => return Err(not_on_keys("a join is not a single-key statement")),
        };
        let targets: Vec<ColumnType> = match &into {
            RowDestination::Into { variables, .. } => variables.iter().map(|at| self.script.variables[*at]).collect(),
            RowDestination::Returned(types) => types.clone(),
            RowDestination::Discard => Vec::new(),
        };
        let mut items = Vec::with_capacity(select.projection.len());
        for item in &select.projection {
            match (item, &row) {
                (SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }, row) => {
                    items.push(self.assigned(expr, targets.get(items.len()).copied(), row.as_ref(), frame)?);
                }
                (SelectItem::Wildcard(_), Some(row)) => {
                    for ScopeColumn { name, position: at, ty, .. } in &row.columns {
                        let to = targets.get(items.len()).copied();
                        items.push(match ty {
                            ColumnType::Real => self.assigned(&Expr::Identifier(quoted(name)), to, Some(row), frame)?,
                            _ => column(*at),
                        });
                    }
                }
                _ => return Err(not_on_keys(format!("\"{item}\" is not supported in a script"))),
            }
        }
        let wanted = match &into {
            RowDestination::Into { variables, .. } => variables.len(),
            RowDestination::Returned(types) => types.len(),
            RowDestination::Discard => items.len(),
        };
        if wanted != items.len() {
            return Err(column_count_error(items.len(), wanted));
        }
        let row = match &row {
            Some(row) => Some(self.key_lookup(row, select.selection.as_ref(), frame)?),
            None if select.selection.is_some() => return Err(not_on_keys("WHERE without a table")),
            None => None,
        };
        self.push(Step::Statement { found, action: Action::Select { row, items, into } })?;
        Ok(())
    }
}

/// Rejects a write to a global table, which goes through the Raft log and cannot be part of a transaction.
fn require_sharded(table: &Table) -> Result<()> {
    match table.is_global() {
        true => Err(not_on_keys(format!("table \"{}\" is global: a transaction can only read it", table.name))),
        false => Ok(()),
    }
}

fn scope<'s>(row: Option<&'s Row>, types: &'s [ColumnType], routine: &Routine, schema: &dyn Schema) -> Scope<'s> {
    Scope {
        table: row.map_or("", |row| &row.qualifier),
        columns: row.map_or(&[], |row| &row.columns),
        variables: types,
        context: ExprContext::Procedure,
        form: super::steps_of_body(routine, schema),
    }
}

fn constant(value: Value) -> CompiledExpression {
    CompiledExpression { text: String::new(), steps: vec![Instruction::Constant(value)] }
}

fn column(position: usize) -> CompiledExpression {
    CompiledExpression { text: String::new(), steps: vec![Instruction::Column(position)] }
}

impl Row {
    /// The position of a plain column.
    fn column(&self, expr: &Expr) -> Option<usize> {
        let name = match expr {
            Expr::Identifier(name) => fold_case(name).text,
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [qualifier, name] if fold_case(qualifier).text == self.qualifier => fold_case(name).text,
                _ => return None,
            },
            _ => return None,
        };
        self.columns.iter().find(|column| column.name == name).map(|column| column.position)
    }
}

struct NextvalReplacer<'c, 'a> {
    compiler: &'c mut Compiler<'a>,
    /// The number of variables in the procedure's body. Placeholders with higher numbers refer to variables that the
    /// compiler added.
    variables: usize,
}

impl walk::RewritingVisitor for NextvalReplacer<'_, '_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(name) = nextval_of(expr) {
            let sequence = self.compiler.schema.sequence(&name);
            let sequence =
                sequence.ok_or_else(|| Error::new(Code::NoSuchTable, format!("sequence \"{name}\" does not exist")))?;
            let number = self.compiler.number(sequence);
            *expr = Expr::Value(ast::Value::Placeholder(format!("${}", self.variables + number + 1)).into());
        }
        Ok(())
    }
}
