//! A procedure compiled to steps that the master of its rows runs as one transaction, without the query engine.
//!
//! Each statement finds one row by its full primary key, or inserts rows. Jumps only go forward, so a script always
//! terminates. The procedures that it calls are inlined.

use super::compiled::Variants;
use crate::body::raise::{RaiseOption, raised_error};
use crate::dml::coerce_to_column;
use crate::routine::modifiers::ServedArguments;
use crate::routine::{coerce_variable, no_rows_error, unpadded};
use crud::wire::{self, OpKind};
use crud::{Layout, RowWriter, update};
use model::expression::SqlExpression;
use model::msgpack::{self, Reader};
use model::program::EvalContext;
use model::{
    BucketId, Code, ColumnType, CompiledExpression, Durability, Error, RequiredRights, Result, Sequence, Value, text,
};
use sql_cluster::ScriptInput;
use sql_cluster::expression::computes_same;
use sql_cluster::result::{ResultColumns, RowSet, StatementResult};
use sql_cluster::rules::Rules;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// In a program, positions from this one up are columns of the current row; lower ones are variables.
pub(super) const FIRST_COLUMN_POSITION: usize = 1 << 20;

/// The maximum run time of a script, which blocks its instance while it runs.
const BUSY_MAX: Duration = Duration::from_millis(500);
/// The maximum total size of string variables. It is checked only when a string longer than `LONG_BYTES` is assigned.
const TEXTS_BYTES_MAX: usize = 64 << 20;
const LONG_BYTES: usize = 64 << 10;

/// A procedure that is compiled to operations on keys, and runs as one transaction on a storage.
#[derive(Debug, Default)]
pub struct Script {
    /// The privileges that the procedure's statements need, each for a named privilege role or, if None, for the
    /// caller.
    pub needs: Vec<(Option<String>, Vec<RequiredRights>)>,
    /// Variables that receive the next value of a sequence before the script starts.
    pub sequences: Vec<(usize, Sequence)>,
    pub(super) parameters: usize,
    /// The types of the variables: parameters, FOUND, CURRENT_USER, declared variables, and those of called procedures.
    pub(super) variables: Vec<ColumnType>,
    /// The maximum number of random UUIDs that it needs.
    pub(super) uuid_count: usize,
    pub(super) steps: Vec<Step>,
    /// The procedure's result columns; None if it returns the number of changed rows.
    pub(super) returns: Option<ResultColumns>,
    /// An error that prevents creating the procedure. An already stored procedure runs, and fails only if it reaches
    /// the faulty step.
    pub(crate) creation_error: Option<Error>,
    /// The expressions that have the rules of their creator's protocol.
    pub(super) expressions: Vec<SqlExpression>,
    pub(super) served_arguments: ServedArguments,
    /// Whether a default calls `statement_timestamp()`. A script has only the time of `now()`.
    pub(super) reads_statement_start: bool,
    /// The cached results of `follows`.
    followed_rules: Variants<(Rules, bool)>,
}

#[derive(Debug)]
pub(super) enum Step {
    Assign {
        to: usize,
        value: CompiledExpression,
    },
    /// A statement, and the variable that records whether it found a row.
    Statement {
        found: usize,
        action: Action,
    },
    /// Jumps to another step unless the condition holds.
    Unless {
        condition: CompiledExpression,
        to: usize,
    },
    Go {
        to: usize,
    },
    Raise {
        texts: Vec<String>,
        arguments: Vec<CompiledExpression>,
        options: Vec<(RaiseOption, CompiledExpression)>,
    },
}

#[derive(Debug)]
pub(super) enum Action {
    Select { row: Option<KeyLookup>, items: Vec<CompiledExpression>, into: RowDestination },
    Update { row: KeyLookup, assignments: Vec<(usize, CompiledExpression)> },
    Delete { row: KeyLookup },
    Insert { target: TargetTable, verb: OpKind, rows: Vec<Vec<CompiledExpression>> },
}

/// A table and its number of buckets.
#[derive(Clone, Debug)]
pub(super) struct TargetTable {
    pub layout: Arc<Layout>,
    pub buckets: u32,
}

/// A row by its primary key, and a condition on it.
#[derive(Debug)]
pub(super) struct KeyLookup {
    pub target: TargetTable,
    pub key: Vec<CompiledExpression>,
    pub condition: Option<CompiledExpression>,
}

/// The destination of a SELECT's row.
#[derive(Debug)]
pub(super) enum RowDestination {
    /// The row is assigned to variables; with `is_strict`, a missing row is an error.
    Into {
        variables: Vec<usize>,
        is_strict: bool,
    },
    /// Adds the row to the procedure's result, with these column types.
    Returned(Vec<ColumnType>),
    Discard,
}

/// The storage on which a script runs.
pub trait ScriptStorage {
    /// Runs a `crud::wire` operation in the script's transaction, and appends the elements of its response.
    fn operate(&mut self, layout: &Layout, bucket: BucketId, operation: &[u8], response: &mut Vec<u8>) -> Result<()>;

    /// Whether other work runs during its operations, so that their time does not keep the instance busy.
    fn yields(&self) -> bool {
        false
    }
}

impl Script {
    /// Whether it computes as a query with these rules does. Its assignments always convert times in UTC.
    pub(super) fn follows(&self, rules: Rules) -> bool {
        let compare = || (rules, self.expressions.iter().all(|sql| computes_same(sql, rules)));
        let known = &self.followed_rules;
        rules.dialect.time_zone.is_utc() && known.find(|it| it.0 == rules).unwrap_or_else(|| known.add(compare())).1
    }

    /// Returns the number of random UUIDs that the caller must supply to run this script.
    pub fn uuid_count(&self) -> usize {
        self.uuid_count
    }

    /// Whether one of its statements is an INSERT of several rows.
    pub(crate) fn inserts_several_rows(&self) -> bool {
        let is_such =
            |step: &Step| matches!(step, Step::Statement { action: Action::Insert { rows, .. }, .. } if rows.len() > 1);
        self.steps.iter().any(is_such)
    }

    /// Whether it updates or deletes rows of a table.
    pub fn changes_rows_of(&self, table: model::TableId) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Statement { action: Action::Update { row, .. } | Action::Delete { row }, .. } => {
                row.target.layout.table.id == table
            }
            _ => false,
        })
    }

    /// The highest durability among the tables that it writes.
    pub fn durability(&self) -> Durability {
        let tables = self.steps.iter().filter_map(|step| match step {
            Step::Statement { action: Action::Update { row, .. } | Action::Delete { row }, .. } => Some(&row.target),
            Step::Statement { action: Action::Insert { target, .. }, .. } => Some(target),
            _ => None,
        });
        tables.map(|target| target.layout.table.durability).max().unwrap_or_default()
    }

    /// Reads what `ScriptInput::write` wrote for this script.
    ///
    /// Errors: `Argument`.
    pub fn read_input(&self, reader: &mut Reader<'_>) -> Result<ScriptInput> {
        let count = reader.array_len()?;
        let types = self.variables.iter().take(count);
        // Older builds send dates and times as strings.
        let arguments =
            types.map(|ty| coerce_variable(Value::read_stored(reader, *ty)?, *ty)).collect::<Result<_>>()?;
        let (user, now_us, uuids) = (reader.str()?.to_owned(), reader.int()?, reader.bin()?.to_vec());
        let numbers = (0..reader.array_len()?).map(|_| reader.int()).collect::<Result<_>>()?;
        Ok(ScriptInput { arguments, user, now_us, uuids, numbers })
    }

    /// Runs the script.
    ///
    /// Errors: those of its statements, after which the caller must roll back; `SchemaChanged` when the inputs were
    /// prepared for another version of the procedure.
    pub fn run(&self, input: &ScriptInput, site: &mut dyn ScriptStorage) -> Result<StatementResult> {
        let fits = input.arguments.len() == self.parameters
            && input.uuids.len() == self.uuid_count * 16
            && input.numbers.len() == self.sequences.len();
        if !fits {
            return Err(Error::new(Code::SchemaChanged, "the procedure was replaced while it was called"));
        }
        let mut run = ScriptRun {
            script: self,
            input,
            site,
            values: Vec::new(),
            uuids: 0.into(),
            changed: 0,
            rows: Vec::new(),
            count: 0,
            busy_until: Instant::now() + BUSY_MAX,
        };
        run.values = vec![Value::Null; self.variables.len()];
        run.values[..self.parameters].clone_from_slice(&input.arguments);
        run.values[self.parameters + 1] = Value::Text(input.user.clone());
        for ((variable, _), number) in self.sequences.iter().zip(&input.numbers) {
            run.values[*variable] = Value::Integer(*number);
        }
        run.steps()?;
        let ScriptRun { rows, count, changed, .. } = run;
        Ok(match &self.returns {
            Some(columns) => StatementResult::Rows(RowSet { columns: columns.clone(), rows, count }),
            None => StatementResult::Count(changed),
        })
    }

    /// Decodes the result of this script as another instance sent it.
    ///
    /// Errors: `Argument` when the bytes are something else.
    pub fn decode_result(&self, map: &[u8]) -> Result<StatementResult> {
        StatementResult::from_map(map, self.returns.as_ref())
    }
}

struct ScriptRun<'a> {
    script: &'a Script,
    input: &'a ScriptInput,
    site: &'a mut dyn ScriptStorage,
    values: Vec<Value>,
    /// The number of UUIDs used so far.
    uuids: std::cell::Cell<usize>,
    changed: u64,
    /// The result rows and their number.
    rows: Vec<u8>,
    count: usize,
    busy_until: Instant,
}

/// A row that a procedure's statement has looked up by primary key.
struct FoundRow {
    /// The row's primary key, bucket and tuple, in their stored encoding.
    key: Vec<u8>,
    bucket: BucketId,
    tuple: Vec<u8>,
}

/// The inputs of a program: the variables and, optionally, a stored row.
struct Frame<'a> {
    values: &'a [Value],
    row: Option<(&'a Layout, &'a [u8])>,
    input: &'a ScriptInput,
    uuids: &'a std::cell::Cell<usize>,
}

impl EvalContext for Frame<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        let missing = || Error::internal("a procedure reads a column that does not exist");
        let Some(column) = position.checked_sub(FIRST_COLUMN_POSITION) else {
            return self.values.get(position).cloned().ok_or_else(missing);
        };
        let (layout, tuple) = self.row.ok_or_else(missing)?;
        let bytes = layout.column(tuple, column).ok_or_else(missing)?;
        let ty = layout.codecs[column].ty;
        Value::read_stored(&mut Reader::new(bytes), ty).map(|value| unpadded(value, ty))
    }

    fn now(&self) -> Result<i64> {
        Ok(self.input.now_us)
    }

    fn new_uuid(&self) -> Result<[u8; 16]> {
        let at = self.uuids.replace(self.uuids.get() + 1) * 16;
        let bytes = self.input.uuids.get(at..at + 16).and_then(|bytes| bytes.try_into().ok());
        let mut uuid: [u8; 16] = bytes.ok_or_else(|| Error::internal("a procedure ran out of pregenerated UUIDs"))?;
        // Set the version (4, random) and variant bits of the UUID, as RFC 9562 defines them.
        uuid[6] = (uuid[6] & 0x0f) | 0x40;
        uuid[8] = (uuid[8] & 0x3f) | 0x80;
        Ok(uuid)
    }
}

impl ScriptRun<'_> {
    fn value(&self, program: &CompiledExpression, row: Option<(&Layout, &[u8])>) -> Result<Value> {
        program.evaluate(&Frame { values: &self.values, row, input: self.input, uuids: &self.uuids })
    }

    fn assign(&mut self, to: usize, value: Value) -> Result<()> {
        self.values[to] = coerce_variable(value, self.script.variables[to])?;
        if !matches!(&self.values[to], Value::Text(text) if text.len() > LONG_BYTES) {
            return Ok(());
        }
        let bytes = |value: &Value| if let Value::Text(text) = value { text.len() } else { 0 };
        match self.values.iter().map(bytes).sum::<usize>() > TEXTS_BYTES_MAX {
            true => Err(Error::new(Code::LimitExceeded, "the variables of a procedure hold too much text")),
            false => Ok(()),
        }
    }

    fn steps(&mut self) -> Result<()> {
        let script = self.script;
        let mut at = 0;
        while let Some(step) = script.steps.get(at) {
            at += 1;
            if Instant::now() > self.busy_until {
                let message = format!("the procedure kept its instance busy for {} ms", BUSY_MAX.as_millis());
                return Err(Error::new(Code::LimitExceeded, message));
            }
            match step {
                Step::Go { to } => at = *to,
                Step::Unless { condition, to } => {
                    if self.value(condition, None)? != Value::Boolean(true) {
                        at = *to;
                    }
                }
                Step::Assign { to, value } => {
                    let value = self.value(value, None)?;
                    self.assign(*to, value)?;
                }
                Step::Raise { texts, arguments, options } => {
                    let values: Vec<Value> = arguments.iter().map(|a| self.value(a, None)).collect::<Result<_>>()?;
                    let mut given = Vec::with_capacity(options.len());
                    for (option, value) in options {
                        given.push((*option, self.value(value, None)?));
                    }
                    return Err(raised_error(texts, &values, &given));
                }
                Step::Statement { found, action } => {
                    let is_found = self.action(action)?;
                    self.values[*found] = Value::Boolean(is_found);
                }
            }
        }
        Ok(())
    }

    /// Executes a statement; returns whether it found a row.
    fn action(&mut self, action: &Action) -> Result<bool> {
        let changed = match action {
            Action::Select { row, items, into } => return self.select(row.as_ref(), items, into),
            Action::Update { row, assignments } => self.update(row, assignments)?.into(),
            Action::Delete { row } => self.delete(row)?.into(),
            Action::Insert { target, verb, rows } => {
                let mut inserted = 0;
                for row in rows {
                    inserted += self.insert(target, *verb, row)?;
                }
                inserted
            }
        };
        self.changed += changed;
        Ok(changed > 0)
    }

    /// Appends the key of a row; returns its bucket, or None when no row can have the key.
    fn key(&self, row: &KeyLookup, out: &mut Vec<u8>) -> Result<Option<BucketId>> {
        let mut parts = Vec::with_capacity(32);
        msgpack::write_array_len(&mut parts, row.key.len());
        for part in &row.key {
            match self.value(part, None)? {
                // Nothing is equal to NULL.
                Value::Null => return Ok(None),
                value => value.write_external(&mut parts),
            }
        }
        RowWriter::new(&row.target.layout, row.target.buckets).key(&mut Reader::new(&parts), out)
    }

    /// Runs an operation; returns the first element of its response.
    fn operate(&mut self, target: &TargetTable, bucket: BucketId, operation: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut response = Vec::new();
        let began = self.site.yields().then(Instant::now);
        self.site.operate(&target.layout, bucket, operation, &mut response)?;
        self.busy_until += began.map(|began| began.elapsed()).unwrap_or_default();
        let mut reader = Reader::new(&response);
        Ok(if reader.array_len()? == 0 { None } else { Some(reader.raw()?.to_vec()) })
    }

    /// Returns the stored row with its key and bucket, if it exists and satisfies the condition.
    fn find(&mut self, row: &KeyLookup) -> Result<Option<FoundRow>> {
        let mut key = Vec::with_capacity(32);
        let Some(bucket) = self.key(row, &mut key)? else { return Ok(None) };
        let mut operation = Vec::with_capacity(48);
        wire::write_op_head(&mut operation, OpKind::Get, 0, &row.target.layout.table, 1);
        operation.extend_from_slice(&key);
        let Some(tuple) = self.operate(&row.target, bucket, &operation)? else { return Ok(None) };
        let holds = match &row.condition {
            None => true,
            Some(condition) => self.value(condition, Some((&row.target.layout, &tuple)))? == Value::Boolean(true),
        };
        Ok(holds.then_some(FoundRow { key, bucket, tuple }))
    }

    fn select(&mut self, row: Option<&KeyLookup>, items: &[CompiledExpression], into: &RowDestination) -> Result<bool> {
        let found = match row {
            Some(row) => self.find(row)?.map(|FoundRow { tuple, .. }| Some((&*row.target.layout, tuple))),
            None => Some(None),
        };
        let values: Option<Vec<Value>> = match &found {
            None => None,
            Some(row) => {
                let row = row.as_ref().map(|(layout, tuple)| (*layout, &tuple[..]));
                Some(items.iter().map(|item| self.value(item, row)).collect::<Result<_>>()?)
            }
        };
        let is_found = values.is_some();
        match (into, values) {
            (RowDestination::Into { is_strict: true, .. }, None) => {
                return Err(no_rows_error());
            }
            (RowDestination::Into { variables, .. }, values) => {
                let values = values.unwrap_or_else(|| vec![Value::Null; variables.len()]);
                for (variable, value) in variables.iter().zip(values) {
                    self.assign(*variable, value)?;
                }
            }
            (RowDestination::Returned(types), Some(values)) => {
                msgpack::write_array_len(&mut self.rows, types.len());
                for (ty, value) in types.iter().zip(values) {
                    text::assignment_cast(value, *ty)?.write_result(&mut self.rows);
                }
                self.count += 1;
            }
            (RowDestination::Returned(_) | RowDestination::Discard, _) => {}
        }
        Ok(is_found)
    }

    fn update(&mut self, row: &KeyLookup, assignments: &[(usize, CompiledExpression)]) -> Result<bool> {
        let Some(FoundRow { key, bucket, tuple }) = self.find(row)? else { return Ok(false) };
        let layout = &row.target.layout;
        let mut wanted = Vec::new();
        msgpack::write_array_len(&mut wanted, assignments.len());
        for (column, value) in assignments {
            let value = self.value(value, Some((layout, &tuple)))?;
            msgpack::write_array_len(&mut wanted, 3);
            msgpack::write_str(&mut wanted, "=");
            msgpack::write_str(&mut wanted, &layout.table.columns[*column].name);
            coerce_to_column(&layout.table, *column, value)?.write_external(&mut wanted);
        }
        let mut operations = Vec::new();
        let checks = update::to_tarantool_operations(layout, &mut Reader::new(&wanted), &mut operations)?;
        let flags = if checks { wire::FLAG_CHECK_TYPES } else { 0 };
        let mut operation = Vec::with_capacity(64);
        wire::write_op_head(&mut operation, OpKind::Update, flags | wire::FLAG_NO_RETURN, &layout.table, 2);
        operation.extend_from_slice(&key);
        operation.extend_from_slice(&operations);
        self.operate(&row.target, bucket, &operation)?;
        Ok(true)
    }

    fn delete(&mut self, row: &KeyLookup) -> Result<bool> {
        let Some(FoundRow { key, bucket, .. }) = self.find(row)? else { return Ok(false) };
        let mut operation = Vec::with_capacity(48);
        wire::write_op_head(&mut operation, OpKind::Delete, wire::FLAG_NO_RETURN, &row.target.layout.table, 1);
        operation.extend_from_slice(&key);
        self.operate(&row.target, bucket, &operation)?;
        Ok(true)
    }

    fn insert(&mut self, target: &TargetTable, verb: OpKind, row: &[CompiledExpression]) -> Result<u64> {
        let table = &target.layout.table;
        let value = |(at, program)| coerce_to_column(table, at, self.value(program, None)?);
        let values: Vec<Value> = row.iter().enumerate().map(value).collect::<Result<_>>()?;
        let mut operation = Vec::with_capacity(64);
        wire::write_op_head(&mut operation, verb, wire::FLAG_NO_RETURN, table, 1);
        let bucket = RowWriter::new(&target.layout, target.buckets).row_of_values(&values, &mut operation)?;
        let response = self.operate(target, bucket, &operation)?;
        match response.filter(|_| verb == OpKind::InsertOrSkip) {
            Some(count) => Reader::new(&count).uint(),
            None => Ok(1),
        }
    }
}
