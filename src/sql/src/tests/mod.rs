//! Tests of the engine and its functions on a cluster in memory.

mod engine;
mod function_list;
