//! The cursors of one call. A cursor variable holds the name of its cursor.
//!
//! OPEN runs the whole query and keeps its rows, so every cursor can move in both directions.

use super::Interpreter;
use crate::body::datum::{Datum, Record, RowType, Scalar};
use crate::body::{Direction, Expression, Open, Target};
use crate::expand::variables::Expected;
use crate::routine::values::{null_row, read_row};
use model::msgpack::Reader;
use model::{Code, Error, Result, Table, Value, sqlstate};
use sql_cluster::result::RowSet;
use std::sync::Arc;

/// The maximum number of open cursors of one call.
const CURSORS_MAX: usize = 1_000;

#[derive(Default)]
pub(super) struct Cursors {
    open: Vec<Cursor>,
    /// The id of the next cursor.
    pub next_id: u64,
}

struct RowKeys {
    table: Arc<Table>,
    /// The type of a row with its key.
    ty: RowType,
}

struct Cursor {
    id: u64,
    name: String,
    ty: RowType,
    /// Set if each row ends with the primary key of a table, for WHERE CURRENT OF.
    keys: Option<RowKeys>,
    rows: Vec<u8>,
    /// The offset of each row in `rows`.
    offsets: Vec<usize>,
    /// The number of the current row, from 1. It is 0 before the first row, and one too high after the last.
    position: i64,
    can_scroll: bool,
    /// Whether a loop reads it, so that nothing else may close it.
    is_pinned: bool,
}

fn cursor_error(state: &str, message: String) -> Error {
    Error::precise(Code::Procedure, state, message)
}

impl Cursor {
    fn new(id: u64, name: String, set: RowSet, whole: RowType, keyed: Option<Arc<Table>>) -> Result<Self> {
        let (mut reader, mut offsets) = (Reader::new(&set.rows), Vec::new());
        let key_len = keyed.as_ref().map_or(0, |table| table.primary_key.len());
        let ty: RowType = whole[..whole.len().saturating_sub(key_len)].into();
        let keys = keyed.map(|table| RowKeys { table, ty: whole });
        for _ in 0..set.count {
            offsets.push(set.rows.len() - reader.rest().len());
            reader.skip()?;
        }
        Ok(Self { id, name, ty, keys, rows: set.rows, offsets, position: 0, can_scroll: true, is_pinned: false })
    }

    fn bytes(&self) -> usize {
        self.rows.len() + size_of_val(self.offsets.as_slice())
    }

    /// Moves the cursor, and returns the number of rows that FETCH would return. A `count` of None stands for ALL.
    fn advance(&mut self, direction: Direction, count: Option<i64>) -> Result<u64> {
        let (from, end) = (self.position, self.offsets.len() as i64 + 1);
        let count = count.unwrap_or(end);
        let to = match direction {
            Direction::Forward | Direction::Relative => from + count,
            Direction::Backward => from - count,
            Direction::Absolute if count < 0 => end + count,
            Direction::Absolute => count,
        };
        let to = to.clamp(0, end);
        let is_on_row = (1..end).contains(&to);
        if !self.can_scroll && (to < from || to == from && is_on_row) {
            let message = format!("cursor \"{}\" can only move forward", self.name);
            return Err(
                cursor_error(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message).with_hint("declare it SCROLL")
            );
        }
        self.position = to;
        Ok(match direction {
            Direction::Forward | Direction::Backward if to != from => to.abs_diff(from) - u64::from(!is_on_row),
            _ => is_on_row.into(),
        })
    }

    fn current_row(&self) -> Result<Option<Record>> {
        let without_key = |mut row: Record| {
            row.values.iter_mut().for_each(|values| values.truncate(self.ty.len()));
            Record { ty: Some(self.ty.clone()), ..row }
        };
        Ok(self.current_row_with_key()?.map(without_key))
    }

    fn current_row_with_key(&self) -> Result<Option<Record>> {
        let ty = self.keys.as_ref().map_or(&self.ty, |keys| &keys.ty);
        let offset = usize::try_from(self.position - 1).ok().and_then(|at| self.offsets.get(at));
        offset.map(|offset| read_row(&mut Reader::new(&self.rows[*offset..]), ty)).transpose()
    }
}

impl Cursors {
    fn get(&mut self, id: u64) -> Result<&mut Cursor> {
        self.open.iter_mut().find(|cursor| cursor.id == id).ok_or_else(|| Error::internal("a cursor is not open"))
    }

    pub fn pin(&mut self, id: u64) {
        self.open.iter_mut().filter(|cursor| cursor.id == id).for_each(|cursor| cursor.is_pinned = true);
    }

    pub fn next_row(&mut self, id: u64) -> Result<Option<Record>> {
        let cursor = self.get(id)?;
        cursor.advance(Direction::Forward, Some(1))?;
        cursor.current_row()
    }
}

impl Interpreter<'_> {
    fn cursor_name(&self, variable: usize) -> Result<Option<&str>> {
        match self.variables[variable].as_scalar().map(|scalar| &scalar.value) {
            Some(Value::Text(name)) => Ok(Some(name)),
            Some(Value::Null) => Ok(None),
            _ => {
                let message = format!("variable \"{}\" is not a cursor", self.name_of(variable));
                Err(cursor_error(sqlstate::DATATYPE_MISMATCH, message))
            }
        }
    }

    /// The open cursor that a variable names.
    fn cursor_of(&mut self, variable: usize) -> Result<&mut Cursor> {
        let at = self.position_of_cursor(variable)?;
        Ok(&mut self.cursors.open[at])
    }

    /// Returns the primary key of a cursor's current row, which must be one of this table.
    pub(super) fn current_key(&self, variable: usize, table: &Table) -> Result<Vec<Scalar>> {
        let cursor = &self.cursors.open[self.position_of_cursor(variable)?];
        let invalid =
            |fault: &str| cursor_error(sqlstate::INVALID_CURSOR_STATE, format!("cursor \"{}\" {fault}", cursor.name));
        let is_same = |keys: &RowKeys| keys.table.id == table.id && keys.table.primary_key == table.primary_key;
        if !cursor.keys.as_ref().is_some_and(is_same) {
            return Err(invalid(&format!("is not a simply updatable scan of table \"{}\"", table.name))
                .with_hint("select from that table alone, without EXECUTE, WITH, DISTINCT or grouping"));
        }
        let row = cursor.current_row_with_key()?.ok_or_else(|| invalid("is not positioned on a row"))?;
        Ok((cursor.ty.len()..row.fields().len()).map(|at| row.field(at)).collect())
    }

    fn position_of_cursor(&self, variable: usize) -> Result<usize> {
        let name = self.cursor_name(variable)?.ok_or_else(|| {
            let message = format!("cursor variable \"{}\" is NULL", self.name_of(variable));
            cursor_error(sqlstate::NULL_VALUE_NOT_ALLOWED, message)
        })?;
        self.cursors.open.iter().position(|cursor| cursor.name == name).ok_or_else(|| {
            cursor_error(sqlstate::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist"))
                .with_hint("a cursor can be used only within the call that has opened it")
        })
    }

    /// Opens a cursor, and returns its id.
    pub(super) async fn open(&mut self, open: &Open) -> Result<u64> {
        let (compiled, id) = (self.compiled, self.cursors.next_id);
        let name = self.cursor_name(open.cursor)?.map_or_else(|| format!("<unnamed portal {}>", id + 1), str::to_owned);
        if self.cursors.open.iter().any(|cursor| cursor.name == name) {
            return Err(cursor_error(sqlstate::DUPLICATE_CURSOR, format!("cursor \"{name}\" is already open")));
        }
        if self.cursors.open.len() >= CURSORS_MAX {
            let message = format!("a routine has at most {CURSORS_MAX} open cursors");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("CLOSE them"));
        }
        for (variable, argument) in &open.arguments {
            let value = self.evaluate(argument, Expected::Any).await?;
            self.assign(&Target::whole(*variable), value)?;
        }
        let bound = compiled.body.variables[open.cursor].cursor.as_ref().map(|bound| &bound.query);
        let query = open.query.as_ref().or(bound).ok_or_else(|| Error::internal("a cursor has no query"))?;
        let ((ty, set), keyed) = match self.rows_with_keys(query).await? {
            Some((rows, table)) => (rows, Some(table)),
            None => (self.rows_of(query, true).await?, None),
        };
        let cursor = Cursor { can_scroll: open.can_scroll, ..Cursor::new(id, name.clone(), set, ty, keyed)? };
        self.assign(&Target::whole(open.cursor), Datum::Scalar(Scalar::text(name)))?;
        self.memory.grow(cursor.bytes())?;
        self.cursors.open.push(cursor);
        self.cursors.next_id += 1;
        Ok(id)
    }

    /// Runs FETCH, or MOVE if there are no targets.
    pub(super) async fn fetch(
        &mut self,
        variable: usize,
        direction: Direction,
        count: Option<&Expression>,
        targets: &[Target],
    ) -> Result<()> {
        let count = match count {
            Some(count) => Some(self.integer(count, "the position of a cursor").await?),
            None => None,
        };
        let cursor = self.cursor_of(variable)?;
        let passed = cursor.advance(direction, count)?;
        if !targets.is_empty() {
            let row = cursor.current_row()?.unwrap_or_else(|| null_row(&cursor.ty));
            self.assign_row(targets, row)?;
        }
        self.row_count = passed;
        self.set_found(passed > 0);
        Ok(())
    }

    pub(super) fn close(&mut self, variable: usize) -> Result<()> {
        let cursor = self.cursor_of(variable)?;
        if cursor.is_pinned {
            let message = format!("cursor \"{}\" is read by a loop, which closes it", cursor.name);
            return Err(cursor_error(sqlstate::INVALID_CURSOR_STATE, message));
        }
        let id = cursor.id;
        self.remove_cursor(id);
        Ok(())
    }

    pub(super) fn remove_cursor(&mut self, id: u64) {
        self.remove_cursors(|cursor| cursor.id == id);
    }

    /// Closes the cursors from this id on, as the end of their transaction does. Those of loops stay open.
    pub(super) fn close_cursors_from(&mut self, id: u64) {
        self.remove_cursors(|cursor| cursor.id >= id && !cursor.is_pinned);
    }

    fn remove_cursors(&mut self, is_removed: impl Fn(&Cursor) -> bool) {
        self.memory.shrink(self.cursors.open.iter().filter(|cursor| is_removed(cursor)).map(Cursor::bytes).sum());
        self.cursors.open.retain(|cursor| !is_removed(cursor));
    }
}
