//! Compiles a statement for the light executor, on a worker thread.
//!
//! INSERT, UPDATE and DELETE are resolved by `dml`, into the same queries that DataFusion would run.

use super::cache::write_key;
use super::index_values::IndexedExpressions;
use super::insert::{self, Cell, Conflicts, Source, Update, ValuesQuery};
use super::parameterize::parameterize;
use super::triggers::{RowTriggers, StatementTriggers, interpreter_needed};
use super::{Action, Change, Compiled, NormalizedText, Prepared, Returning};
use crate::dml::{self, ConflictUpdate, DmlExecution, SourceCasts, query_of, target_types};
use crate::expand::{nextval, overloads, views};
use crate::names::NameResolver;
use crate::params::substitute;
use crate::parse::Parsed;
use crate::parse::shadowing;
use crate::rights::required_rights;
use crate::statement::returning::has_joined_wildcard;
use crate::statement::{Insert, InsertSource, OnConflict, Statement};
use crate::submission::is_task_insert;
use crate::triggered::fires_triggers;
use crud::change::ChangeColumns;
use light::planner::{PlanningContext, unsupported};
use light::{KeyLookup, Plan, Projection};
use model::{Code, ColumnType, Engine, Result, Table, TableId, Value};
use sql_cluster::Schema;
use sql_cluster::result::ResultColumn;
use sql_syntax::literal;
use sql_syntax::locks::reject_locks;
use sql_syntax::nextval::nextval_of;
use sql_syntax::parameter::Parameters;
use sql_syntax::time_zone::defer_instant_literal;
use sqlparser::ast::{self, Expr, Query};
use std::sync::Arc;

struct Compiler<'c> {
    dml: &'c DmlExecution<'c>,
    schema: &'c Arc<dyn Schema>,
    parameters: Parameters,
    context: PlanningContext<'c>,
}

impl Compiled {
    /// Compiles a statement. `dml.params` are the parameters among the arguments. `counts_rows` is for EXPLAIN ANALYZE.
    ///
    /// Errors: `Internal`. The statement's own errors are part of the result.
    pub(crate) fn new(
        parsed: Parsed,
        text: &NormalizedText<'_>,
        arguments: &[Value],
        dml: &DmlExecution<'_>,
        schema: &Arc<dyn Schema>,
        counts_rows: bool,
    ) -> Result<Self> {
        let Parsed { statement, uses_current_user, .. } = parsed;
        let ambiguous = shadowing::ambiguous_names(text.as_str(), &**schema).pop_first();
        let ambiguity = ambiguous.map(|name| format!("\"{name}\" is both a built-in and a user-defined function"));
        if let Some(reason) = uses_current_user.then_some("it uses CURRENT_USER").or(ambiguity.as_deref()) {
            let statement = Err(unsupported(reason));
            return Ok(Self {
                version: schema.definitions_version(),
                usages: vec![Default::default(); arguments.len() - super::text::TIME_ARGUMENTS],
                statement,
            });
        }
        let needs = required_rights(&statement, &**schema);
        let converted = (!schema.time_zone().is_utc()).then(|| columns_converted_in_zone(&statement, &**schema));
        let indexed = IndexedExpressions::new(needs.as_deref().unwrap_or_default(), &**schema);
        let context = PlanningContext { arguments, statistics: &|table| schema.statistics(table), counts_rows };
        let attempt = |keeps_values| -> Result<Self> {
            let mut statement = statement.clone();
            let (parameters, usages) =
                parameterize(&mut statement, text, arguments, keeps_values, converted.as_deref(), &indexed)?;
            let compile = || {
                if overloads::names_overloaded_routine(needs.as_deref().unwrap_or_default(), &**schema) {
                    return Err(unsupported("it calls an overloaded function"));
                }
                write_key("", None, &usages, arguments, &mut String::new())?;
                let action = Compiler { dml, schema, parameters, context }.action(&statement)?;
                Ok(Arc::new(Prepared::new(action, needs.clone()?, arguments)))
            };
            Ok(Self { version: schema.definitions_version(), statement: compile(), usages })
        };
        let is_invalid =
            |compiled: &Self| compiled.statement.as_ref().is_err_and(|error| error.code != Code::Unsupported);
        let general = attempt(false)?;
        if !is_invalid(&general) {
            return Ok(general);
        }
        // Placeholders can make a valid statement invalid: `HAVING a + $2 > 0` does not match `GROUP BY a + $1`.
        attempt(true)
    }
}

/// The names of the columns of a statement's table that read strings in the session's time zone.
fn columns_converted_in_zone(statement: &Statement, schema: &dyn Schema) -> Vec<String> {
    let table = match statement {
        Statement::Insert(insert) => schema.table(&insert.table.text),
        Statement::Update(update) => schema.table(&update.table.text),
        _ => None,
    };
    let columns = table.iter().flat_map(|table| &table.columns);
    columns.filter(|column| column.ty.scalar() == ColumnType::TimestampTz).map(|column| column.name.clone()).collect()
}

/// Checks that the light executor can write to a table.
fn check_target(table: &Table) -> Result<()> {
    match table.engine {
        _ if table.is_global() => Err(unsupported("it changes a global table")),
        Engine::Vinyl => Err(unsupported("it changes a table on vinyl")),
        Engine::Memtx => Ok(()),
    }
}

fn extra_columns_error() -> model::Error {
    unsupported("its RETURNING reads columns that the table does not have")
}

/// Whether an INSERT into these columns may need a default that runs as a query.
fn takes_queried_default(insert: &Insert, table: &Table, columns: &[usize]) -> bool {
    let mut queried = (0..table.columns.len()).filter(|at| table.columns[*at].queried_default().is_some());
    queried.any(|at| insert.may_take_default(columns, at))
}

impl Compiler<'_> {
    fn action(&self, statement: &Statement) -> Result<Action> {
        let triggers = StatementTriggers::of(statement, &**self.schema)?;
        match statement {
            Statement::Compound(_) if fires_triggers(statement, &**self.schema) => Err(interpreter_needed()),
            _ if has_joined_wildcard(statement, &**self.schema) => Err(extra_columns_error()),
            _ if dml::RowByRow::of(statement, self.dml, &**self.schema).is_some() => {
                Err(unsupported("a VOLATILE function must see the rows that it writes"))
            }
            Statement::Query(query) => {
                let mut query = query.clone();
                substitute(&mut query, self.dml.params);
                let (plan, columns, _) = self.plan(query, &[], None)?;
                Ok(Action::Query { plan: Arc::new(plan), columns: columns.into_iter().collect() })
            }
            Statement::Insert(insert) if is_task_insert(insert, &**self.schema) => Err(unsupported("it submits tasks")),
            Statement::Insert(insert) => self.insert(insert, triggers).map(|insert| Action::Insert(Box::new(insert))),
            Statement::Update(_) | Statement::Delete(_) => {
                self.change(statement, triggers).map(Box::new).map(Action::Change)
            }
            other => Err(unsupported(format!("it is {}", other.kind()))),
        }
    }

    fn plan(
        &self,
        mut query: Box<Query>,
        targets: &[Option<ColumnType>],
        changes: Option<(TableId, ChangeColumns)>,
    ) -> Result<(Plan, Vec<ResultColumn>, SourceCasts)> {
        reject_locks(&query).map_err(|_| unsupported("it locks rows"))?;
        views::expand(&mut query, &**self.schema)?;
        if nextval::has_nextval(&query)? {
            return Err(unsupported("it calls nextval elsewhere than as a value of INSERT, or currval or lastval"));
        }
        let (query, columns) = self.dml.engine.lower_query(self.schema, &query, &self.parameters)?;
        let casts = SourceCasts::of_query(&query.output_types, targets, &**self.schema);
        // Do not push the changes down if values need casts: a storage does not know their source types.
        let changes = changes.filter(|_| casts.is_empty());
        Ok((light::planner::plan(light::planner::Query { changes, ..query }, &self.context)?, columns, casts))
    }

    fn projection(&self, mut query: Box<Query>) -> Result<(Projection, Vec<ResultColumn>)> {
        views::expand(&mut query, &**self.schema)?;
        self.dml.engine.lower_projection(self.schema, &query, &self.parameters)
    }

    fn change(&self, statement: &Statement, triggers: StatementTriggers) -> Result<Change> {
        let target = self.dml.target_rows_query_with(statement, &triggers.on_change.read(), &**self.schema)?;
        check_target(&target.table)?;
        if target.moves || !target.defaults.is_empty() {
            return Err(unsupported("it assigns the primary key or a computed default"));
        }
        let returning = target.returning.as_ref().map(|returning| self.returning(returning)).transpose()?;
        // An error in RETURNING must leave the rows unchanged, so the router computes it before they are written.
        let is_one_step = !target.is_joined
            && !triggers.exist
            && returning.as_ref().is_none_or(|returning| returning.computed.is_none());
        let needs_recheck = target.needs_recheck(self.dml.engine)?;
        let (targets, changes) =
            (target.target_types(), is_one_step.then(|| (target.table.id, target.columns.clone())));
        let (plan, _, casts) = self.plan(target.query, &targets, changes)?;
        Ok(Change {
            table: target.table,
            plan,
            casts,
            columns: target.columns,
            is_joined: target.is_joined,
            needs_recheck,
            triggers,
            returning,
        })
    }

    fn returning(&self, returning: &dml::Returning) -> Result<Returning> {
        if !returning.extra.is_empty() {
            return Err(extra_columns_error());
        }
        let positions = returning.positions();
        if let Some(columns) = returning.plain_columns() {
            return Ok(Returning { columns, positions, computed: None });
        }
        let (computed, columns) = self.projection(returning.query(&[], &**self.schema)?)?;
        Ok(Returning { columns: returning.result_columns(&columns), positions, computed: Some(computed) })
    }

    fn insert(&self, insert: &Insert, triggers: StatementTriggers) -> Result<insert::Insert> {
        let resolved = self.dml.resolve_insert(insert, &**self.schema)?;
        let (table, columns) = (resolved.table, resolved.columns);
        check_target(&table)?;
        if takes_queried_default(insert, &table, &columns) {
            return Err(unsupported("a default calls a function that is not inlined"));
        }
        let targets = target_types(&table, 0, &columns);
        let source = match (&insert.source, resolved.rows) {
            (InsertSource::Values(rows), _) => self.values(rows, &targets)?,
            (InsertSource::Query(_), dml::InsertRows::Query { query, .. }) => {
                let (plan, found, casts) = self.plan(query, &targets, None)?;
                if found.len() > columns.len() || found.len() < columns.len() && insert.columns.is_some() {
                    return Err(dml::wrong_width_error(found.len(), columns.len()));
                }
                Source::Query(ValuesQuery { plan, casts })
            }
            _ => self.values(&[Vec::new()], &targets)?,
        };
        let qualifier = &insert.alias.as_ref().unwrap_or(&insert.table).text;
        let returning =
            insert.returning.as_deref().map(|items| dml::Returning::new(items, &table, qualifier, self.dml.params));
        let resolved = returning.transpose()?;
        let returning = resolved.as_ref().map(|returning| self.returning(returning)).transpose()?;
        let conflicts = self.conflicts(insert, &table, qualifier, resolved.as_ref(), &triggers.on_change)?;
        Ok(insert::Insert {
            table,
            columns,
            source,
            conflicts,
            triggers,
            overrides: insert.overriding,
            returning,
            zone: self.dml.zone,
            has_dialect: self.schema.dialect().is_some(),
        })
    }

    fn values(&self, rows: &[Vec<Option<Expr>>], targets: &[Option<ColumnType>]) -> Result<Source> {
        let (mut computed, mut computed_targets) = (Vec::new(), Vec::new());
        let mut cell = |(expr, target): (&Option<Expr>, &Option<ColumnType>)| -> Result<Cell> {
            let Some(mut expr) = expr.clone() else { return Ok(Cell::Default) };
            // Privileges on a sequence are known only if the text names it.
            if let Some(sequence) = nextval_of(&expr).and_then(|name| self.schema.sequence(&name)) {
                return Ok(Cell::NextValue(sequence));
            }
            substitute(&mut expr, self.dml.params);
            defer_instant_literal(&mut expr, self.dml.zone);
            if let Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(name), .. }) = &expr
                && let Some(argument) = self.parameters.argument(name)
            {
                return Ok(Cell::Argument(argument));
            }
            literal::exact_constant(&expr).map(|value| value.map(Cell::Constant)).unwrap_or_else(|| {
                computed.push(match target {
                    Some(ty) => dml::inserted_value(expr, *ty, &**self.schema),
                    None => expr,
                });
                computed_targets.push(*target);
                Ok(Cell::Computed(computed.len() - 1))
            })
        };
        let rows = rows.iter().map(|row| row.iter().zip(targets).map(&mut cell).collect()).collect::<Result<_>>()?;
        let computed = (!computed.is_empty())
            .then(|| self.plan(query_of(computed, Vec::new(), None), &computed_targets, None))
            .transpose()?;
        Ok(Source::Values { rows, computed: computed.map(|(plan, _, casts)| ValuesQuery { plan, casts }) })
    }

    fn conflicts(
        &self,
        insert: &Insert,
        table: &Arc<Table>,
        qualifier: &str,
        returning: Option<&dml::Returning>,
        triggers: &RowTriggers,
    ) -> Result<Conflicts> {
        let names = NameResolver { schema: &**self.schema, text: self.dml.text };
        let arbiters = dml::arbiters(insert, table, &names)?;
        let lookups = || arbiters.iter().map(|arbiter| KeyLookup::new(table, &arbiter.columns)).collect::<Result<_>>();
        Ok(match (&insert.on_conflict, &arbiters[..]) {
            (OnConflict::Update { .. }, [arbiter]) => {
                let update = ConflictUpdate::new(table, &names, arbiter, insert, returning, self.dml.params)?;
                if !update.defaults.is_empty() {
                    return Err(unsupported("it assigns a computed default"));
                }
                let (values, _) = self.projection(update.projection_query(table, qualifier, &**self.schema)?)?;
                let lookup = KeyLookup::new(table, &arbiter.columns)?;
                let mut read = update.read;
                dml::add_columns_read(table, &mut read, triggers.read());
                Conflicts::Update(Box::new(Update {
                    arbiter: arbiter.clone(),
                    lookup,
                    casts: SourceCasts::of_query(&values.types, &target_types(table, 0, &update.set), &**self.schema),
                    set: update.set,
                    read,
                    values,
                }))
            }
            (OnConflict::Update { .. }, _) => return Err(unsupported("ON CONFLICT DO UPDATE in it names no key")),
            (OnConflict::Skip, _)
                if insert.returning.is_some() || arbiters.iter().any(|arbiter| !arbiter.is_primary) =>
            {
                Conflicts::LookUpAndSkip { lookups: lookups()?, arbiters }
            }
            (other, _) => Conflicts::LeaveToStorage(other.clone()),
        })
    }
}
