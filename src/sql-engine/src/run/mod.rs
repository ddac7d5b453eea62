//! Plan execution: table scans, fragments that run on the storages, and the exchange of rows between instances.

pub mod broadcast;
pub mod cancellation;
pub mod codec;
pub mod decode;
pub mod dispatch;
pub mod fragment;
pub mod frames;
pub mod gather;
mod long_arrays;
pub mod lookups;
pub mod partitioner;
pub mod provider;
pub mod ranges;
pub mod read_views;
pub mod scan;
pub mod series;
pub mod shared_work_table;
pub mod shuffle;
pub mod site;
pub mod spill;
pub mod split_batches;
pub mod system;
pub mod unions;
mod window_rows;
pub mod yields;
