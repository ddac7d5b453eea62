//! Tests of the crate's public API, over committed rows in memory that replace box.

mod cascade;
mod commit_waits;
mod held_tables;
mod interleavings;
mod memory;
mod read_sets;
mod records;
mod reference;
