//! The hash functions behind `pgcrypto` and `uuid-ossp`. `sql_syntax::extension_calls` says which calls use them.

use crate::errors::to_datafusion_error;
use crate::functions::bytes::bytes_of;
use crate::functions::{Function, is_text, nullable, text, wrong_types_error};
use crate::limits::value_size::check_allocation;
use crate::types::arrow_type;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray, StringViewArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type, TimestampMicrosecondType};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::{ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::value::parse_uuid;
use model::{Code, ColumnType, Error, Value, sqlstate};
use sha2::Digest;
use sql_syntax::extension_calls::{BYTES_OF_SEED, KEYED_DIGEST, PLAIN_DIGEST, UUID_OF_NAME, UUID_OF_TIME};
use std::sync::Arc;

/// The limit of `gen_random_bytes`, as in PostgreSQL.
const RANDOM_BYTES_MAX: usize = 1024;
/// The time from 1582-10-15, at which the clock of a UUID begins, to 1970-01-01, in its ticks of 100 ns.
const TICKS_BEFORE_1970: i128 = 122_192_928_000_000_000;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let bytes = |_: &ReturnFieldArgs<'_>| Ok(nullable(DataType::BinaryView));
    let count_and_seeds = |types: &[DataType]| match types {
        [count, seeds @ ..] if (count.is_integer() || is_text(count)) && seeds.iter().all(is_text) => {
            Ok([vec![DataType::Int64], vec![DataType::Utf8View; seeds.len()]].concat())
        }
        _ => wrong_types_error(BYTES_OF_SEED),
    };
    let time_and_seed = |types: &[DataType]| match types {
        [DataType::Timestamp(..), seed] if is_text(seed) => {
            Ok(vec![arrow_type(ColumnType::TimestampTz), DataType::Utf8View])
        }
        _ => wrong_types_error(UUID_OF_TIME),
    };
    let three_strings = |types: &[DataType]| match types.len() == 3 && types.iter().all(is_text) {
        true => Ok(vec![DataType::Utf8View; 3]),
        false => wrong_types_error(UUID_OF_NAME),
    };
    vec![
        Function::new(PLAIN_DIGEST, |types| values_and_algorithm(types, 1), bytes, plain_digests).udf(),
        Function::new(KEYED_DIGEST, |types| values_and_algorithm(types, 2), bytes, keyed_digests).udf(),
        Function::new(BYTES_OF_SEED, count_and_seeds, bytes, bytes_of_seeds).udf(),
        Function::new(UUID_OF_TIME, time_and_seed, text, uuids_of_times).udf(),
        Function::new(UUID_OF_NAME, three_strings, text, uuids_of_names).udf(),
    ]
}

/// Coerces the arguments: `count` strings or binary strings, and the name of an algorithm.
fn values_and_algorithm(types: &[DataType], count: usize) -> DfResult<Vec<DataType>> {
    let is_valid = |(at, ty): (usize, &DataType)| is_text(ty) || at < count && ty.is_binary();
    if types.len() != count + 1 || !types.iter().enumerate().all(is_valid) {
        return wrong_types_error(PLAIN_DIGEST);
    }
    Ok(types.iter().map(|ty| if is_text(ty) { DataType::Utf8View } else { DataType::BinaryView }).collect())
}

#[derive(Clone, Copy)]
struct Algorithm {
    /// Hashes the concatenation of two byte strings.
    hash: fn(&[u8], &[u8]) -> Vec<u8>,
    block_bytes: usize,
}

impl Algorithm {
    const fn of<D: Digest>(block_bytes: usize) -> Self {
        Self {
            hash: |first, second| D::new().chain_update(first).chain_update(second).finalize().to_vec(),
            block_bytes,
        }
    }
}

const SHA256: Algorithm = Algorithm::of::<sha2::Sha256>(64);
const ALGORITHMS: [(&str, Algorithm); 6] = [
    ("md5", Algorithm::of::<md5::Md5>(64)),
    ("sha1", Algorithm::of::<sha1::Sha1>(64)),
    ("sha224", Algorithm::of::<sha2::Sha224>(64)),
    ("sha256", SHA256),
    ("sha384", Algorithm::of::<sha2::Sha384>(128)),
    ("sha512", Algorithm::of::<sha2::Sha512>(128)),
];

impl Algorithm {
    fn named(name: &str) -> DfResult<Self> {
        let found = ALGORITHMS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, algorithm)| *algorithm).ok_or_else(|| {
            invalid(format!("unknown algorithm \"{name:.20}\": use md5, sha1, sha224, sha256, sha384 or sha512"))
        })
    }

    /// HMAC, as RFC 2104 defines it.
    fn keyed(self, data: &[u8], key: &[u8]) -> Vec<u8> {
        let mut block = if key.len() > self.block_bytes { (self.hash)(key, &[]) } else { key.to_vec() };
        block.resize(self.block_bytes, 0);
        let padded = |pad: u8| block.iter().map(|byte| byte ^ pad).collect::<Vec<u8>>();
        (self.hash)(&padded(0x5c), &(self.hash)(&padded(0x36), data))
    }
}

fn invalid(message: String) -> DataFusionError {
    to_datafusion_error(Error::precise(Code::Argument, sqlstate::INVALID_PARAMETER_VALUE, message))
}

fn binary_column(values: impl Iterator<Item = DfResult<Option<Vec<u8>>>>) -> DfResult<ArrayRef> {
    let values = values.collect::<DfResult<Vec<_>>>()?;
    Ok(Arc::new(values.iter().map(Option::as_deref).collect::<BinaryViewArray>()))
}

fn plain_digests(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let data = cast(&args[0], &DataType::BinaryView)?;
    binary_column(data.as_binary_view().iter().zip(args[1].as_string_view()).map(|row| {
        let (Some(data), Some(name)) = row else { return Ok(None) };
        Ok(Some((Algorithm::named(name)?.hash)(data, &[])))
    }))
}

/// As in PostgreSQL, two strings are hashed as they are, and a string beside bytes is read as a binary literal.
fn keyed_digests(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (data, keys) = match args[..2].iter().any(|arg| arg.data_type().is_binary()) {
        true => (bytes_of(&args[0])?, bytes_of(&args[1])?),
        false => (cast(&args[0], &DataType::BinaryView)?, cast(&args[1], &DataType::BinaryView)?),
    };
    binary_column(data.as_binary_view().iter().zip(keys.as_binary_view()).zip(args[2].as_string_view()).map(|row| {
        let ((Some(data), Some(key)), Some(name)) = row else { return Ok(None) };
        Ok(Some(Algorithm::named(name)?.keyed(data, key)))
    }))
}

/// Stretches random seeds to a number of bytes, by hashing them with a counter.
fn bytes_of_seeds(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    binary_column(args[0].as_primitive::<Int64Type>().iter().enumerate().map(|(row, count)| {
        let Some(count) = count else { return Ok(None) };
        let count = usize::try_from(count).ok().filter(|count| (1..=RANDOM_BYTES_MAX).contains(count));
        let count = count.ok_or_else(|| invalid(format!("gen_random_bytes returns 1 to {RANDOM_BYTES_MAX} bytes")))?;
        check_allocation(count)?;
        let seed: String = args[1..].iter().map(|seeds| seeds.as_string_view().value(row)).collect();
        let blocks = (0..u8::MAX).flat_map(|counter| (SHA256.hash)(&[counter], seed.as_bytes()));
        Ok(Some(blocks.take(count).collect()))
    }))
}

/// Writes the version and the variant of RFC 9562 into the first 16 bytes, and prints them.
fn uuid_text(bytes: &[u8], version: u8) -> String {
    let mut uuid: [u8; 16] = std::array::from_fn(|at| bytes[at]);
    uuid[6] = (uuid[6] & 0x0f) | (version << 4);
    uuid[8] = (uuid[8] & 0x3f) | 0x80;
    Value::Uuid(uuid).to_string()
}

fn uuids_of_names(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = args[0].as_string_view().iter().zip(args[1].as_string_view()).zip(args[2].as_string_view());
    let uuids = rows.map(|row| {
        let ((Some(namespace), Some(name)), Some(algorithm)) = row else { return Ok(None) };
        let namespace = parse_uuid(namespace).map_err(to_datafusion_error)?;
        let hash = (Algorithm::named(algorithm)?.hash)(&namespace, name.as_bytes());
        Ok(Some(uuid_text(&hash, if algorithm == "md5" { 3 } else { 5 })))
    });
    Ok(Arc::new(uuids.collect::<DfResult<StringViewArray>>()?))
}

fn uuids_of_times(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let rows = args[0].as_primitive::<TimestampMicrosecondType>().iter().zip(args[1].as_string_view());
    let uuids = rows.map(|row| {
        let (Some(time_us), Some(seed)) = row else { return Ok(None) };
        Ok(Some(uuid_of_time(time_us, parse_uuid(seed).map_err(to_datafusion_error)?)))
    });
    Ok(Arc::new(uuids.collect::<DfResult<StringViewArray>>()?))
}

/// A UUID of version 1. The rows of a statement have one time, so the rest is random: the fraction of a microsecond,
/// the clock sequence and the node.
fn uuid_of_time(time_us: i64, mut uuid: [u8; 16]) -> String {
    let ticks = (i128::from(time_us) * 10 + TICKS_BEFORE_1970 + i128::from(uuid[0] % 10)) as u64;
    uuid[..4].copy_from_slice(&(ticks as u32).to_be_bytes());
    uuid[4..6].copy_from_slice(&((ticks >> 32) as u16).to_be_bytes());
    uuid[6..8].copy_from_slice(&((ticks >> 48) as u16).to_be_bytes());
    // The multicast bit tells a random node from the address of a network card.
    uuid[10] |= 1;
    uuid_text(&uuid, 1)
}
