//! The functions `picodata.crud.*`, `picodata.call` and `picodata.bucket_id`.
//!
//! In come arguments as MessagePack; each function makes them an operation in the form that box and the wire take,
//! hands it to the router and writes the result from the tuples that come back. Nothing is decoded into values on the
//! way.

pub mod atomic;
pub mod call;
pub mod many;
pub mod one;
pub mod select;

use crate::access;
use crate::host::{Call, Deadline};
use crate::router::{self, Snapshot, TableRoute};
use ::crud::request::{Args, Options, Projection};
use ::crud::wire::Verb;
use model::{Code, Result, Rights};
use std::rc::Rc;

/// The table that the first argument names, in the present catalog, for a caller that has these rights on it.
///
/// Errors: `Argument`, `NoSuchTable`, `AccessDenied`.
fn table_of(args: &mut Args<'_>, needed: Rights) -> Result<Rc<TableRoute>> {
    let name = args.text("the name of a table")?;
    let snapshot: Rc<Snapshot> = router::get()?.snapshot();
    let route = snapshot.table(name)?;
    access::check(&route.layout.table, needed)?;
    atomic::check(&route.layout.table, needed)?;
    Ok(Rc::clone(route))
}

/// Runs a handler, and once more when the pending schema change has outdated its request. The arguments are kept for
/// that only while there is one: other calls do not pay for it.
fn across_change(call: &mut Call<'_>, handler: impl Fn(&mut Call<'_>) -> Result<()>) -> Result<()> {
    if !router::get()?.snapshot().is_changing {
        return handler(call);
    }
    let args = call.copy();
    match call.with_args(&args, &handler) {
        Err(error) if error.code == Code::SchemaChanged => call.with_args(&args, &handler),
        result => result,
    }
}

/// What it takes to change rows so. Whoever names a row by its key reads that key, and may get the old row.
fn rights_to(verb: Verb) -> Rights {
    match verb {
        Verb::Insert => Rights::INSERT,
        Verb::Delete => Rights::DELETE.with(Rights::SELECT),
        Verb::Update => Rights::UPDATE.with(Rights::SELECT),
        _ => Rights::INSERT.with(Rights::UPDATE),
    }
}

/// The form of the result that the options ask for.
struct Shape {
    projection: Option<Projection>,
    noreturn: bool,
}

/// The deadline and the shape of the answer that the options ask for.
fn read_options(options: &Options<'_>, route: &TableRoute) -> Result<(Deadline, Shape)> {
    let projection = options.projection(&route.layout)?;
    Ok((Deadline::after_ms(options.timeout_ms()), Shape { projection, noreturn: options.noreturn }))
}
