//! A table with a column of every type, for the targets that read rows.

use model::{Column, ColumnType, Distribution, Durability, Engine, Index, Table, TableState};

pub const TYPES: [ColumnType; 18] = [
    ColumnType::BigInt,
    ColumnType::Boolean,
    ColumnType::SmallInt,
    ColumnType::Integer,
    ColumnType::Unsigned,
    ColumnType::Real,
    ColumnType::Double,
    ColumnType::Decimal { precision: 12, scale: 2 },
    ColumnType::Char { length: 3 },
    ColumnType::Varchar { length: 8 },
    ColumnType::Text,
    ColumnType::Varbinary,
    ColumnType::Uuid,
    ColumnType::Date,
    ColumnType::Time,
    ColumnType::Timestamp,
    ColumnType::TimestampTz,
    ColumnType::Json,
];

pub const TABLE: u32 = 600;
pub const BUCKETS: u32 = 30;

/// `things(c0, c1, ...)`: sharded by `c0`, which is the key, with an index on the decimal and the timestamp.
pub fn things() -> Table {
    let column = |(at, ty): (usize, &ColumnType)| Column::new(format!("c{at}"), *ty, at > 0);
    Table {
        id: TABLE,
        name: "things".into(),
        version: 1,
        engine: Engine::Memtx,
        distribution: Distribution::Sharded { key: vec![0], tier: "default".into() },
        columns: TYPES.iter().enumerate().map(column).collect(),
        primary_key: vec![0],
        indexes: vec![Index {
            id: 1,
            name: "by_price".into(),
            columns: vec![7, 15],
            unique: false,
            is_standalone: false,
            definition: None,
        }],
        state: TableState::Operable,
        checks: vec![],
        primary_key_name: None,
        rewrites: Default::default(),
        location: Default::default(),
        constraints: Default::default(),
        durability: Durability::Replicated,
        triggers: Vec::new(),
    }
}
