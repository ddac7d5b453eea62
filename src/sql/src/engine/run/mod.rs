//! Plan execution: table scans, fragments that run on the storages, and the exchange of rows with the router.

pub mod cancellation;
pub mod codec;
pub mod decode;
pub mod fragment;
pub mod frames;
pub mod gather;
pub mod lookups;
pub mod provider;
pub mod ranges;
pub mod read_views;
pub mod scan;
pub mod series;
pub mod site;
pub mod spill;
pub mod split_batches;
pub mod system;
pub mod yields;
