//! The rows of the views of PostgreSQL's cumulative statistics. They name their objects, and their counters are NULL,
//! since picodata counts other things.

use super::Rows;
use super::classes::all_sequences;
use super::constraints::all_indexes;
use crate::snapshot::Catalog;
use postgres::oids;

pub fn fill_for_indexes(catalog: &Catalog, rows: &mut Rows) {
    for (class, key) in all_indexes(catalog) {
        row!(rows,
            relid: oids::of_table(&key.table), indexrelid: class.oid, schemaname: class.schema(),
            relname: catalog.bare_name(&key.table.name), indexrelname: &class.name,
        );
    }
}

pub fn fill_for_sequences(catalog: &Catalog, rows: &mut Rows) {
    for (class, ..) in all_sequences(catalog) {
        row!(rows, relid: class.oid, schemaname: class.schema(), relname: &class.name);
    }
}

/// Fills a view that always has one row.
pub fn fill_for_server(_: &Catalog, rows: &mut Rows) {
    rows.add([]);
}
