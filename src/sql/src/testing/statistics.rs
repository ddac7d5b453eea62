//! The statistics of an in-memory cluster's tables. They can be wrong on purpose, because no result may depend on them.

use super::cluster::{Shared, lock};
use super::store::Store;
use crud::Layout;
use light::statistics::{LARGE_TABLE_ROWS, TableStatistics, are_similar_row_counts};
use model::{Table, TableId};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StatisticsQuality {
    /// Large tables have statistics of all their rows, and small ones have none.
    #[default]
    True,
    /// Every table with rows has statistics of all of them, but seems to have 1,000 times as many.
    Scaled,
    /// Every table with rows seems large, by a factor of its own, and its statistics know only half of the rows.
    Wrong,
}

/// The statistics of each table, with its version and its row count when they were computed.
pub(super) type StatisticsByTable = BTreeMap<TableId, (u64, u64, Arc<TableStatistics>)>;

impl Shared {
    /// Computes the statistics of the tables that have changed enough.
    pub fn refresh_statistics(&self, quality: StatisticsQuality) {
        let (tables, row_counts) = {
            let catalog = lock(&self.catalog);
            let names: Vec<String> = catalog.state.schema.tables.keys().map(ToString::to_string).collect();
            (Vec::from_iter(names.iter().filter_map(|name| catalog.table(name))), catalog.row_counts.clone())
        };
        for table in tables {
            let rows = row_counts.get(&table.id).copied().unwrap_or(0);
            let seeming_rows = match quality {
                StatisticsQuality::True if rows >= LARGE_TABLE_ROWS => rows,
                StatisticsQuality::Scaled if rows > 0 => rows * LARGE_TABLE_ROWS,
                StatisticsQuality::Wrong if rows > 0 => LARGE_TABLE_ROWS << (2 * (u64::from(table.id) + rows) % 12),
                _ => continue,
            };
            let known = lock(&self.statistics).get(&table.id).map(|(version, rows, _)| (*version, *rows));
            if known.is_none_or(|(version, then)| version != table.version || !are_similar_row_counts(then, rows)) {
                let mut tuples = self.tuples(&table);
                if quality == StatisticsQuality::Wrong {
                    tuples.truncate(tuples.len().div_ceil(2));
                }
                let statistics = TableStatistics::from_sample(&Layout::new(Arc::clone(&table)), seeming_rows, &tuples);
                lock(&self.statistics)
                    .insert(table.id, (table.version, rows, Arc::new(statistics.expect("valid tuples"))));
            }
        }
    }

    fn tuples(&self, table: &Table) -> Vec<Vec<u8>> {
        let stores = &self.stores[..if table.is_global() { 1 } else { self.stores.len() }];
        let of_store = |store: &Mutex<Store>| {
            Vec::from_iter(lock(store).index_entries(table, 0).into_iter().map(|(_, it)| it.to_vec()))
        };
        stores.iter().flat_map(of_store).collect()
    }
}
