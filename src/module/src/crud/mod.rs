//! The functions `picodata.crud.*`, `picodata.call` and `picodata.bucket_id`.
//!
//! Each function converts its MessagePack arguments to an operation in the format of box and the wire, passes it to the
//! router, and builds the result from the returned tuples. Nothing is decoded into values along the way.

pub mod atomic;
pub mod call;
pub mod many;
pub mod one;
pub mod select;

use crate::access;
use crate::host::{Call, Deadline, Session};
use crate::router::{self, RoutingSnapshot, TableRoute};
use ::crud::request::{Args, Options, Projection};
use ::crud::wire::OpKind;
use model::{Code, Result, Rights};
use std::rc::Rc;

/// Returns the route of the table named by the first argument, after checking that the caller has the needed
/// privileges.
///
/// Errors: `Argument`, `NoSuchTable`, `AccessDenied`.
fn table_of(session: &Session, args: &mut Args<'_>, needed: Rights) -> Result<Rc<TableRoute>> {
    let name = args.text("the name of a table")?;
    let snapshot: Rc<RoutingSnapshot> = router::get()?.snapshot();
    let route = snapshot.table(name)?;
    access::check(session, &route.layout.table, needed)?;
    atomic::check_table_allowed(&route.layout.table, needed)?;
    Ok(Rc::clone(route))
}

/// Runs a handler, and retries once if the pending schema change made its request outdated. The arguments are copied
/// for the retry only while a change is pending, so other calls do not pay for it.
fn retry_on_schema_change(call: &mut Call<'_>, handler: impl Fn(&mut Call<'_>) -> Result<()>) -> Result<()> {
    if !router::get()?.snapshot().has_pending_schema_change {
        return handler(call);
    }
    let args = call.copy_args();
    match call.with_args(&args, &handler) {
        Err(error) if error.code == Code::SchemaChanged => call.with_args(&args, &handler),
        result => result,
    }
}

/// The privileges needed for a write. Naming a row by its key reads that key and may return the old row, so it also
/// needs SELECT.
fn rights_for(verb: OpKind) -> Rights {
    match verb {
        OpKind::Insert => Rights::INSERT,
        OpKind::Delete => Rights::DELETE.with(Rights::SELECT),
        OpKind::Update => Rights::UPDATE.with(Rights::SELECT),
        _ => Rights::INSERT.with(Rights::UPDATE),
    }
}

/// The options that determine the form of the result.
struct ResultShape {
    projection: Option<Projection>,
    noreturn: bool,
}

/// Extracts the deadline and the form of the result from the options.
fn read_options(options: &Options<'_>, route: &TableRoute) -> Result<(Deadline, ResultShape)> {
    let projection = options.projection(&route.layout)?;
    Ok((Deadline::after_ms(options.timeout_ms()), ResultShape { projection, noreturn: options.noreturn }))
}
