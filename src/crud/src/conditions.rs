//! Translates users' conditions, such as `{'>=', 'age', 18}`, into comparisons of stored values.
//!
//! Values are never rounded. If the column cannot hold a value, the condition is rewritten for the nearest value that
//! it can hold: for an integer column `> 3.4` becomes `> 3`, and `= 3.4` matches no row.

use crate::layout::Layout;
use crate::row::write_search_value;
use crate::selection::{Condition, Operator, PRIMARY_INDEX_NAME, index_columns};
use model::msgpack::{self, Reader};
use model::{Code, Error, Result, error::closest_name};
use std::cmp::Ordering;

/// Maximum number of conditions in one request.
pub const CONDITIONS_MAX: usize = 256;

/// A condition of a request.
pub(crate) struct ParsedCondition {
    /// The operator as the user wrote it, which determines the scan direction.
    pub operator: Operator,
    /// The index that the condition names, or that begins with its column.
    pub index: Option<u32>,
    /// The comparison; None when every row matches, as for a condition without a value.
    pub condition: Option<Condition>,
}

/// Consumes conditions: nil, or an array of them. None when no row can meet them.
///
/// Errors: `Argument`, `NoSuchColumn`, `WrongType`, `LimitExceeded`.
pub(crate) fn read(layout: &Layout, reader: &mut Reader<'_>) -> Result<Option<Vec<ParsedCondition>>> {
    if reader.take_nil() {
        return Ok(Some(Vec::new()));
    }
    let count = reader.array_len().map_err(|_| malformed())?;
    if count > CONDITIONS_MAX {
        let message = format!("{count} conditions in a request, at most {CONDITIONS_MAX} are allowed");
        return Err(Error::new(Code::LimitExceeded, message));
    }
    let all: Vec<Option<ParsedCondition>> = (0..count).map(|_| read_one(layout, reader)).collect::<Result<_>>()?;
    Ok(all.into_iter().collect())
}

/// Consumes a condition. None when no row can meet it.
fn read_one(layout: &Layout, reader: &mut Reader<'_>) -> Result<Option<ParsedCondition>> {
    let len = reader.array_len().map_err(|_| malformed())?;
    // The value may be absent, because Lua drops a nil at the end of a table.
    if !(2..=3).contains(&len) {
        return Err(malformed());
    }
    let text = reader.str().map_err(|_| malformed())?;
    let operator = Operator::from_text(text).ok_or_else(|| {
        let hint = "the operators are = == < <= >= >";
        Error::new(Code::Argument, format!("'{text}' is not a condition operator")).with_hint(hint)
    })?;
    let name = reader.str().map_err(|_| malformed())?;
    let (columns, named) = columns_of(layout, name)?;
    let index = named.or_else(|| index_starting_with(layout, columns[0]));
    let (values, side) =
        if len == 3 { read_values(layout, name, &columns, reader)? } else { (Vec::new(), Ordering::Equal) };
    let Some(compared) = operator.adjust_for_rounded_value(side) else { return Ok(None) };
    if values.is_empty() {
        let is_met = side.is_eq() || compared.accepts(Ordering::Equal);
        return Ok(is_met.then_some(ParsedCondition { operator, index, condition: None }));
    }
    let columns = columns[..values.len()].to_vec();
    let condition = Condition { operator: compared, columns, values };
    Ok(Some(ParsedCondition { operator, index, condition: Some(condition) }))
}

/// Consumes a value, or an array of values for a prefix of these columns. Returns the nearest values that the columns
/// can hold, and how the given values compare with them. Values after the first inexact one cannot affect the
/// comparison and are dropped.
fn read_values(
    layout: &Layout,
    name: &str,
    columns: &[usize],
    reader: &mut Reader<'_>,
) -> Result<(Vec<Vec<u8>>, Ordering)> {
    let is_list = matches!(reader.peek()?, 0x90..=0x9f | 0xdc | 0xdd);
    let given = if is_list { reader.array_len()? } else { 1 };
    if given > columns.len() {
        let message = format!("a condition on \"{name}\" takes up to {} values, {given} are given", columns.len());
        return Err(Error::new(Code::Argument, message));
    }
    let (mut values, mut side) = (Vec::with_capacity(given), Ordering::Equal);
    for &column in &columns[..given] {
        let mut value = Vec::new();
        let is_null = reader.take_nil();
        let value_side = if is_null {
            msgpack::write_nil(&mut value);
            Ordering::Equal
        } else {
            write_search_value(layout, column, reader, &mut value)?
        };
        if side.is_ne() {
            continue;
        }
        if is_null && !layout.table.columns[column].nullable {
            // Null sorts before every value of the column.
            side = Ordering::Less;
            continue;
        }
        values.push(value);
        side = value_side;
    }
    Ok((values, side))
}

/// Resolves the name in a condition to an index, else a column, else the primary index.
fn columns_of(layout: &Layout, name: &str) -> Result<(Vec<usize>, Option<u32>)> {
    if let Some(index) = layout.table.indexes.iter().find(|index| index.name == name) {
        return Ok((index.columns.clone(), Some(readable_id(index)?)));
    }
    if name == PRIMARY_INDEX_NAME && layout.table.column_position(name).is_none() {
        return Ok((layout.table.primary_key.clone(), Some(0)));
    }
    layout.require_column(name).map(|column| (vec![column], None)).map_err(|error| {
        let message = format!("table \"{}\" has no column and no index \"{name}\"", layout.table.name);
        let indexes = layout.table.indexes.iter().map(|index| index.name.as_str());
        match (&error.hint, closest_name(name, indexes)) {
            (Some(hint), _) => Error::new(Code::NoSuchColumn, message).with_hint(hint.clone()),
            (None, Some(near)) => {
                Error::new(Code::NoSuchColumn, message).with_hint(format!("did you mean \"{near}\"?"))
            }
            (None, None) => Error::new(Code::NoSuchColumn, message),
        }
    })
}

/// A page continues from a row that the client has, so the key of the index must be in the visible columns.
fn readable_id(index: &model::Index) -> Result<u32> {
    if index.is_on_visible_columns() {
        return Ok(index.id);
    }
    let cause = match index.sort_keys().next() {
        Some(_) => "it has JSONB, an interval or an array",
        None => "it is partial, has expressions or is not a B-tree",
    };
    let message = format!("crud cannot read index \"{}\": {cause}", index.name);
    Err(Error::new(Code::Unsupported, message).with_hint("use SQL, or another index"))
}

fn index_starting_with(layout: &Layout, column: usize) -> Option<u32> {
    if layout.table.primary_key.first() == Some(&column) {
        return Some(0);
    }
    let mut readable = layout.table.indexes.iter().filter(|index| index.is_on_visible_columns());
    readable.find(|index| index.columns.first() == Some(&column)).map(|index| index.id)
}

/// Consumes an index name or number and returns the number; the primary index is 0.
///
/// Errors: `NoSuchIndex` with the nearest name, `Argument` for anything else.
pub fn read_index(layout: &Layout, reader: &mut Reader<'_>) -> Result<u32> {
    let malformed = |_| Error::new(Code::Argument, "an index must be given by name or number");
    let Ok(name) = { *reader }.str() else {
        let number = reader.uint().map_err(malformed)?;
        let number = u32::try_from(number).unwrap_or(u32::MAX);
        index_columns(layout, number)?;
        return layout.table.indexes.iter().find(|index| index.id == number).map_or(Ok(number), readable_id);
    };
    reader.skip()?;
    let indexes = &layout.table.indexes;
    if let Some(index) = indexes.iter().find(|index| index.name == name) {
        return readable_id(index);
    }
    if name == PRIMARY_INDEX_NAME {
        return Ok(0);
    }
    let error = Error::new(Code::NoSuchIndex, format!("table \"{}\" has no index \"{name}\"", layout.table.name));
    Err(match closest_name(name, indexes.iter().map(|index| index.name.as_str())) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    })
}

fn malformed() -> Error {
    Error::new(Code::Argument, "conditions must be an array of {operator, column or index, value}")
}
