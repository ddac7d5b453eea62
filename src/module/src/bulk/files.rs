//! Lua functions with which `picodata import` reads its file. They take and return MessagePack, and block the thread,
//! so they are for the process of the command only.

use crate::host::lua::{bytes_arg, return_bytes};
use import::{BatchReader, ReadOptions};
use model::{Code, ColumnType, Error, Result};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::ffi::c_int;
use std::fs::File;
use tlua::ffi::lua_State;
use wire::message::{decode, encode};

tx_local! {
    static READER: RefCell<Option<BatchReader<File>>> = const { RefCell::new(None) };
}

#[derive(Deserialize)]
struct Request {
    path: String,
    options: ReadOptions,
    /// The `metadata` of `picodata.import_rows`.
    #[serde(default)]
    metadata: Vec<ColumnMetadata>,
}

#[derive(Deserialize)]
struct ColumnMetadata {
    name: String,
    #[serde(rename = "type")]
    ty: String,
}

#[derive(Serialize)]
struct Opened<'a> {
    columns: Option<Vec<&'a str>>,
    notes: &'a [String],
}

impl ColumnMetadata {
    /// The reader needs only the kind of a type. The cluster applies lengths and scales.
    fn into_column(self) -> (String, ColumnType) {
        let kind = match self.ty.split(['(', '[']).next() {
            Some("numeric") => ColumnType::NUMERIC,
            name => name.and_then(ColumnType::from_name).unwrap_or(ColumnType::Text),
        };
        (self.name, if self.ty.ends_with("[]") { kind.array() } else { kind })
    }
}

fn open(request: Option<&[u8]>) -> Result<(File, Request)> {
    let request: Request = decode(request.unwrap_or_default())?;
    let file = File::open(&request.path).map_err(|error| Error::new(Code::Argument, error.to_string()))?;
    Ok((file, request))
}

/// `core.infer_columns{path=, options=}`: returns an `import::InferredTable`.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn infer_columns(l: *mut lua_State) -> c_int {
    let infer = |(file, request): (File, Request)| encode(&import::infer_columns(file, &request.options)?);
    // SAFETY: the string is argument 1 and stays on the stack until this function returns.
    unsafe { return_bytes(l, || open(bytes_arg(l, 1)).and_then(infer)) }
}

/// `core.open_batches{path=, options=, metadata=}`: prepares a file for `next_batch`; returns `{columns=, notes=}`.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn open_batches(l: *mut lua_State) -> c_int {
    let prepare = |(file, request): (File, Request)| {
        let columns = request.metadata.into_iter().map(ColumnMetadata::into_column).collect();
        let reader = BatchReader::open(file, columns, request.options)?;
        let opened = encode(&Opened { columns: reader.columns(), notes: reader.notes() });
        READER.set(Some(reader));
        opened
    };
    // SAFETY: the string is argument 1 and stays on the stack until this function returns.
    unsafe { return_bytes(l, || open(bytes_arg(l, 1)).and_then(prepare)) }
}

/// `core.next_batch()`: returns an `import::Batch`, or nil at the end of the file.
///
/// # Safety
/// Called by Lua only.
pub unsafe extern "C-unwind" fn next_batch(l: *mut lua_State) -> c_int {
    let next = || READER.with_borrow_mut(|reader| reader.as_mut().map_or(Ok(None), BatchReader::next_batch));
    // SAFETY: `l` comes from Lua.
    unsafe { return_bytes(l, || encode(&next()?)) }
}
