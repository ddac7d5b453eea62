//! Converts the arguments and the results of Lua procedures. The `module` crate runs their bodies.

use crate::expand::arguments::order_arguments;
use crate::routine::{coerce_argument, column_count_error};
use model::msgpack::{Reader, write_array_len};
use model::routine::{Parameter, Returns, Routine};
use model::{ColumnType, Result, Value, text};
use sql_cluster::result::{ResultColumns, RowSet, StatementResult};
use sql_syntax::Name;

/// Matches positional values to the procedure's parameters, fills in defaults and converts them.
///
/// Errors: `Argument`, and conversion errors for values of the wrong type.
pub fn bind_arguments(routine: &Routine, values: Vec<Value>) -> Result<Vec<Value>> {
    let arguments: Vec<(Option<Name>, Value)> = values.into_iter().map(|value| (None, value)).collect();
    let arguments = order_arguments(routine, &arguments)?.into_iter().zip(&routine.parameters);
    let value = |passed: Option<&Value>, parameter: &Parameter| passed.or(parameter.default.as_ref()).cloned();
    arguments.map(|(passed, p)| coerce_argument(value(passed, p).unwrap_or(Value::Null), &p.name, p.ty)).collect()
}

/// Converts the output of `RoutineRunner::run_lua` to a result with the procedure's declared types.
///
/// Errors: rows that do not match those types.
pub fn decode_result(routine: &Routine, returned: &[u8]) -> Result<StatementResult> {
    let of_one = [(routine.name.clone(), ColumnType::Json)];
    let columns = if let Returns::Rows(columns) = &routine.returns { columns } else { &of_one[..] };
    let mut reader = Reader::new(returned);
    let (count, mut rows) = (reader.array_len()?, Vec::with_capacity(returned.len()));
    for _ in 0..count {
        let width = reader.array_len()?;
        if width != columns.len() {
            return Err(column_count_error(width, columns.len()));
        }
        write_array_len(&mut rows, width);
        for (name, ty) in columns {
            let value = crud::column_codec::ColumnCodec::new(*ty)
                .read(&mut reader)
                .and_then(|value| text::assignment_cast(value, *ty));
            value
                .map_err(|error| error.with_subject(format_args!("column \"{name}\" of the result")))?
                .write_result(&mut rows);
        }
    }
    Ok(StatementResult::Rows(RowSet { columns: ResultColumns::of_declared(columns), rows, count }))
}
