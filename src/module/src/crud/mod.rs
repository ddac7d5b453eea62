//! The functions `picodata.crud.*`, `picodata.call` and `picodata.bucket_id`.
//!
//! Each function converts its MessagePack arguments to an operation in the format of box and the wire, passes it to the
//! router, and builds the result from the returned tuples. Nothing is decoded into values along the way.

pub mod atomic;
pub mod call;
pub mod compat;
pub mod many;
pub mod one;
pub mod select;

use crate::access;
use crate::host::{Call, Deadline, Session};
use crate::interactive;
use crate::router::coordinator::StatementScope;
use crate::router::coordinator::table_locks::implicit_locks;
use crate::router::{self, RoutingSnapshot, TableRoute};
use ::crud::request::{Args, Options, Projection, TIMEOUT_DEFAULT_MS};
use ::crud::wire::OpKind;
use model::{Code, Error, Result, Rights};
use std::rc::Rc;

/// Returns the route of the table named by the first argument, after checking that the caller has the needed
/// privileges.
///
/// Errors: `Argument`, `NoSuchTable`, `AccessDenied`; `Unsupported` for a write that would have to fire a trigger.
fn table_of(session: &Session, args: &mut Args<'_>, needed: Rights) -> Result<Rc<TableRoute>> {
    let name = args.text("the name of a table")?;
    let snapshot: Rc<RoutingSnapshot> = router::get()?.routes();
    let route = snapshot.table(name)?;
    access::check(session, &route.layout.table, needed)?;
    atomic::check_table_allowed(&route.layout.table, needed)?;
    route.layout.table.check_no_trigger_missed(needed)?;
    Ok(Rc::clone(route))
}

/// Runs a handler in the transaction of its call, if it has one. `options_at` is the position of the options among the
/// arguments, and `rights` determine the locks on its table.
fn serve(
    call: &mut Call<'_>,
    options_at: usize,
    rights: Rights,
    handler: impl Fn(&mut Call<'_>, Option<&StatementScope>) -> Result<()>,
) -> Result<()> {
    let options =
        interactive::may_have_transaction().then(|| Args::new(call.name(), call.args())?.options_at(options_at));
    let options = options.transpose().map(|options| options.map(|it| (it.transaction, it.timeout_ms())));
    let options = options.map_err(|error| interactive::fail_call(call.session(), &call.copy_args(), error))?;
    let (handle, timeout_ms) = options.unwrap_or((None, TIMEOUT_DEFAULT_MS));
    let Some(transaction) = interactive::find(call.session(), handle)? else {
        // Masters refuse the writes of `picodata.atomic`, which cannot wait.
        if !router::get()?.routes().has_table_locks || atomic::is_running() {
            return retry_on_schema_change(call, |call| handler(call, None));
        }
        let timeout_ms = Args::new(call.name(), call.args())?.options_at(options_at)?.timeout_ms();
        let (args, deadline) = (call.copy_args(), Deadline::after_ms(timeout_ms));
        StatementScope::run_alone(call.session().user(), None, deadline, |it| {
            lock_table(call, &args, rights, it, deadline)
        })?;
        return call.with_args(&args, |call| retry_on_schema_change(call, |call| handler(call, None)));
    };
    if atomic::is_running() {
        return Err(Error::new(
            Code::InvalidStatement,
            "another transaction cannot be used within picodata.atomic or a task",
        ));
    }
    let (args, deadline) = (call.copy_args(), Deadline::after_ms(timeout_ms));
    transaction.run(call.session(), deadline, |statement| {
        lock_table(call, &args, rights, statement, deadline)?;
        call.with_args(&args, |call| handler(call, Some(statement)))
    })
}

/// Takes the weak locks on the table that the first argument names. The name may mean another one after a wait.
fn lock_table(
    call: &Call<'_>,
    args: &[u8],
    rights: Rights,
    statement: &StatementScope,
    deadline: Deadline,
) -> Result<()> {
    loop {
        let route = table_of(call.session(), &mut Args::new(call.name(), args)?, rights)?;
        if statement.try_lock_table(&route.layout.table, rights, false) {
            return Ok(());
        }
        implicit_locks(&route.layout.table, rights, false)
            .try_for_each(|(target, mode)| statement.take_weak_lock(target, mode, deadline))?;
    }
}

/// Runs a handler, and again if a schema change made its request outdated. The arguments are copied for that only where
/// it is likely, so other calls do not pay for it.
fn retry_on_schema_change(call: &mut Call<'_>, handler: impl Fn(&mut Call<'_>) -> Result<()>) -> Result<()> {
    /// More than one retry is needed, because adding a constraint changes a table's definition twice.
    const RETRIES_MAX: usize = 3;
    if !router::get()?.routes().may_change_definitions {
        return handler(call);
    }
    let args = call.copy_args();
    for _ in 0..RETRIES_MAX {
        match call.with_args(&args, &handler) {
            // Catch up and retry: the master may know a constraint that this instance has not applied yet.
            Err(error) if error.code == Code::NeedsTransaction && !atomic::is_running() => {
                crate::node::get()?.catch_up(Deadline::after_ms(TIMEOUT_DEFAULT_MS))?;
            }
            Err(error) if error.code == Code::SchemaChanged => {}
            result => return result,
        }
    }
    call.with_args(&args, &handler)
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

/// The form in which a caller gives a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowForm {
    /// An array of values in the order of the columns.
    Tuple,
    /// A map from the names of columns to values.
    Object,
}

/// The options that determine the form of the result.
struct ResultShape {
    projection: Option<Projection>,
    noreturn: bool,
}

/// Extracts the deadline and the form of the result from the options.
///
/// Errors: `NoSuchTransaction` when they name a transaction that the call is not in.
fn read_options(
    options: &Options<'_>,
    route: &TableRoute,
    scope: Option<&StatementScope>,
) -> Result<(Deadline, ResultShape)> {
    if let (Some(id), None) = (options.transaction, scope) {
        return Err(interactive::no_such_transaction_error(id));
    }
    let projection = options.projection(&route.layout)?;
    Ok((Deadline::after_ms(options.timeout_ms()), ResultShape { projection, noreturn: options.noreturn }))
}
