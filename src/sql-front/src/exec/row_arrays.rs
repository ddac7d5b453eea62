//! Turns the rows of a result into a query that returns them: `unnest` of one array literal for each column.
//!
//! Unlike VALUES, whose every cell is an expression to plan, that query has the same size for any number of rows.

use crate::decimal_scale::NeededDigits;
use crate::params::substitute;
use crate::parse::template::parse_query_template;
use model::msgpack::Reader;
use model::{Code, Error, Result, Value};
use sql_cluster::Schema;
use sql_syntax::literal::{self, double_text};
use sql_syntax::parts::quoted_text;
use sqlparser::ast::Query;

/// The maximum size of all literals of a statement together.
const BYTES_MAX: usize = 32 << 20;

pub(super) struct RowArrays<'b> {
    /// For each column, the elements of its literal, and the most dimensions that one of its values has.
    columns: Vec<(String, usize)>,
    /// For each column.
    pub digits: Vec<NeededDigits>,
    /// The size of the statement's literals so far.
    bytes: &'b mut usize,
}

impl<'b> RowArrays<'b> {
    pub fn new(width: usize, bytes: &'b mut usize) -> Self {
        Self { columns: vec![(String::new(), 0); width], digits: vec![NeededDigits::default(); width], bytes }
    }

    /// Adds `count` rows, which are encoded as in a `RowSet`.
    ///
    /// Errors: `LimitExceeded`.
    pub fn extend(&mut self, rows: &[u8], count: usize) -> Result<()> {
        let mut reader = Reader::new(rows);
        for _ in 0..count {
            if reader.array_len()? != self.columns.len() {
                return Err(Error::internal("a row of a WITH query has an unexpected number of values"));
            }
            for ((elements, dimensions), digits) in self.columns.iter_mut().zip(&mut self.digits) {
                let value = reader.value()?;
                *digits = digits.with(&value);
                let element = element_of(&value);
                *dimensions = dimensions_of(&value).max(*dimensions);
                elements.push_str(if elements.is_empty() { "" } else { "," });
                elements.push_str(&element);
                *self.bytes += element.len() + 1;
            }
            if *self.bytes > BYTES_MAX {
                let message = format!("the rows of the WITH queries take more than {} MiB as text", BYTES_MAX >> 20);
                return Err(Error::new(Code::LimitExceeded, message).with_hint("return fewer rows or columns"));
            }
        }
        Ok(())
    }

    /// Builds the query, given the name and the SQL type of each column.
    pub fn into_query(self, columns: &[(String, String)], schema: &dyn Schema) -> Result<Box<Query>> {
        let (mut casts, mut arrays, mut literals) = (Vec::new(), Vec::new(), Vec::new());
        for (at, ((name, ty), (elements, dimensions))) in columns.iter().zip(self.columns).enumerate() {
            // The name of an array type has only the first dimension.
            let others = "[]".repeat(dimensions.saturating_sub(1));
            casts.push(format!("CAST(v.c{at} AS {ty}{others}) AS {}", quoted_text(name)));
            arrays.push(format!("unnest(CAST(${} AS text[])) AS c{at}", at + 1));
            literals.push(Value::Text(format!("{{{elements}}}")));
        }
        let mut query =
            parse_query_template(&format!("SELECT {} FROM (SELECT {}) AS v", casts.join(", "), arrays.join(", ")))?;
        substitute(&mut query, &literals);
        if !schema.uses_binder() {
            literal::keep_element_types(&mut query);
        }
        Ok(query)
    }
}

fn dimensions_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(dimensions_of).max().unwrap_or(0),
        _ => 0,
    }
}

/// Formats a value as one element of an array literal.
fn element_of(value: &Value) -> String {
    match value {
        Value::Null => "NULL".to_owned(),
        other => format!("\"{}\"", text_of(other).replace('\\', "\\\\").replace('"', "\\\"")),
    }
}

/// Returns the string that a CAST reads as this value.
fn text_of(value: &Value) -> String {
    match value {
        Value::Text(text) => text.clone(),
        Value::Double(double) => double_text(*double),
        Value::Bytes(bytes) => bytes.iter().fold("\\x".to_owned(), |text, byte| text + &format!("{byte:02x}")),
        Value::Array(items) => {
            let element = |item: &Value| if matches!(item, Value::Array(_)) { text_of(item) } else { element_of(item) };
            format!("{{{}}}", items.iter().map(element).collect::<Vec<_>>().join(","))
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_queries_of_a_statement_share_the_limit() {
        // The row `[1]`, which takes four bytes as an element.
        let (row, mut bytes) = ([0x91, 1], BYTES_MAX - 4);
        RowArrays::new(1, &mut bytes).extend(&row, 1).unwrap();
        assert_eq!(RowArrays::new(1, &mut bytes).extend(&row, 1).unwrap_err().code, Code::LimitExceeded);
    }
}
