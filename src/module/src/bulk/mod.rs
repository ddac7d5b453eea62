//! The functions behind `picodata import` and `picodata export`.
//!
//! `import` and `export` run on an instance. `files` runs in the process of the command, which loads this library to
//! parse its file.

mod batches;
pub mod export;
pub mod files;
pub mod import;
mod sequences;
mod table_pages;

use crate::access;
use crate::host::{Deadline, Session};
use crate::query::databases;
use crate::router::{self, TableRoute};
use crud::Layout;
use model::msgpack::Reader;
use model::options::{self, Options};
use model::{Code, Error, Result, Rights};
use std::rc::Rc;

const TIMEOUT_DEFAULT_MS: u64 = 60_000;

/// Returns the route of a table, after checking the caller's privileges on it. That comes before the check of the
/// options, of which only `database` is read here.
///
/// Errors: `NoSuchTable`, `AccessDenied`.
fn table_route(session: &Session, name: &str, map: Option<&[u8]>, needed: Rights) -> Result<Rc<TableRoute>> {
    let options = Options::unchecked(map);
    let state = options.short_string("database")?.map(|it| databases::connect(it, session.user())).transpose()?;
    let routes = router::get()?.routes();
    let route = Rc::clone(match state.filter(|state| !state.database().is_main()) {
        Some(state) => routes.committed_table(state.schema.table(name)?)?,
        None => routes.table(name)?,
    });
    access::check(session, &route.layout.table, needed).map(|()| route)
}

fn deadline_of(options: &Options<'_>) -> Result<Deadline> {
    Ok(Deadline::after_ms(options.duration_ms("timeout", 0.001..=86_400.0)?.unwrap_or(TIMEOUT_DEFAULT_MS)))
}

/// Returns the positions of the columns that the option `columns` names; by default all but the generated ones.
///
/// Errors: `Argument`, `NoSuchColumn`.
fn chosen_columns(options: &Options<'_>, layout: &Layout) -> Result<Vec<usize>> {
    if options.raw("columns").is_none() {
        return Ok(layout.table.assignable_positions().collect());
    }
    let mut columns = Vec::new();
    for name in options::items(options.array("columns")?)? {
        let name = Reader::new(name).str()?;
        let position = layout.require_column(name)?;
        if columns.contains(&position) {
            return Err(Error::new(Code::Argument, format!("column \"{name}\" is given twice")));
        }
        columns.push(position);
    }
    if columns.is_empty() { Err(Error::new(Code::Argument, "option \"columns\" is empty")) } else { Ok(columns) }
}

/// Returns the content of a string or of a binary value: Lua sends both as strings before Tarantool 3.
fn bytes_of(value: &[u8]) -> Option<&[u8]> {
    Reader::new(value).str_bytes().or_else(|_| Reader::new(value).bin()).ok()
}
