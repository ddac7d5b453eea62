//! The two encodings of a result: the map that `picodata.sql` returns, and the body of a reply to IPROTO's `execute`.
//!
//! The map also carries the result of a script between instances, so it is the only one that can be decoded.

use super::{ResultColumn, ResultColumns, RowSet, StatementResult};
use model::Result;
use model::msgpack::{Reader, write_array_len, write_map_len, write_str, write_uint};

/// IPROTO's keys.
const METADATA: u64 = 0x32;
const DATA: u64 = 0x30;
const SQL_INFO: u64 = 0x42;
const FIELD_NAME: u64 = 0;
const FIELD_TYPE: u64 = 1;
const ROW_COUNT: u64 = 0;

/// Enough capacity for the keys of a map and the count in it.
const HEADER_BYTES: usize = 32;

impl StatementResult {
    /// Encodes the result of `picodata.sql`: `{metadata=[{name=, type=}, ...], rows=[...]}`, `{row_count=n}`,
    /// `{row_count=0, warnings=[...]}`, `{row_count=0, transaction=handle}`, or for a transaction in one text
    /// `{row_count=n, results=[...]}` with a result for each statement.
    pub fn into_map(self) -> Vec<u8> {
        let changed = self.changed_rows();
        let begin_with_count = |entries| {
            let mut out = Vec::with_capacity(HEADER_BYTES);
            write_map_len(&mut out, entries);
            write_str(&mut out, "row_count");
            write_uint(&mut out, changed);
            out
        };
        match self {
            Self::Rows(set) => {
                let mut header = Vec::with_capacity(HEADER_BYTES + set.columns.metadata().len());
                write_map_len(&mut header, 2);
                write_str(&mut header, "metadata");
                header.extend_from_slice(set.columns.metadata());
                write_str(&mut header, "rows");
                write_array_len(&mut header, set.count);
                prepend(&header, set.rows)
            }
            Self::Count(_) => begin_with_count(1),
            Self::Warnings(warnings) => {
                let mut out = begin_with_count(2);
                write_str(&mut out, "warnings");
                write_array_len(&mut out, warnings.len());
                warnings.iter().for_each(|warning| write_str(&mut out, warning));
                out
            }
            Self::Begun(id) => {
                let mut out = begin_with_count(2);
                write_str(&mut out, "transaction");
                write_str(&mut out, &id.to_string());
                out
            }
            Self::Transaction(results) => {
                let mut out = begin_with_count(2);
                write_str(&mut out, "results");
                write_array_len(&mut out, results.len());
                results.into_iter().for_each(|result| out.extend(result.into_map()));
                out
            }
        }
    }

    /// Encodes the body of a reply to IPROTO's `execute`. IPROTO has no keys for warnings or for the results of a
    /// transaction's statements, so they are omitted.
    pub fn into_iproto_body(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(HEADER_BYTES);
        let Self::Rows(set) = self else {
            write_map_len(&mut out, 1);
            write_uint(&mut out, SQL_INFO);
            write_map_len(&mut out, 1);
            write_uint(&mut out, ROW_COUNT);
            write_uint(&mut out, self.changed_rows());
            return out;
        };
        write_map_len(&mut out, 2);
        write_uint(&mut out, METADATA);
        write_array_len(&mut out, set.columns.len());
        for column in set.columns.iter() {
            write_map_len(&mut out, 2);
            write_uint(&mut out, FIELD_NAME);
            write_str(&mut out, &column.name);
            write_uint(&mut out, FIELD_TYPE);
            write_str(&mut out, column.ty.name());
        }
        write_uint(&mut out, DATA);
        write_array_len(&mut out, set.count);
        prepend(&out, set.rows)
    }

    /// Decodes the map of a result that is known to have these columns, or to be a count if there are none.
    ///
    /// Errors: `Argument` when the bytes are something else.
    pub fn from_map(map: &[u8], columns: Option<&ResultColumns>) -> Result<Self> {
        let mut reader = Reader::new(map);
        reader.map_len()?;
        reader.str()?;
        let Some(columns) = columns else { return reader.uint().map(Self::Count) };
        reader.skip()?;
        reader.str()?;
        let count = reader.array_len()?;
        Ok(Self::Rows(RowSet { columns: columns.clone(), rows: reader.rest().to_vec(), count }))
    }
}

/// Encodes the `metadata` of the map.
pub(super) fn metadata(columns: &[ResultColumn]) -> Vec<u8> {
    let mut out = Vec::new();
    write_array_len(&mut out, columns.len());
    for column in columns {
        write_map_len(&mut out, 2);
        write_str(&mut out, "name");
        write_str(&mut out, &column.name);
        write_str(&mut out, "type");
        write_str(&mut out, column.ty.name());
    }
    out
}

/// Puts a header before the rows, within their own buffer. This runs on the tx thread, and the rows may be hundreds of
/// megabytes, which take much longer to copy to newly mapped memory.
fn prepend(header: &[u8], mut rows: Vec<u8>) -> Vec<u8> {
    let rows_len = rows.len();
    rows.extend_from_slice(header);
    rows.copy_within(..rows_len, header.len());
    rows[..header.len()].copy_from_slice(header);
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS_MAP: &[u8] = b"\x82\xa8metadata\x91\x82\xa4name\xa1v\xa4type\xa4text\xa4rows\x92\x91\xa1a\x91\xa1b";

    fn rows() -> StatementResult {
        StatementResult::of_texts("v", &["a".into(), "b".into()])
    }

    fn warnings() -> StatementResult {
        StatementResult::Warnings(vec!["w".into()])
    }

    fn transaction() -> StatementResult {
        StatementResult::Transaction(vec![StatementResult::Count(3), rows()])
    }

    #[test]
    fn every_kind_of_result_is_encoded_as_a_map() {
        assert_eq!(rows().into_map(), ROWS_MAP);
        assert_eq!(StatementResult::Count(3).into_map(), b"\x81\xa9row_count\x03");
        assert_eq!(warnings().into_map(), b"\x82\xa9row_count\x00\xa8warnings\x91\xa1w");
        let begun = StatementResult::Begun(model::TransactionId { coordinator: 1, number: 10 });
        assert_eq!(begun.into_map(), b"\x82\xa9row_count\x00\xabtransaction\xa6tx-1-a");
        let header = b"\x82\xa9row_count\x03\xa7results\x92\x81\xa9row_count\x03";
        assert_eq!(transaction().into_map(), [&header[..], ROWS_MAP].concat());
    }

    #[test]
    fn an_iproto_body_has_rows_or_only_a_count() {
        assert_eq!(rows().into_iproto_body(), b"\x82\x32\x91\x82\x00\xa1v\x01\xa4text\x30\x92\x91\xa1a\x91\xa1b");
        assert_eq!(StatementResult::Count(3).into_iproto_body(), b"\x81\x42\x81\x00\x03");
        assert_eq!(warnings().into_iproto_body(), b"\x81\x42\x81\x00\x00");
        assert_eq!(transaction().into_iproto_body(), b"\x81\x42\x81\x00\x03");
    }

    #[test]
    fn a_map_is_decoded_only_as_the_expected_kind_of_result() {
        let StatementResult::Rows(RowSet { columns, .. }) = rows() else { panic!() };
        let count = StatementResult::Count(3).into_map();
        assert_eq!(StatementResult::from_map(ROWS_MAP, Some(&columns)).unwrap(), rows());
        assert_eq!(StatementResult::from_map(&count, None).unwrap(), StatementResult::Count(3));
        assert!(StatementResult::from_map(ROWS_MAP, None).is_err());
        assert!(StatementResult::from_map(&count, Some(&columns)).is_err());
    }
}
