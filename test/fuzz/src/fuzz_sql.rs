//! libFuzzer on the inputs of the `sql` crate: SQL text, parameters, and plans and rows from other instances.

#![no_main]

mod harness;
mod sql;

#[global_allocator]
static MEMORY: harness::LimitedAllocator = harness::LimitedAllocator { bytes_max: 512 << 20 };

libfuzzer_sys::fuzz_target!(init: harness::start(sql::TARGETS), |data: &[u8]| harness::run(data));
