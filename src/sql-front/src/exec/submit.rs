//! Implements `INSERT INTO _pico_task`: each row becomes the options of a `picodata.task.submit`.

use crate::exec::Execution;
use crate::names::NameResolver;
use crate::statement::{Insert, OnConflict, Statement};
use model::ColumnType::{self, BigInt, Double, Json, Text, TimestampTz};
use model::msgpack::{write_map_len, write_str};
use model::table::TASK_VIEW_NAME;
use model::{Code, Column, Distribution, Engine, Error, Result, Table, TableState, Value, text};
use sql_cluster::result::StatementResult;
use sql_syntax::fold_case;
use sqlparser::ast::{Expr, SelectItem};
use std::sync::Arc;

/// The columns that can be inserted. All but `on_table` are named after their options.
const COLUMNS: [(&str, ColumnType); 14] = [
    ("task", Text),
    ("on_table", Text),
    ("key", Json),
    ("args", Json),
    ("idempotency_key", Text),
    ("queue", Text),
    ("semantics", Text),
    ("priority", BigInt),
    ("attempts", BigInt),
    ("run_at", TimestampTz),
    ("delay", Double),
    ("timeout", Double),
    ("expires", Double),
    ("remember", Double),
];
/// The maximum number of tasks per statement or transaction, because one master writes them all without yielding.
const TASKS_MAX: usize = 1_000;

impl Execution<'_> {
    /// Validates the clauses and columns of a submission without evaluating anything.
    ///
    /// Errors: those of INSERT; `Unsupported`.
    pub(crate) fn check_submission(&self, statement: &Statement, insert: &Insert) -> Result<()> {
        check_clauses(insert)?;
        let schema = self.cluster.schema();
        let names = NameResolver { schema: &*schema, text: self.text };
        self.dml_execution(statement).resolve_insert_into(Arc::new(task_table()), insert, &names).map(|_| ())
    }

    /// Appends the MessagePack options of each task; returns the number of tasks.
    ///
    /// Errors: those of INSERT; `Unsupported`; `LimitExceeded`.
    pub(crate) async fn tasks_of(
        &self,
        statement: &Statement,
        insert: &Insert,
        tasks: &mut Vec<Vec<u8>>,
    ) -> Result<usize> {
        check_clauses(insert)?;
        let (schema, changer) = (self.cluster.schema(), self.dml_execution(statement));
        let inserted = changer.resolve_insert_into(
            Arc::new(task_table()),
            insert,
            &NameResolver { schema: &*schema, text: self.text },
        )?;
        let mut rows = changer.evaluate_rows(insert, &inserted.table, &inserted.columns, inserted.rows).await?;
        changer.apply_dialect(&inserted.table, &inserted.columns, &mut rows)?;
        let count = rows.len();
        if tasks.len() + count > TASKS_MAX {
            let message = format!("a statement or transaction can submit at most {TASKS_MAX} tasks");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("submit them in smaller batches"));
        }
        for row in rows {
            tasks.push(options(&inserted.columns, row)?);
        }
        Ok(count)
    }
}

fn check_clauses(insert: &Insert) -> Result<()> {
    let returns_id = match insert.returning.as_deref() {
        Some([SelectItem::UnnamedExpr(Expr::Identifier(name))]) => fold_case(name).text == "id",
        returning => returning.is_none(),
    };
    let (rule, hint) = match () {
        () if insert.columns.is_none() => ("has to name its columns", "such as (task, on_table, key, args)"),
        () if insert.on_conflict != OnConflict::Fail => {
            ("does not support ON CONFLICT", "use the column idempotency_key to prevent duplicates")
        }
        () if !returns_id => ("can return only id", "picodata.task.get(id) returns the other fields"),
        () => return Ok(()),
    };
    Err(Error::new(Code::Unsupported, format!("INSERT INTO {TASK_VIEW_NAME} {rule}")).with_hint(hint))
}

/// A table definition with these columns, against which the INSERT is resolved.
fn task_table() -> Table {
    Table {
        id: 0,
        name: TASK_VIEW_NAME.into(),
        version: 0,
        engine: Engine::Memtx,
        distribution: Distribution::Global,
        columns: COLUMNS.iter().map(|(name, ty)| Column::new(*name, *ty, true)).collect(),
        primary_key: Vec::new(),
        indexes: Vec::new(),
        state: TableState::Operable,
        checks: Vec::new(),
        durability: Default::default(),
        primary_key_name: None,
        rewrites: Default::default(),
        location: Default::default(),
        constraints: Default::default(),
        triggers: Vec::new(),
    }
}

fn options(columns: &[usize], row: Vec<Option<Value>>) -> Result<Vec<u8>> {
    let mut out = Vec::new();
    write_map_len(&mut out, row.len());
    for ((name, ty), value) in columns.iter().map(|at| COLUMNS[*at]).zip(row) {
        write_str(&mut out, if name == "on_table" { "table" } else { name });
        let written = match (ty, value.unwrap_or(Value::Null)) {
            (Json, Value::Text(json)) => crud::json::pack(&json, &mut out),
            (Json, value) => {
                value.write_external(&mut out);
                Ok(())
            }
            (ty, value) => text::assignment_cast(value, ty).map(|value| value.write_external(&mut out)),
        };
        written.map_err(|error| error.with_subject(format_args!("column \"{name}\"")))?;
    }
    Ok(out)
}

/// The result of the statement that submitted the tasks with these ids.
pub(crate) fn task_insert_result(insert: &Insert, ids: &[String]) -> StatementResult {
    match insert.returning {
        Some(_) => StatementResult::of_texts("id", ids),
        None => StatementResult::Count(ids.len() as u64),
    }
}
