//! Reads rows by primary key for SQL statements.

use super::coordinator::StatementScope;
use super::execute::Request;
use super::{Router, TableRoute, global};
use crate::host::Deadline;
use crate::host::concurrently::{self, Task};
use crud::wire::{self, OpKind};
use model::{Code, Error, Result, Table, Value};
use std::rc::Rc;

/// Maximum number of keys read concurrently. Reads for the same master share a batch.
const KEYS_MAX: usize = 64;

impl Router {
    /// The rows with these primary keys, None where there is none, in the order of the keys.
    ///
    /// Errors: `SchemaChanged` when the table's definition has changed; read errors.
    pub fn get_rows(
        &'static self,
        statement: &StatementScope,
        table: &Table,
        keys: Vec<Vec<Value>>,
        deadline: Deadline,
    ) -> Result<Vec<Option<Vec<Value>>>> {
        let route = self.route_of(table)?;
        let task = |key: Vec<Value>| -> Task<Result<Option<Vec<Value>>>> {
            let (route, statement) = (Rc::clone(&route), statement.clone());
            Box::new(move || self.get_row(&statement, &route, &key, deadline))
        };
        concurrently::run("pico_rows", KEYS_MAX, keys.into_iter().map(task).collect())?.into_iter().collect()
    }

    fn get_row(
        &self,
        statement: &StatementScope,
        route: &TableRoute,
        key: &[Value],
        deadline: Deadline,
    ) -> Result<Option<Vec<Value>>> {
        let (mut stored_key, mut tuple) = (Vec::new(), Vec::new());
        let bucket = route.writer().key_of_values(key, &mut stored_key)?;
        if route.tier.is_none() && !statement.is_open() {
            let is_found = global::read(&route.layout, &stored_key, &mut tuple, deadline)?;
            return is_found.then(|| route.layout.values_of_stored(&tuple)).transpose();
        }
        let mut operation = Vec::new();
        wire::write_op_head(&mut operation, OpKind::Get, 0, &route.layout.table, 1);
        operation.append(&mut stored_key);
        let request =
            Request { route, bucket, is_write: false, operation: &operation, deadline, scope: Some(statement) };
        let reply = self.execute(&request)?;
        reply.decode()?.first.map(|tuple| route.layout.values_of_stored(tuple)).transpose()
    }

    /// Returns the present route of a table, for rows and keys that were encoded for an earlier definition.
    ///
    /// Errors: `SchemaChanged` when they must be encoded again.
    pub fn route_for_encoded(&self, table: &Table) -> Result<Rc<TableRoute>> {
        self.routes().route_for_encoded(table)
    }

    /// Returns the route of the table that a statement was planned on.
    ///
    /// Errors: `SchemaChanged` when the table was dropped or altered: the statement must be planned again.
    pub(super) fn route_of(&self, table: &Table) -> Result<Rc<TableRoute>> {
        let snapshot = self.routes();
        let mut route = snapshot.table_by_id(table.id)?;
        if route.layout.table.version > table.version {
            // That may be the definition of another transaction's draft. The name leads to the committed one.
            route = snapshot
                .tables
                .by_name
                .get(table.name.as_str())
                .filter(|it| it.layout.table.id == table.id)
                .unwrap_or(route);
        }
        if !route.layout.table.is_unchanged_apart_from_tiers(table.version) {
            let message = format!("table \"{}\" was changed while the statement ran", table.name);
            return Err(Error::new(Code::SchemaChanged, message));
        }
        Ok(Rc::clone(route))
    }
}
