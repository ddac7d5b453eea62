//! The columns that a call of a function returns, whichever way its result was declared.

use model::routine::{Returns, Routine};
use model::{Code, ColumnType, Error, Result};
use sql_cluster::Schema;

/// The result of a function in one version of the schema.
#[derive(Clone, Debug, PartialEq)]
pub enum ResultShape {
    /// No value: the function returns void, or is a trigger's.
    Void,
    Scalar(ColumnType),
    Row(Vec<(String, ColumnType)>),
    /// A row whose columns the caller defines.
    AnyRow,
}

impl ResultShape {
    /// The shape of each row that a routine returns. `Returns::is_set` tells whether there can be several.
    ///
    /// Errors: `NoSuchTable` if the table of its row type has been dropped.
    pub fn of(routine: &Routine, schema: &dyn Schema) -> Result<Self> {
        Ok(match &routine.returns {
            Returns::Nothing | Returns::Trigger => Self::Void,
            Returns::Value(ty) | Returns::Values(ty) => Self::Scalar(*ty),
            Returns::Rows(columns) => Self::Row(columns.clone()),
            Returns::Record { .. } => {
                let columns = flat_columns(routine, schema)?;
                if columns.is_empty() { Self::AnyRow } else { Self::Row(columns) }
            }
            Returns::RowOf { relation, .. } => Self::Row(row_type(relation, schema)?),
        })
    }
}

/// The columns of a function's output parameters, with those of a row in its place: see `expand::row_outputs`.
///
/// Errors: `NoSuchTable`.
fn flat_columns(routine: &Routine, schema: &dyn Schema) -> Result<Vec<(String, ColumnType)>> {
    let mut columns = Vec::new();
    for (output, (name, ty)) in routine.outputs().zip(routine.output_columns()) {
        match &output.row_type {
            Some(table) => {
                columns.extend(row_type(table, schema)?.into_iter().map(|(field, ty)| (format!("{name}.{field}"), ty)))
            }
            None => columns.push((name, ty)),
        }
    }
    Ok(columns)
}

/// The names and types of the visible columns of a table.
///
/// Errors: `NoSuchTable`.
pub fn row_type(relation: &str, schema: &dyn Schema) -> Result<Vec<(String, ColumnType)>> {
    let missing = || Error::new(Code::NoSuchTable, format!("there is no table \"{relation}\" for a row type"));
    let table = schema.table(relation).ok_or_else(missing)?;
    let as_read = |ty: ColumnType| if schema.uses_binder() { ty } else { ty.with_numeric_as_decimal() };
    Ok(table.visible_positions().map(|at| (table.columns[at].name.clone(), as_read(table.columns[at].ty))).collect())
}
