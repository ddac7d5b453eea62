//! Handles IPROTO's native SQL request, the `execute` of connectors. Tarantool 2.11 and later allow overriding its
//! handler (`override_execute` in `host/lua/setup.lua`). This module translates the request and response bodies to and from
//! `picodata.sql`.

use crate::host::endpoint;
use crate::host::lua::{bytes_arg, return_bytes};
use model::msgpack::{Reader, write_array_len, write_map_len, write_str, write_uint};
use model::{Code, Error, Result};
use std::ffi::c_int;
use tlua::ffi::lua_State;

/// IPROTO's keys.
const SQL_TEXT: u64 = 0x40;
const SQL_BIND: u64 = 0x41;
const METADATA: u64 = 0x32;
const DATA: u64 = 0x30;
const SQL_INFO: u64 = 0x42;
const FIELD_NAME: u64 = 0;
const FIELD_TYPE: u64 = 1;
const ROW_COUNT: u64 = 0;

/// `core.execute(body)`, for `setup.lua`.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn execute(l: *mut lua_State) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let body = bytes_arg(l, 1).ok_or_else(|| Error::internal("execute was called without its body"))?;
            let sql = endpoint::find("picodata.sql").ok_or_else(|| endpoint::not_registered_error("picodata.sql"))?;
            reply(&sql.run(&arguments(body)?)?)
        })
    }
}

/// Converts the request body to the arguments of `picodata.sql`.
///
/// Errors: `Argument` for a prepared statement.
fn arguments(body: &[u8]) -> Result<Vec<u8>> {
    let (mut text, mut params) = (None, &[0x90][..]);
    let mut reader = Reader::new(body);
    for _ in 0..reader.map_len()? {
        match reader.uint()? {
            SQL_TEXT => text = Some(reader.raw()?),
            SQL_BIND => params = reader.raw()?,
            _ => reader.skip()?,
        }
    }
    let text = text.ok_or_else(|| {
        Error::new(Code::Argument, "execute takes the text of a statement, not the number of a prepared one")
            .with_hint("send the SQL text: compiled statements are cached")
    })?;
    let mut args = Vec::with_capacity(text.len() + params.len() + 1);
    write_array_len(&mut args, 2);
    args.extend_from_slice(text);
    args.extend_from_slice(params);
    Ok(args)
}

/// Converts `{metadata, rows}` or `{row_count}` to an IPROTO body. Other fields, such as warnings or the results of a
/// transaction's statements, have no IPROTO key and are omitted: the statement has succeeded.
fn reply(answer: &[u8]) -> Result<Vec<u8>> {
    let fields = model::options::entries(answer)?;
    let field = |wanted: &str| fields.iter().find(|(name, _)| *name == wanted).map(|(_, value)| *value);
    let mut out = Vec::with_capacity(answer.len());
    if let Some((metadata, rows)) = field("metadata").zip(field("rows")) {
        write_map_len(&mut out, 2);
        write_uint(&mut out, METADATA);
        write_metadata(&mut Reader::new(metadata), &mut out)?;
        write_uint(&mut out, DATA);
        out.extend_from_slice(rows);
    } else {
        let count = field("row_count").ok_or_else(|| Error::internal("a result has neither rows nor a count"))?;
        write_map_len(&mut out, 1);
        write_uint(&mut out, SQL_INFO);
        write_map_len(&mut out, 1);
        write_uint(&mut out, ROW_COUNT);
        out.extend_from_slice(count);
    }
    Ok(out)
}

fn write_metadata(reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Result<()> {
    let columns = reader.array_len()?;
    write_array_len(out, columns);
    for _ in 0..columns {
        let fields = reader.map_len()?;
        write_map_len(out, fields);
        for _ in 0..fields {
            write_uint(out, if reader.str()? == "name" { FIELD_NAME } else { FIELD_TYPE });
            write_str(out, reader.str()?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn execute_requests_and_results_are_translated_to_and_from_iproto() {
        let body = [&[0x82, 0x40, 0xa1][..], b"x", &[0x41, 0x91, 7]].concat();
        assert_eq!(arguments(&body).unwrap(), [0x92, 0xa1, b'x', 0x91, 7]);
        assert_eq!(arguments(&[0x81, 0x43, 1]).unwrap_err().code, Code::Argument);
        let column = [&[0x91, 0x82, 0xa4][..], b"name", &[0xa1, b'v', 0xa4], b"type", &[0xa1, b't']].concat();
        let answer = [&[0x82, 0xa8][..], b"metadata", &column, &[0xa4], b"rows", &[0x91, 0x91, 7]].concat();
        assert_eq!(
            reply(&answer).unwrap(),
            [0x82, 0x32, 0x91, 0x82, 0, 0xa1, b'v', 1, 0xa1, b't', 0x30, 0x91, 0x91, 7]
        );
        let change = [&[0x81, 0xa9][..], b"row_count", &[3]].concat();
        assert_eq!(reply(&change).unwrap(), [0x81, 0x42, 0x81, 0, 3]);
    }
}
