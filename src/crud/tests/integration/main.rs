//! Tests of the crate's public API, over an in-memory store that replaces box.

mod batch;
mod chunks;
mod constraints;
mod history;
mod memory;
mod ordered_keys;
mod overlays;
mod portable;
mod read_views;
mod result_sets;
mod rows;
mod select;
mod slices;
mod updates;
