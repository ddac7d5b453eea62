//! The tables here are what the catalog says: spaces and indexes, and the rows of global tables.

pub mod build;
pub mod global_rows;
pub mod inspector;
pub mod reconciler;
mod rows;
