//! Plan execution: table scans, fragments that run on the storages, and the exchange of rows with the router.

pub mod codec;
pub mod decode;
pub mod fragment;
pub mod frames;
pub mod gather;
pub mod lookups;
pub mod moments;
pub mod portions;
pub mod provider;
pub mod ranges;
pub mod scan;
pub mod series;
pub mod site;
pub mod system;
pub mod watch;
pub mod yields;
