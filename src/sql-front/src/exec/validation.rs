//! Checks the existing rows of a table against a foreign key or a global unique index, while writes continue.
//!
//! The schema change that added the constraint has returned, so all later writes are checked and all earlier ones are
//! committed. One query looks for a violation. If it finds none, a second schema change marks the constraint valid;
//! otherwise a new constraint is dropped again. A batch that could not be undone is also checked beforehand.

use crate::ddl::constraints::{alter_table_change, drop_foreign_key, table_by_id};
use crate::ddl::preview::{key_value, query_of_altered_rows};
use crate::exec::schema::query_of;
use crate::exec::{Execution, is_transient};
use crate::expand::views::walk_tables;
use crate::queries::QueryRequest;
use crate::statement::{SchemaAction, TableAlterationDraft};
use model::constraints::TRAILING_SPACES_MAX;
use model::validation::Validation;
use model::{Alteration, Code, ColumnType, Error, ForeignKey, Index, Result, SchemaChange, Table, Value};
use sql_cluster::{Cluster, HIDDEN_COLUMNS_SCHEMA, Schema};
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::parts::{self, quoted_text};
use sqlparser::ast::{Query, SetExpr, TableFactor};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time for dropping constraints again, which must be possible after the statement's deadline.
const UNDO_TIMEOUT: Duration = Duration::from_secs(10);

/// A query for the key of one row that violates a constraint.
struct Probe {
    text: String,
    /// A slower query with the same rows, if `text` returns sort keys instead of values.
    text_with_values: Option<String>,
    code: Code,
    /// The error message, without the key.
    fault: String,
    constraint: String,
    tables: Vec<ProbedTable>,
}

/// A table that a probe reads.
struct ProbedTable {
    table: Table,
    alias: &'static str,
    columns: Vec<usize>,
}

impl ProbedTable {
    fn new(table: &Table, alias: &'static str, columns: &[usize]) -> Self {
        Self { table: table.clone(), alias, columns: columns.to_vec() }
    }
}

impl Probe {
    /// Builds the query as a tree, because an index key may have hidden columns, whose schema the parser rejects in SQL
    /// text.
    fn query(&self) -> Result<Box<Query>> {
        self.query_with_text(&self.text)
    }

    fn query_with_text(&self, text: &str) -> Result<Box<Query>> {
        let mut query = query_of(text)?;
        if let (SetExpr::Select(select), [ProbedTable { table, alias, .. }]) = (&mut *query.body, &self.tables[..]) {
            select.from = vec![parts::table(&[HIDDEN_COLUMNS_SCHEMA, &table.name], alias)];
        }
        Ok(query)
    }

    /// Builds the query for use before `batch` is applied; None if the rows after it cannot be known beforehand.
    fn query_before(&self, batch: &SchemaChange, schema: &dyn Schema) -> Result<Option<Box<Query>>> {
        let preview =
            |it: &ProbedTable| Some((it.alias, query_of_altered_rows(batch, &it.table, &it.columns, schema)?));
        let Some(mut previews) = self.tables.iter().map(preview).collect::<Option<BTreeMap<_, _>>>() else {
            return Ok(None);
        };
        let mut query = query_of(&self.text)?;
        walk_tables(&mut query, |factor, _| {
            if let TableFactor::Table { alias: Some(alias), .. } = factor
                && let Some(rows) = previews.remove(alias.name.value.as_str())
            {
                *factor = parts::derived_table(rows, alias.clone());
            }
            Ok(())
        })?;
        Ok(Some(query))
    }
}

impl Execution<'_> {
    /// Looks for violations before a batch that could not be undone is applied. `after` is the schema with the batch
    /// applied. If the new values cannot be known, it returns a cluster on which the batch can be rolled back.
    ///
    /// Errors: `ForeignKeyViolation`, `DuplicateKey`, and those of queries; `Unsupported` without such a cluster.
    pub(super) async fn check_rows_early(
        &self,
        change: &SchemaChange,
        after: &dyn Schema,
        deadline: Instant,
    ) -> Result<Option<Arc<dyn Cluster>>> {
        if self.cluster.has_transactional_ddl() || inverse(change).is_some() {
            return Ok(None);
        }
        let schema = self.cluster.schema();
        for validation in change.requested_validations() {
            let Ok(Some(probe)) = probe(&validation, after) else { continue };
            let Some(query) = probe.query_before(change, &*schema)? else {
                let table = table_by_id(&*schema, probe.tables[0].table.id).filter(|_| validation.is_converted);
                match table {
                    Some(table) if self.has_rows(&table.name).await? => {
                        let tables: Vec<_> = change.parts().iter().map(SchemaChange::object_name).collect();
                        let drafting = self.in_own_transaction(&tables, after)?;
                        return drafting.map(Some).ok_or_else(|| unpredictable_error(&validation));
                    }
                    _ => continue,
                }
            };
            // A conversion reports its own errors, and may use a type that only the batch creates.
            if let Err(error) = self.run_probe(&probe, query, deadline).await
                && (error.code == probe.code || is_interruption(error.code))
            {
                return Err(error);
            }
        }
        Ok(None)
    }

    /// Carries out the validations that an applied change has requested.
    ///
    /// Errors: `ForeignKeyViolation`, `DuplicateKey`, and those of queries and schema changes. An error is retryable
    /// only if all of the change has been undone.
    pub(super) async fn validate_constraints(&self, change: &SchemaChange, deadline: Instant) -> Result<()> {
        let validations = change.requested_validations();
        if validations.is_empty() {
            return Ok(());
        }
        let mut attempt = 0;
        let error = loop {
            attempt += 1;
            match self.validate_once(&validations, deadline).await {
                Ok(()) => return Ok(()),
                Err(error) if is_transient(error.code) && Instant::now() < deadline => {
                    if self.cluster.wait_for_change(attempt, deadline).await.is_err() {
                        break error;
                    }
                }
                Err(error) => break error,
            }
        };
        if self.cluster.has_transactional_ddl() {
            return Err(error);
        }
        let Some(remains) = self.undo(change, &validations).await else { return Err(error) };
        let code = if error.code.is_retryable() || is_transient(error.code) { Code::Unknown } else { error.code };
        Err(Error { code, message: format!("{}; {remains}", error.message), ..error })
    }

    /// Looks for a NULL or a duplicate that explains why masters have refused a new primary key. They report only a
    /// text, and a client must be able to tell such rows from a failure that a retry may remove.
    pub(super) async fn find_primary_key_violation(
        &self,
        actions: &[SchemaAction],
        deadline: Instant,
    ) -> Option<Error> {
        self.cluster.admit(&|_| Ok(Vec::new())).ok()?;
        let schema = self.cluster.schema();
        for (at, action) in actions.iter().enumerate() {
            let SchemaAction::AlterTable { table, alteration, .. } = action else { continue };
            let TableAlterationDraft::AddPrimaryKey { name, columns } = &**alteration else { continue };
            let changes_values = |earlier: &SchemaAction| match earlier {
                SchemaAction::AlterTable { alteration, .. } => !matches!(
                    **alteration,
                    TableAlterationDraft::AddPrimaryKey { .. } | TableAlterationDraft::DropConstraint { .. }
                ),
                _ => true,
            };
            let table = schema.table(&table.text).filter(|_| !actions[..at].iter().any(changes_values))?;
            let columns: Vec<usize> =
                columns.iter().map(|name| table.column_position(&name.text)).collect::<Option<_>>()?;
            let name = name.clone().unwrap_or_else(|| format!("{}_pkey", table.name));
            let key = Index { id: 0, name, columns, unique: true, is_standalone: false, definition: None };
            for probe in [nulls(&key, &table), duplicates(&key, &table)] {
                if let Err(error) = self.run_probe(&probe, probe.query().ok()?, deadline).await {
                    return (error.code == probe.code)
                        .then(|| error.with_table(&table.name).with_constraint(&key.name));
                }
            }
        }
        None
    }

    async fn validate_once(&self, validations: &[Validation], deadline: Instant) -> Result<()> {
        // Admitting again moves the statement to the newest schema.
        self.cluster.admit(&|_| Ok(Vec::new()))?;
        let schema = self.cluster.schema();
        let (mut changes, mut based_on) = (Vec::new(), Vec::new());
        for validation in validations {
            let Some(probe) = probe(validation, &*schema)? else { continue };
            if let Err(error) = self.run_probe(&probe, probe.query()?, deadline).await {
                return Err(self.with_values(error, &probe, deadline).await);
            }
            based_on.extend(probe.tables.into_iter().map(|it| (it.table.name, it.table.version)));
            changes.push(alter_table_change(
                &validation.table,
                Alteration::MarkValid { name: validation.constraint.clone() },
            ));
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.cluster.change_schema(SchemaChange::Batch { changes, based_on }, deadline).await
    }

    /// Looks for the violation again if its error shows sort keys, which mean nothing to a user.
    async fn with_values(&self, error: Error, probe: &Probe, deadline: Instant) -> Error {
        let Some(text) = probe.text_with_values.as_ref().filter(|_| error.code == probe.code) else { return error };
        let again = async { self.run_probe(probe, probe.query_with_text(text)?, deadline).await };
        let found = again.await.err().filter(|again| again.code == probe.code);
        found.unwrap_or_else(|| Error { message: probe.fault.clone(), ..error })
    }

    async fn run_probe(&self, probe: &Probe, query: Box<Query>, deadline: Instant) -> Result<()> {
        // The result shows only a key of the user's own table, so the query needs no privilege of the user.
        let cluster = self.cluster.as_role("admin")?.unwrap_or_else(|| Arc::clone(self.cluster));
        let request = QueryRequest { deadline, ..self.query_request(query) };
        let mut stream = self.executor.engine.query(&cluster, request).await?;
        while let Some(rows) = stream.next_values().await? {
            if let Some(row) = rows.first() {
                let key: Vec<String> = row.iter().map(Value::to_string).collect();
                let error = Error::new(probe.code, format!("{}: ({})", probe.fault, key.join(", ")));
                let error = error.with_table(&probe.tables[0].table.name).with_constraint(&probe.constraint);
                return Err(error.with_hint("correct or delete such rows, then run the statement again"));
            }
        }
        Ok(())
    }

    /// Undoes as much of the change as possible. Returns a description of what remains, if anything does.
    async fn undo(&self, change: &SchemaChange, validations: &[Validation]) -> Option<String> {
        let deadline = Instant::now() + UNDO_TIMEOUT;
        let apply = async |changes: Vec<SchemaChange>| match changes.is_empty() {
            true => Ok(()),
            false => self.cluster.change_schema(SchemaChange::Batch { changes, based_on: Vec::new() }, deadline).await,
        };
        if let Some(changes) = inverse(change)
            && apply(changes).await.is_ok()
        {
            return None;
        }
        for Validation { table, constraint, .. } in validations.iter().rev().filter(|validation| validation.is_new) {
            let Some(table) = self.cluster.schema().table(table) else { continue };
            if let Err(error) = self.cluster.change_schema(drop_of_constraint(&table, constraint), deadline).await {
                return Some(format!("constraint \"{constraint}\" may still exist, as not valid: {}", error.message));
            }
        }
        let converted = validations.iter().filter(|validation| validation.is_converted);
        let remarks = converted.map(|it| format!(", and constraint \"{}\" needs VALIDATE CONSTRAINT", it.constraint));
        Some(format!("the other changes of the statement stay applied{}", remarks.collect::<String>()))
    }
}

/// The change that drops a foreign key or a unique index, provided that the table keeps this definition.
pub fn drop_of_constraint(table: &Table, name: &str) -> SchemaChange {
    let changes = match table.foreign_key(name) {
        Some(key) => drop_foreign_key(table, key),
        None => vec![SchemaChange::DropIndex { table: table.name.clone(), index: name.to_owned() }],
    };
    SchemaChange::Batch { changes, based_on: vec![(table.name.clone(), table.version)] }
}

fn unpredictable_error(validation: &Validation) -> Error {
    let message = format!(
        "constraint \"{}\" cannot be checked before this conversion, which could not be undone",
        validation.constraint
    );
    Error::new(Code::Unsupported, message)
        .with_hint("run it in a transaction with picodata.autocommit_before_ddl = off, or drop the constraint first")
}

/// Whether a query has failed for a reason other than its text and its rows.
fn is_interruption(code: Code) -> bool {
    code.is_retryable() || is_transient(code) || matches!(code, Code::Timeout | Code::Cancelled | Code::LimitExceeded)
}

/// Returns the changes that undo a change; None unless it only adds things to existing tables.
pub fn inverse(change: &SchemaChange) -> Option<Vec<SchemaChange>> {
    let mut changes = Vec::new();
    for part in change.parts().iter().rev() {
        changes.push(match part {
            SchemaChange::CreateIndex { table, index } => {
                SchemaChange::DropIndex { table: table.clone(), index: index.name.clone() }
            }
            SchemaChange::AlterTable { table, alteration } => {
                let undone = match alteration {
                    Alteration::AddColumn { column } | Alteration::AddFilledColumn { column, .. } => {
                        Alteration::DropColumn { column: column.name.clone() }
                    }
                    Alteration::AddCheck { check } => Alteration::DropCheck { name: check.name.clone() },
                    Alteration::AddForeignKey { key, .. } => Alteration::DropForeignKey { name: key.name.clone() },
                    // A global unique constraint is dropped with its index, which the same change has created.
                    Alteration::AddGlobalUnique { .. } | Alteration::RequestValidation { .. } => continue,
                    _ => return None,
                };
                alter_table_change(table, undone)
            }
            _ => return None,
        });
    }
    Some(changes)
}

/// Builds the query for a constraint. Returns None if it is valid already.
///
/// Errors: `NoSuchIndex` if the constraint has been dropped.
fn probe(validation: &Validation, schema: &dyn Schema) -> Result<Option<Probe>> {
    let Validation { table, constraint, .. } = validation;
    let table = schema.table(table).filter(|table| table.has_constraint(constraint)).ok_or_else(|| {
        let message = format!("constraint \"{constraint}\" of table \"{table}\" was dropped or renamed meanwhile");
        Error::new(Code::NoSuchIndex, message)
    })?;
    if let Some(key) = table.foreign_key(constraint).filter(|key| !key.is_valid) {
        // The catalog refuses a batch that leaves other types.
        let fits =
            |parent: &Arc<Table>| column_types(key, &table, parent).iter().all(|(own, its)| own.can_reference(*its));
        return Ok(table_by_id(schema, key.parent).filter(fits).map(|parent| orphans(key, &table, &parent)));
    }
    let is_invalid = |index: &&Index| table.global_unique(index).is_some_and(|unique| !unique.is_valid);
    let index = table.indexes.iter().filter(is_invalid).find(|index| index.name == *constraint);
    Ok(index.map(|index| duplicates(index, &table)))
}

fn qualified(alias: &str, table: &Table, columns: &[usize]) -> Vec<String> {
    columns.iter().map(|at| format!("{alias}.{}", quoted_text(&table.columns[*at].name))).collect()
}

fn not_null(columns: &[String], operator: &str) -> String {
    columns.iter().map(|column| format!("{column} IS NOT NULL")).collect::<Vec<_>>().join(operator)
}

/// The type of each referencing column, and of the column that it references.
fn column_types(key: &ForeignKey, child: &Table, parent: &Table) -> Vec<(ColumnType, ColumnType)> {
    key.columns
        .iter()
        .zip(&key.parent_columns)
        .map(|(own, its)| (child.columns[*own].ty, parent.columns[*its].ty))
        .collect()
}

/// The condition under which the value `own` references `its`.
fn reference_condition(own: &str, own_type: ColumnType, its: &str, its_type: ColumnType) -> String {
    let trimmed = |value: &str| format!("rtrim(CAST({value} AS TEXT))");
    if let Some(length) = own_type.loosely_referenced_length(its_type) {
        let is_found =
            format!("length({own}) = {length} OR length({own}) - length(rtrim({own})) <= {TRAILING_SPACES_MAX}");
        return format!("{} = CASE WHEN {is_found} THEN rtrim({own}) END", trimmed(its));
    }
    match (own_type, its_type) {
        (_, ColumnType::Char { .. }) if own_type != its_type => format!("{} = {}", trimmed(its), trimmed(own)),
        (ColumnType::Char { .. }, _) if own_type != its_type => format!("{its} = {}", trimmed(own)),
        _ => format!("{its} = {own}"),
    }
}

fn orphans(key: &ForeignKey, child: &Table, parent: &Table) -> Probe {
    let (own, its) = (qualified("c", child, &key.columns), qualified("p", parent, &key.parent_columns));
    let pairs = own.iter().zip(&its).zip(column_types(key, child, parent));
    let equal: Vec<_> =
        pairs.map(|((own, its), (own_type, its_type))| reference_condition(own, own_type, its, its_type)).collect();
    // With MATCH FULL, a key that is partly NULL matches no parent, and so is found as a violation.
    let is_checked = not_null(&own, if key.is_match_full { " OR " } else { " AND " });
    let text = format!(
        "SELECT {} FROM {PUBLIC_SCHEMA}.{} AS c WHERE ({is_checked}) \
         AND NOT EXISTS (SELECT 1 FROM {PUBLIC_SCHEMA}.{} AS p WHERE {}) LIMIT 1",
        own.join(", "),
        quoted_text(&child.name),
        quoted_text(&parent.name),
        equal.join(" AND ")
    );
    let fault = format!(
        "a row of table \"{}\" violates the foreign key \"{}\", because table \"{}\" lacks its key",
        child.name, key.name, parent.name
    );
    let tables = vec![ProbedTable::new(child, "c", &key.columns), ProbedTable::new(parent, "p", &key.parent_columns)];
    Probe { text, text_with_values: None, code: Code::ForeignKeyViolation, fault, constraint: key.name.clone(), tables }
}

fn nulls(key: &Index, table: &Table) -> Probe {
    let columns = qualified("t", table, &key.columns);
    let (name, present) = (quoted_text(&table.name), not_null(&columns, " AND "));
    let text = format!("SELECT {} FROM {PUBLIC_SCHEMA}.{name} AS t WHERE NOT ({present}) LIMIT 1", columns.join(", "));
    let fault = format!("a row of table \"{}\" has NULL in the primary key \"{}\"", table.name, key.name);
    Probe {
        text,
        text_with_values: None,
        code: Code::NullViolation,
        fault,
        constraint: table.key_name().unwrap_or_default(),
        tables: vec![ProbedTable::new(table, "t", &key.columns)],
    }
}

fn duplicates(index: &Index, table: &Table) -> Probe {
    let columns = qualified("t", table, &index.columns);
    let key = qualified("t", table, index.columns_of_keys());
    let select = |items: &[String]| {
        format!(
            "SELECT {} FROM {PUBLIC_SCHEMA}.{} AS t WHERE {} GROUP BY {} HAVING count(*) > 1 LIMIT 1",
            items.join(", "),
            quoted_text(&table.name),
            not_null(&columns, " AND "),
            key.join(", ")
        )
    };
    let value = |(at, stored): (&usize, &String)| match table.columns[*at].keyed_type() {
        Some(_) => key_value(table, *at).map(|value| format!("min(CAST({value} AS TEXT))")),
        None => Some(stored.clone()),
    };
    let values: Option<Vec<_>> = index.columns_of_keys().iter().zip(&key).map(value).collect();
    let (text, text_with_values) = (select(&key), values.filter(|values| *values != key).map(|it| select(&it)));
    let fault =
        format!("table \"{}\" has several rows with one key of the unique index \"{}\"", table.name, index.name);
    Probe {
        text,
        text_with_values,
        code: Code::DuplicateKey,
        fault,
        constraint: index.name.clone(),
        tables: vec![ProbedTable::new(table, "t", &index.columns)],
    }
}
