//! The targets of the `sql` crate.

mod fragments;
mod light_messages;
mod points;
mod rows;
mod texts;

use crate::harness::Target;
use model::{Column, ColumnType, Table, Value, text};
use sql::testing::{MemoryCluster, TableBuilder, slt};
use std::path::Path;

macro_rules! targets {
    ($($name:ident)*) => { &[$(Target { name: stringify!($name), run: $name::run, seeds: $name::seeds }),*] };
}

pub const TARGETS: &[Target] = targets! { texts points rows fragments light_messages };

/// The statements of `test/sql`.
fn statements() -> Vec<String> {
    // Checkouts share their builds, so this may run in another one than it was compiled in.
    let package = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let folder = Path::new(&package).join("../sql");
    let files = std::fs::read_dir(folder).expect("the folder test/sql").map(|entry| entry.expect("an entry").path());
    let mut files: Vec<_> = files.filter(|path| path.extension().is_some_and(|ending| ending == "slt")).collect();
    files.sort();
    let records = files.iter().flat_map(|path| slt::records(&std::fs::read_to_string(path).expect("a readable file")));
    records.map(|record| record.sql).collect()
}

/// Two replicasets in memory with a sharded table `t` and a global one `g`.
fn cluster() -> MemoryCluster {
    let cluster = MemoryCluster::new(2);
    let read = |text: &&str, column: &Column| match *text {
        "" => Value::Null,
        text => text::read(text, column.ty).expect("a value of the column"),
    };
    let tables: [(Table, &[&[&str]]); 2] = [
        (
            TableBuilder::new("t")
                .key("a", ColumnType::Integer)
                .column("b", ColumnType::Text)
                .column("c", ColumnType::Decimal { precision: 10, scale: 2 })
                .column("d", ColumnType::Timestamp)
                .column("e", ColumnType::Double)
                .column("f", ColumnType::Boolean)
                .sharded(&["a"])
                .index("t_b", &["b"], false)
                .build(),
            &[
                &["1", "x", "1.5", "2013-01-01 05:00", "0.5", "true"],
                &["2", "", "-7", "", "1e300", ""],
                &["3", "y", "0", "", "0", "false"],
            ],
        ),
        (
            TableBuilder::new("g")
                .key("a", ColumnType::BigInt)
                .key("b", ColumnType::Varchar { length: 8 })
                .column("c", ColumnType::Uuid)
                .column("d", ColumnType::Date)
                .build(),
            &[&["1", "x", "64d22e4d-ac92-4a23-899a-e59f34af5479", "2013-01-01"], &["2", "y", "", ""]],
        ),
    ];
    for (table, rows) in tables {
        let columns = table.columns.clone();
        let row = |row: &&[&str]| row.iter().zip(&columns).map(|(text, column)| read(text, column)).collect();
        cluster.create(table, rows.iter().map(row).collect());
    }
    cluster
}
