//! Tests of the crate's public API, over an in-memory store that replaces box.

mod answers;
mod batch;
mod chunks;
mod memory;
mod moments;
mod rows;
mod select;
mod slices;
mod strict;
mod updates;
