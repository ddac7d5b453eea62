//! `picodata.export_rows`: returns the next rows of a table as CSV or JSON Lines, at the snapshot of a transaction.

use super::table_pages::{TableCursor, read_page};
use super::{bytes_of, chosen_columns, deadline_of, table_route};
use crate::bridge;
use crate::host::Call;
use crate::interactive;
use crate::router;
use crud::Layout;
use crud::request::Args;
use import::FileFormat;
use import::export::{Exporter, parse_delimiter};
use model::msgpack::{Reader, write_bin, write_map_len, write_nil, write_str, write_uint};
use model::options::Options;
use model::{Code, Error, Result, Rights, Value};
use std::sync::Arc;
use wire::message::{decode, encode};

const OPTIONS: &[&str] =
    &["database", "transaction", "cursor", "columns", "format", "delimiter", "escape_formulas", "rows_max", "timeout"];
const FORMATS: &[(&str, FileFormat)] = &[("csv", FileFormat::Csv), ("json", FileFormat::JsonLines)];
const ROWS_MAX: usize = 8_192;

fn exporter_of(options: &Options<'_>, layout: &Layout, columns: &[usize]) -> Result<Exporter> {
    let (format, delimiter) =
        (options.choice("format", FORMATS)?.unwrap_or(FileFormat::Csv), options.short_string("delimiter")?);
    let escapes_formulas = options.flag("escape_formulas")? == Some(true);
    if format != FileFormat::Csv && (delimiter.is_some() || escapes_formulas) {
        return Err(Error::new(Code::Argument, "a delimiter and the escaping of formulas are for CSV only"));
    }
    let columns = columns.iter().map(|at| &layout.table.columns[*at]).map(|it| (it.name.clone(), it.ty)).collect();
    Ok(Exporter { format, delimiter: delimiter.map_or(Ok(b','), parse_delimiter)?, escapes_formulas, columns })
}

fn read_cursor(options: &Options<'_>, layout: &Layout) -> Result<Option<TableCursor>> {
    let takes = || "the cursor of the previous result".into();
    options.get("cursor", takes, |value| {
        decode(bytes_of(value.rest())?).ok().filter(|it: &TableCursor| it.is_valid_for(layout))
    })
}

/// `picodata.export_rows(table, opts)`: returns `{text=, row_count=, cursor=}`, without a cursor after the last rows.
pub fn serve_export_rows(call: &mut Call<'_>) -> Result<()> {
    let (session, bytes) = (call.session(), call.copy_args());
    let mut args = Args::new(call.name(), &bytes)?;
    let (name, options) = (args.text("the name of a table")?, args.optional()?);
    let route = table_route(session, name, options, Rights::SELECT)?;
    let options = Options::read(options, &[OPTIONS])?;
    args.end()?;
    let (layout, deadline) = (Arc::clone(&route.layout), deadline_of(&options)?);
    let (columns, cursor) = (chosen_columns(&options, &layout)?, read_cursor(&options, &layout)?);
    let (exporter, is_first) = (exporter_of(&options, &layout, &columns)?, cursor.is_none());
    let rows_max = options.integer("rows_max", 1..=crud::batch::ROWS_MAX as i64)?.unwrap_or(ROWS_MAX);
    let no_snapshot = || {
        Error::new(Code::Argument, "picodata.export_rows needs a transaction with a snapshot")
            .with_hint("pass the handle of BEGIN ISOLATION LEVEL REPEATABLE READ as the option `transaction`")
    };
    let handle = options.short_string("transaction")?.map(str::parse).transpose()?;
    let (scope, mut cursor) =
        (interactive::find(session, handle)?.ok_or_else(no_snapshot)?, cursor.unwrap_or_default());
    let tuples = scope.run(session, deadline, |statement| match statement.transaction.has_snapshot() {
        true => read_page(router::get()?, statement, &route, &mut cursor, rows_max, deadline),
        false => Err(no_snapshot()),
    })?;
    let row_count = tuples.len();
    let text = bridge::run(deadline, async move {
        let mut text = String::new();
        if is_first {
            exporter.write_header(&mut text);
        }
        for tuple in tuples {
            exporter.write_row(&values_of(&layout, &tuple, &columns)?, &mut text);
        }
        Ok(text)
    })?;
    call.reply(&encode_result(&text, row_count, &cursor)?)
}

fn values_of(layout: &Layout, tuple: &[u8], columns: &[usize]) -> Result<Vec<Value>> {
    let padded = layout.padded(tuple)?;
    let mut reader = Reader::new(padded.as_deref().unwrap_or(tuple));
    let fields = (0..reader.array_len()?).map(|_| reader.raw()).collect::<Result<Vec<_>>>()?;
    let fields = &fields[layout.table.first_column_field()..];
    columns.iter().map(|at| Value::read_stored(&mut Reader::new(fields[*at]), layout.codecs[*at].ty)).collect()
}

fn encode_result(text: &str, row_count: usize, cursor: &TableCursor) -> Result<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len() + 256);
    write_map_len(&mut out, 3);
    write_str(&mut out, "text");
    write_str(&mut out, text);
    write_str(&mut out, "row_count");
    write_uint(&mut out, row_count as u64);
    write_str(&mut out, "cursor");
    if cursor.is_at_end {
        write_nil(&mut out)
    } else {
        write_bin(&mut out, &encode(cursor)?)
    }
    Ok(out)
}
