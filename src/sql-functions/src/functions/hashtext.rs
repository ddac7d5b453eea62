//! `hashtext` and `hashtextextended`, with which applications turn names into keys of advisory locks.
//!
//! The results equal PostgreSQL's on a little-endian machine: a variant of Bob Jenkins's hash function lookup3.

use crate::functions::{Function, is_text, nullable, wrong_types_error};
use datafusion::arrow::array::{ArrayRef, AsArray, Int32Array, Int64Array};
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ScalarFunctionArgs, ScalarUDF};
use std::sync::Arc;

const BLOCK_BYTES: usize = 12;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let text = |types: &[DataType]| match types {
        [text] if is_text(text) => Ok(vec![DataType::Utf8View]),
        _ => wrong_types_error("hashtext"),
    };
    let text_and_seed = |types: &[DataType]| match types {
        [text, seed] if is_text(text) && (seed.is_integer() || seed.is_null()) => {
            Ok(vec![DataType::Utf8View, DataType::Int64])
        }
        _ => wrong_types_error("hashtextextended"),
    };
    vec![
        Function::new("hashtext", text, |_| Ok(nullable(DataType::Int32)), short).udf(),
        Function::new("hashtextextended", text_and_seed, |_| Ok(nullable(DataType::Int64)), extended).udf(),
    ]
}

fn short(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let hashes = args[0].as_string_view().iter().map(|text| Some(hash(text?.as_bytes(), 0) as i32));
    Ok(Arc::new(hashes.collect::<Int32Array>()))
}

fn extended(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = args[0].as_string_view().iter().zip(args[1].as_primitive::<Int64Type>());
    let hashes = rows.map(|(text, seed)| Some(hash(text?.as_bytes(), seed?.cast_unsigned()).cast_signed()));
    Ok(Arc::new(hashes.collect::<Int64Array>()))
}

fn hash(bytes: &[u8], seed: u64) -> u64 {
    let mut state = [0x9e37_79b9_u32.wrapping_add(bytes.len() as u32).wrapping_add(3_923_095); 3];
    if seed != 0 {
        add(&mut state, [(seed >> 32) as u32, seed as u32, 0]);
        mix(&mut state);
    }
    let (blocks, rest) = bytes.as_chunks::<BLOCK_BYTES>();
    for block in blocks {
        add(&mut state, words(block));
        mix(&mut state);
    }
    let mut last = [0; BLOCK_BYTES];
    last[..rest.len()].copy_from_slice(rest);
    let [a, b, c] = words(&last);
    add(&mut state, [a, b, c << 8]);
    for (round, rotation) in [14, 11, 25, 16, 4, 14, 24].into_iter().enumerate() {
        let (target, source) = ((round + 2) % 3, state[(round + 1) % 3]);
        state[target] = (state[target] ^ source).wrapping_sub(source.rotate_left(rotation));
    }
    u64::from(state[1]) << 32 | u64::from(state[2])
}

fn words(block: &[u8; BLOCK_BYTES]) -> [u32; 3] {
    std::array::from_fn(|at| u32::from_le_bytes(block.as_chunks().0[at]))
}

fn add(state: &mut [u32; 3], words: [u32; 3]) {
    state.iter_mut().zip(words).for_each(|(part, word)| *part = part.wrapping_add(word));
}

fn mix(state: &mut [u32; 3]) {
    for (round, rotation) in [4, 6, 8, 16, 19, 4].into_iter().enumerate() {
        let (target, next, source) = (round % 3, (round + 1) % 3, (round + 2) % 3);
        state[target] = state[target].wrapping_sub(state[source]) ^ state[source].rotate_left(rotation);
        state[source] = state[source].wrapping_add(state[next]);
    }
}
