//! Computes the RETURNING rows of a DML statement.
//!
//! Plain columns are copied from the changed rows. If the list has any other expression, the engine computes the whole
//! list over the rows as literals.

use crate::dml::DmlExecution;
use crate::dml::extra_columns::{SuppliedColumn, join_relations};
use crate::dml::literal_rows::{self, column};
use crate::dml::select::columns_read;
use crate::expand::views;
use crate::params::substitute;
use crate::statement::returning::ExtraColumn;
use model::{Code, Error, Result, Table, Value};
use sql_cluster::Schema;
use sql_cluster::result::{ResultColumn, ResultColumns, RowSet};
use sql_syntax::fold_case;
use sql_syntax::interpreted::expanded_row;
use sql_syntax::parts::select;
use sqlparser::ast::{Expr, ObjectNamePart, Query, SelectItem, SelectItemQualifiedWildcardKind};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of rows that one query processes.
const CHUNK_ROWS: usize = 1_000;

#[derive(Clone)]
pub(crate) struct Returning {
    table: Arc<Table>,
    qualifier: String,
    outputs: Vec<Output>,
    /// The columns in the list that the table does not have.
    pub extra: Vec<ExtraColumn>,
    /// Those of `extra` whose values follow the table's in each row.
    supplied: Vec<SuppliedColumn>,
}

#[derive(Clone)]
enum Output {
    Column { at: usize, name: String },
    Computed(Box<SelectItem>),
}

impl Returning {
    /// Resolves a RETURNING list against a table that the statement calls `qualifier`.
    pub fn new(items: &[SelectItem], table: &Arc<Table>, qualifier: &str, params: &[Value]) -> Result<Self> {
        let (extra, supplied) = (ExtraColumn::find_all(items, Some(&**table), qualifier), Vec::new());
        let mut returning =
            Self { table: table.clone(), qualifier: qualifier.to_owned(), outputs: Vec::new(), extra, supplied };
        for item in items {
            returning.add(item, params)?;
        }
        Ok(returning)
    }

    /// Returns the list for rows that have the values of these columns after those of the table.
    pub(super) fn with_supplied(&self, supplied: Vec<SuppliedColumn>) -> Self {
        Self { supplied, ..self.clone() }
    }

    fn add(&mut self, item: &SelectItem, params: &[Value]) -> Result<()> {
        match item {
            SelectItem::Wildcard(_) => self.add_all(),
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => match &name.0[..] {
                [ObjectNamePart::Identifier(ident)] if fold_case(ident).text == self.qualifier => self.add_all(),
                _ => {
                    let message = format!("RETURNING {name}.*: only rows of \"{}\" are returned", self.qualifier);
                    return Err(Error::new(Code::InvalidStatement, message));
                }
            },
            SelectItem::UnnamedExpr(expr) if expanded_row(expr).is_none() => match self.position(expr) {
                Some(at) => self.outputs.push(Output::Column { at, name: self.table.columns[at].name.clone() }),
                None => self.add_computed(item, params),
            },
            SelectItem::ExprWithAlias { expr, alias } if sql_syntax::possible_literal_type(expr, alias).is_some() => {
                self.add_computed(item, params)
            }
            SelectItem::ExprWithAlias { expr, alias } => match self.position(expr) {
                Some(at) => self.outputs.push(Output::Column { at, name: fold_case(alias).text }),
                None => self.add_computed(item, params),
            },
            other => {
                return Err(Error::new(Code::Unsupported, format!("RETURNING {other} is not supported")));
            }
        }
        Ok(())
    }

    fn add_all(&mut self) {
        let column = |at: usize| Output::Column { at, name: self.table.columns[at].name.clone() };
        self.outputs.extend(self.table.visible_positions().map(column));
    }

    fn add_computed(&mut self, item: &SelectItem, params: &[Value]) {
        let mut item = item.clone();
        substitute(&mut item, params);
        self.outputs.push(Output::Computed(Box::new(item)));
    }

    fn position(&self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Identifier(ident) => self.table.column_position(&fold_case(ident).text),
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [qualifier, column] if fold_case(qualifier).text == self.qualifier => {
                    self.table.column_position(&fold_case(column).text)
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// The columns whose values RETURNING needs.
    pub fn columns_read(&self) -> BTreeSet<usize> {
        let mut read = BTreeSet::new();
        for output in &self.outputs {
            match output {
                Output::Column { at, .. } => {
                    read.insert(*at);
                }
                Output::Computed(item) => {
                    if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = &**item {
                        read.extend(columns_read(&self.table, &self.qualifier, std::iter::once(expr)));
                    }
                }
            }
        }
        // The new value of a generated column is computed from these.
        let generated = self.table.generated_columns().filter(|(at, _)| read.contains(at));
        let inputs: Vec<usize> = generated.flat_map(|(_, program)| program.columns()).collect();
        read.extend(inputs);
        read
    }

    /// For each output, the column of the table that it repeats; None for a computed one.
    pub fn positions(&self) -> Vec<Option<usize>> {
        self.outputs
            .iter()
            .map(|output| if let Output::Column { at, .. } = output { Some(*at) } else { None })
            .collect()
    }

    /// Builds the query that computes the list for these rows.
    pub fn query(&self, rows: &[Vec<Value>], schema: &dyn Schema) -> Result<Box<Query>> {
        let item = |output: &Output| match output {
            Output::Column { at, .. } => {
                SelectItem::UnnamedExpr(column(&self.qualifier, &self.table.columns[*at].name))
            }
            Output::Computed(item) => (**item).clone(),
        };
        let own = rows.iter().map(|row| &row[..row.len().min(self.table.columns.len())]);
        let relation = literal_rows::relation(&self.table, &self.qualifier, own, schema)?;
        let mut query = Box::new(select(self.outputs.iter().map(item).collect(), vec![relation], None));
        if !self.supplied.is_empty() {
            join_relations(&mut query, &self.table, &self.qualifier, &self.supplied, rows, schema)?;
        }
        Ok(query)
    }

    /// The columns of the result, given those of `query`.
    pub fn result_columns(&self, computed: &[ResultColumn]) -> ResultColumns {
        let columns = computed.iter().zip(&self.outputs);
        columns.map(|(column, output)| self.plain_column(output).unwrap_or(column.clone())).collect()
    }

    /// The metadata of a plain output column; None for a computed one.
    fn plain_column(&self, output: &Output) -> Option<ResultColumn> {
        match output {
            Output::Column { at, name } => Some(ResultColumn::stored(name.clone(), &self.table.columns[*at])),
            Output::Computed(_) => None,
        }
    }

    /// The columns of the result; None if any is computed.
    pub fn plain_columns(&self) -> Option<ResultColumns> {
        self.outputs.iter().map(|output| self.plain_column(output)).collect()
    }

    fn write_plain(&self, row: &[Value], out: &mut Vec<u8>) {
        let values = self.outputs.iter().filter_map(|output| match output {
            Output::Column { at, .. } => Some(row[*at].clone()),
            Output::Computed(_) => None,
        });
        Value::Array(values.collect()).write_result(out);
    }
}

impl DmlExecution<'_> {
    /// Computes the RETURNING result for these complete rows of the table.
    ///
    /// Errors: name, type and evaluation errors in the list.
    pub(super) async fn compute_returning(&self, returning: &Returning, rows: &[Vec<Value>]) -> Result<RowSet> {
        if let Some(columns) = returning.plain_columns() {
            let mut set = RowSet { columns, rows: Vec::new(), count: rows.len() };
            rows.iter().for_each(|row| returning.write_plain(row, &mut set.rows));
            return Ok(set);
        }
        let mut set = RowSet { columns: ResultColumns::default(), rows: Vec::new(), count: 0 };
        // Without rows the engine still checks names and determines types.
        let nothing: [&[Vec<Value>]; 1] = [&[]];
        let chunks: Vec<&[Vec<Value>]> =
            if rows.is_empty() { nothing.to_vec() } else { rows.chunks(CHUNK_ROWS).collect() };
        for chunk in chunks {
            self.compute_returned(returning, chunk, &mut set).await?;
        }
        Ok(set)
    }

    async fn compute_returned(&self, returning: &Returning, rows: &[Vec<Value>], set: &mut RowSet) -> Result<()> {
        let mut query = returning.query(rows, &*self.cluster.schema())?;
        if rows.is_empty() {
            // No function may be called for the row of NULLs that the query then has.
            query = views::with_limit_zero(&query)?;
        }
        views::expand(&mut query, &*self.cluster.schema())?;
        let request = self.request(query);
        let mut stream = self.engine.query(self.cluster, request).await?;
        if set.columns.is_empty() {
            set.columns = returning.result_columns(stream.columns());
        }
        while let Some(batch) = stream.next_values().await? {
            for row in batch.into_iter().take(rows.len()) {
                let shown = row.into_iter().zip(&returning.outputs).map(|(value, output)| match output {
                    Output::Column { at, .. } => value.coerce(returning.table.columns[*at].ty),
                    Output::Computed(_) => Ok(value),
                });
                Value::Array(shown.collect::<Result<_>>()?).write_result(&mut set.rows);
                set.count += 1;
            }
        }
        Ok(())
    }
}
