//! The form of rows in a backup, which does not depend on the shape of a cluster: a MessagePack array of the stored
//! values, without the bucket. Like its tuple, a row lacks the columns that were added after it was written.

use crate::layout::Layout;
use crate::rebucket::sharding_key_reader;
use crate::row::RowWriter;
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{BucketId, Result};

/// Appends a stored tuple as a portable row.
///
/// Errors: `Argument` for broken bytes.
pub fn write_portable(layout: &Layout, tuple: &[u8], out: &mut Vec<u8>) -> Result<()> {
    let mut fields = Reader::new(tuple);
    let (len, skipped) = (fields.array_len()?, layout.table.first_column_field());
    (0..skipped).try_for_each(|_| fields.skip())?;
    write_array_len(out, len - skipped);
    out.extend_from_slice(fields.rest());
    Ok(())
}

/// Appends a portable row of a sharded table as a stored tuple.
///
/// Errors: `Argument` for broken bytes.
pub fn write_stored(row: &[u8], bucket: BucketId, out: &mut Vec<u8>) -> Result<()> {
    let mut fields = Reader::new(row);
    write_array_len(out, fields.array_len()? + 1);
    write_uint(out, bucket.into());
    out.extend_from_slice(fields.rest());
    Ok(())
}

impl RowWriter<'_> {
    /// Returns the bucket of a portable row of a sharded table.
    ///
    /// Errors: `Argument` for broken bytes.
    pub fn bucket_of_portable(&self, row: &[u8]) -> Result<BucketId> {
        let mut fields = Reader::new(row);
        fields.array_len()?;
        self.bucket_of_parts(sharding_key_reader(fields, &self.layout.sharding))
    }
}
