//! libFuzzer on the decoders of all crates but `sql`, which is far larger than they are together.

#![no_main]

mod decoders;
mod harness;

#[global_allocator]
static MEMORY: harness::LimitedAllocator = harness::LimitedAllocator { bytes_max: 64 << 20 };

libfuzzer_sys::fuzz_target!(init: harness::start(decoders::TARGETS), |data: &[u8]| harness::run(data));
