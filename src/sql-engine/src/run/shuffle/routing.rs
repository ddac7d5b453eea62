//! Finds the replicaset to which a shuffle sends a row.
//!
//! Keys are hashed as stored rows are (`sharding::hash`). That function never changes, so different builds agree on it.

use datafusion::arrow::array::{Array, ArrayAccessor, ArrayIter, AsArray};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int32Type, Int64Type, TimeUnit};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::error::Result as DfResult;
use datafusion::physical_expr::PhysicalExprRef;
use model::value::parse_uuid;
use model::{ColumnType, Decimal, Error, ReplicasetName};
use sharding::{KeyHasher, OwnedRange};
use sql_functions::errors::to_datafusion_error;

/// One part of the key of a shuffle.
#[derive(Clone, Debug)]
pub struct ShuffleKey {
    pub expr: PhysicalExprRef,
    /// Whether its strings must meet stored UUIDs, which are hashed as bytes.
    pub is_uuid: bool,
}

/// Returns the type of a column whose values are hashed like these; None if they cannot be keys of a shuffle.
pub fn hashed_type(ty: &DataType) -> Option<ColumnType> {
    Some(match ty {
        DataType::Boolean => ColumnType::Boolean,
        DataType::Int16 | DataType::Int32 | DataType::Int64 => ColumnType::BigInt,
        DataType::Decimal128(precision, scale) => {
            ColumnType::Decimal { precision: *precision, scale: u8::try_from(*scale).ok()? }
        }
        DataType::Float32 | DataType::Float64 => ColumnType::Double,
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => ColumnType::Text,
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView => ColumnType::Varbinary,
        DataType::Date32 => ColumnType::Date,
        DataType::Time64(TimeUnit::Microsecond) => ColumnType::Time,
        DataType::Timestamp(TimeUnit::Microsecond, None) => ColumnType::Timestamp,
        DataType::Timestamp(TimeUnit::Microsecond, Some(_)) => ColumnType::TimestampTz,
        _ => return None,
    })
}

/// The owners of a tier's buckets. Each gets one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Destinations {
    pub replicasets: Vec<ReplicasetName>,
    /// The ranges of buckets in their order: the number of buckets, and the position of their owner in `replicasets`.
    pub ranges: Vec<(u32, u32)>,
}

impl Destinations {
    pub fn of(placement: &[OwnedRange]) -> Self {
        let mut replicasets: Vec<ReplicasetName> = placement.iter().map(|range| range.replicaset.clone()).collect();
        replicasets.sort();
        replicasets.dedup();
        let position = |range: &OwnedRange| replicasets.partition_point(|name| *name < range.replicaset) as u32;
        let ranges = placement.iter().map(|range| (range.buckets.count(), position(range))).collect();
        Self { replicasets, ranges }
    }

    /// Returns a function that finds the partition of each row of a batch.
    pub(super) fn router(&self, keys: Vec<ShuffleKey>) -> impl Fn(&RecordBatch) -> DfResult<Vec<usize>> + use<> {
        let owners = self.ranges.iter().flat_map(|(buckets, owner)| std::iter::repeat_n(*owner, *buckets as usize));
        let owners: Vec<u32> = owners.collect();
        move |batch| {
            let mut hashers = vec![KeyHasher::default(); batch.num_rows()];
            for key in &keys {
                hash_column(&key.expr.evaluate(batch)?.into_array(batch.num_rows())?, key.is_uuid, &mut hashers)?;
            }
            let bucket = |hasher: KeyHasher| sharding::bucket_of(hasher.finish(), owners.len() as u32);
            Ok(hashers.into_iter().map(|hasher| owners[bucket(hasher) as usize - 1] as usize).collect())
        }
    }
}

/// Adds each value to the hash of its row.
fn hash_column(column: &dyn Array, is_uuid: bool, hashers: &mut [KeyHasher]) -> DfResult<()> {
    let unsupported = || Error::internal(format!("rows cannot be shuffled by a value of type {}", column.data_type()));
    match hashed_type(column.data_type()).ok_or_else(|| to_datafusion_error(unsupported()))? {
        ColumnType::Boolean => hash_values(column.as_boolean(), hashers, KeyHasher::boolean),
        ColumnType::Decimal { scale, .. } => {
            let push = |hasher: &mut KeyHasher, unscaled| hasher.decimal(Decimal { unscaled, scale });
            hash_values(column.as_primitive::<Decimal128Type>(), hashers, push);
        }
        ColumnType::Double => {
            hash_values(cast(column, &DataType::Float64)?.as_primitive::<Float64Type>(), hashers, KeyHasher::double);
        }
        ColumnType::Text => {
            let push = |hasher: &mut KeyHasher, text: &str| match is_uuid.then(|| parse_uuid(text)) {
                Some(Ok(uuid)) => hasher.uuid(&uuid),
                _ => hasher.text(text),
            };
            hash_values(cast(column, &DataType::Utf8View)?.as_string_view(), hashers, push);
        }
        ColumnType::Varbinary => {
            hash_values(cast(column, &DataType::BinaryView)?.as_binary_view(), hashers, KeyHasher::bytes);
        }
        // Dates and times are hashed as the integers that represent them.
        ColumnType::Date => {
            let push = |hasher: &mut KeyHasher, days| hasher.integer(model::temporal::widen_date(days));
            hash_values(cast(column, &DataType::Int32)?.as_primitive::<Int32Type>(), hashers, push);
        }
        _ => hash_values(cast(column, &DataType::Int64)?.as_primitive::<Int64Type>(), hashers, KeyHasher::integer),
    }
    Ok(())
}

fn hash_values<A: ArrayAccessor>(values: A, hashers: &mut [KeyHasher], push: impl Fn(&mut KeyHasher, A::Item)) {
    for (hasher, value) in hashers.iter_mut().zip(ArrayIter::new(values)) {
        match value {
            Some(value) => push(hasher, value),
            None => hasher.null(),
        }
    }
}
