//! The entries of the table, by family. A new function needs only an entry in one of these files.

mod aggregates;
mod arrays;
mod assignments;
mod bits;
mod bytes;
mod catalog;
mod comparisons;
pub(crate) mod datetime;
mod domains;
mod extensions;
mod formatting;
mod inet;
mod json;
mod lenient;
mod numbers;
mod patterns;
mod sequences;
mod session;
mod sizes;
mod spread;
mod strings;

use crate::table::Table;
use std::sync::LazyLock;

/// The table of all built-in casts, operators and functions.
pub fn builtins() -> &'static Table {
    static TABLE: LazyLock<Table> = LazyLock::new(|| {
        let mut table = Table::default();
        aggregates::register(&mut table);
        arrays::register(&mut table);
        assignments::register(&mut table);
        bits::register(&mut table);
        bytes::register(&mut table);
        catalog::register(&mut table);
        comparisons::register(&mut table);
        datetime::register(&mut table);
        domains::register(&mut table);
        extensions::register(&mut table);
        formatting::register(&mut table);
        inet::register(&mut table);
        json::register(&mut table);
        lenient::register(&mut table);
        numbers::register(&mut table);
        patterns::register(&mut table);
        sequences::register(&mut table);
        session::register(&mut table);
        sizes::register(&mut table);
        strings::register(&mut table);
        table
    });
    &TABLE
}
