//! The functions and overloads that picodata has and PostgreSQL lacks.
//!
//! They are *lenient* entries: `Table::by_name` does not list them, and the binder tries them only for a call that no
//! other entry takes. So they never change the meaning of a statement that PostgreSQL accepts.

mod aggregates;
mod arrays;
mod containers;
mod scalars;

use crate::table::Table;

pub(super) fn register(table: &mut Table) {
    table.add_lenient(|table| {
        aggregates::register(table);
        arrays::register(table);
        containers::register(table);
        scalars::register(table);
    });
}
