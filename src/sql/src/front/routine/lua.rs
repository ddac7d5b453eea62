//! Validates and calls Lua procedures. The `module` crate runs their bodies.

use crate::front::exec::{Execution, RowSet, StatementResult};
use crate::front::queries::ResultColumn;
use crate::front::routine::{coerce_argument, metadata, order_arguments, wrong_width};
use crate::syntax::Name;
use model::msgpack::{Reader, write_array_len};
use model::routine::{Parameter, Returns, Routine};
use model::{Code, ColumnType, Error, Result, Value, text};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Execution<'_> {
    /// Checks a procedure in Lua before it is proposed.
    ///
    /// Errors: `AccessDenied` for anyone but `admin`; `Syntax` when it does not compile; errors in ON TABLE.
    pub(in crate::front) async fn check_lua(&self, routine: &Arc<Routine>) -> Result<()> {
        if !self.cluster.is_admin() {
            let error = Error::new(Code::AccessDenied, "LANGUAGE lua is for admin: such a procedure can do anything");
            return Err(error.with_hint("use LANGUAGE plpgsql, or let admin create it and GRANT EXECUTE"));
        }
        if let Some(place) = &routine.place {
            let table = self.cluster.schema().table(&place.table);
            let no_table = || Error::new(Code::NoSuchTable, format!("there is no table \"{}\"", place.table));
            let table = table.ok_or_else(no_table)?;
            let Some(key) = table.sharding_key() else {
                let message = format!("table \"{}\" is global: its rows are everywhere", table.name);
                return Err(Error::new(Code::InvalidStatement, message).with_hint("leave ON TABLE out"));
            };
            if key.len() != place.parameters.len() {
                let names: Vec<&str> = key.iter().map(|at| table.columns[*at].name.as_str()).collect();
                let message = format!("ON TABLE {} takes a parameter for each of: {}", table.name, names.join(", "));
                return Err(Error::new(Code::InvalidStatement, message));
            }
        }
        self.cluster.check_lua(routine).await
    }

    /// Runs a Lua procedure that was authorized at this definitions version.
    pub(super) async fn lua(
        &self,
        routine: &Arc<Routine>,
        arguments: Vec<Value>,
        definitions: u64,
    ) -> Result<StatementResult> {
        let owner = || self.cluster.schema().owner_of_routine(&routine.name);
        let acting = if routine.as_owner { self.cluster.as_role(&owner())? } else { None };
        self.context.began_writing.store(true, Ordering::Relaxed);
        let cluster = acting.as_ref().unwrap_or(self.cluster);
        decode_result(routine, &cluster.run_lua((routine, definitions), arguments, self.deadline).await?)
    }
}

/// Matches positional values to the procedure's parameters, fills in defaults and converts them.
///
/// Errors: `Argument`, and conversion errors for values of the wrong type.
pub fn bind_arguments(routine: &Routine, values: Vec<Value>) -> Result<Vec<Value>> {
    let arguments: Vec<(Option<Name>, Value)> = values.into_iter().map(|value| (None, value)).collect();
    let arguments = order_arguments(routine, &arguments)?.into_iter().zip(&routine.parameters);
    let value = |given: Option<&Value>, parameter: &Parameter| given.or(parameter.default.as_ref()).cloned();
    arguments.map(|(given, p)| coerce_argument(value(given, p).unwrap_or(Value::Null), p)).collect()
}

/// Converts the output of `Cluster::run_lua` to a result with the procedure's declared types.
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
            return Err(wrong_width(width, columns.len()));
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
    Ok(StatementResult::Rows(RowSet { columns: ResultColumn::read_all(&metadata(columns))?, rows, count }))
}
