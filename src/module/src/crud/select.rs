//! Functions that look for rows by conditions: `select`, `count`, `min`, `max`, `len`.

use super::{atomic, read_options, serve, table_of};
use crate::host::{Call, Deadline};
use crate::router::coordinator::StatementScope;
use crate::router::scatter::SelectOutput;
use crate::router::{self, TableRoute};
use crate::storage::{self, BoxCursor};
use crud::Selection;
use crud::batch::Tables;
use crud::conditions::read_index;
use crud::replica::ReadPreference;
use crud::request::Args;
use crud::result_set::{self, write_result, write_search_result};
use crud::scan::FoundRows;
use model::msgpack::{self, Reader};
use model::{Code, Error, Result, Rights};
use sharding::BucketRange;

/// The end of an index that `min` or `max` reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extreme {
    Min,
    Max,
}

/// Finds or counts the rows of a selection, wherever they are.
fn find(
    route: &TableRoute,
    selection: Selection,
    output: SelectOutput,
    scope: Option<&StatementScope>,
    reads: ReadPreference,
    deadline: Deadline,
) -> Result<FoundRows> {
    if atomic::is_in_task() {
        return find_in_task(route, &selection);
    }
    let reads = if atomic::is_running() { ReadPreference::default() } else { reads };
    router::get()?.select(route, selection, output, scope, reads, deadline)
}

/// Finds rows of the running handler's bucket, or of a global table. Does not yield.
fn find_in_task(route: &TableRoute, selection: &Selection) -> Result<FoundRows> {
    let (table, served) = (&route.layout.table, storage::get()?.served_tables());
    served.get(table.id).ok_or_else(|| served.missing_table_error(table.id))?;
    let bucket = if table.is_global() { Some(0) } else { selection.single_bucket(&route.writer())? };
    let bucket = bucket.ok_or_else(|| {
        Error::new(
            Code::InvalidStatement,
            format!("tx.select must specify the whole sharding key of table \"{}\"", table.name),
        )
        .with_hint("add conditions with == on its columns, or search in the task's `compute`")
    })?;
    atomic::check_bucket(table, bucket)?;
    storage::transactions::locks::check_bucket_committed(&route.layout, bucket).map_err(atomic::abort)?;
    let walk = &mut BoxCursor::non_yielding(table.id, selection.index);
    crud::scan::find(walk, &route.layout, selection, &[BucketRange { first: bucket, last: bucket }], false)
}

/// `select(table, conditions[, opts])`
pub fn select(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, Rights::SELECT, |call, scope| {
        let bytes = call.copy_args();
        let mut args = Args::new(call.name(), &bytes)?;
        let route = table_of(call.session(), &mut args, Rights::SELECT)?;
        let conditions = args.optional()?.unwrap_or(&[0xc0]);
        let options = args.options()?;
        let (deadline, shape) = read_options(&options, &route, scope)?;
        let is_backwards = options.first.is_some_and(|first| first < 0);
        if is_backwards && options.after.is_none() {
            let message = "a negative `first` needs `after`: it asks for the rows before that one";
            return Err(Error::new(Code::Argument, message));
        }
        let mut found = FoundRows::default();
        if let Some(mut selection) = Selection::read(&route.layout, &mut Reader::new(conditions))? {
            if let Some(after) = options.after {
                let shown = shape.projection.as_ref().map_or(&route.layout.visible, |projection| &projection.columns);
                selection.set_after(&route.writer(), &mut Reader::new(after), shown)?;
            }
            selection.descending ^= is_backwards;
            selection.rows_max = options.first.map(|first| first.unsigned_abs() as usize);
            found = find(&route, selection, SelectOutput::Rows, scope, options.reads, deadline)?;
        }
        if is_backwards {
            found.tuples.reverse();
        }
        let (mut out, examined) = (Vec::new(), options.return_examined.then_some(found.examined));
        write_search_result(&route.layout, shape.projection.as_ref(), &found.tuples, examined, &mut out)?;
        call.reply(&out)
    })
}

/// `count(table[, conditions[, opts]])`
pub fn count(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, Rights::SELECT, |call, scope| {
        let bytes = call.copy_args();
        let mut args = Args::new(call.name(), &bytes)?;
        let route = table_of(call.session(), &mut args, Rights::SELECT)?;
        let conditions = args.optional()?.unwrap_or(&[0xc0]);
        let options = args.options()?;
        let (deadline, _) = read_options(&options, &route, scope)?;
        let count = match Selection::read(&route.layout, &mut Reader::new(conditions))? {
            Some(selection) => find(&route, selection, SelectOutput::Count, scope, options.reads, deadline)?.count,
            None => 0,
        };
        reply_count(call, count)
    })
}

/// `len(table[, opts])`
pub fn len(call: &mut Call<'_>) -> Result<()> {
    serve(call, 1, Rights::SELECT, |call, scope| {
        let bytes = call.copy_args();
        let mut args = Args::new(call.name(), &bytes)?;
        let route = table_of(call.session(), &mut args, Rights::SELECT)?;
        let options = args.options()?;
        let (deadline, _) = read_options(&options, &route, scope)?;
        reply_count(
            call,
            find(&route, Selection::default(), SelectOutput::Count, scope, options.reads, deadline)?.count,
        )
    })
}

fn reply_count(call: &mut Call<'_>, count: u64) -> Result<()> {
    let mut out = Vec::new();
    msgpack::write_uint(&mut out, count);
    call.reply(&out)
}

/// `min(table[, index[, opts]])`
pub fn min(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, Rights::SELECT, |call, scope| min_or_max(call, scope, Extreme::Min))
}

/// `max(table[, index[, opts]])`
pub fn max(call: &mut Call<'_>) -> Result<()> {
    serve(call, 2, Rights::SELECT, |call, scope| min_or_max(call, scope, Extreme::Max))
}

fn min_or_max(call: &mut Call<'_>, scope: Option<&StatementScope>, extreme: Extreme) -> Result<()> {
    let bytes = call.copy_args();
    let mut args = Args::new(call.name(), &bytes)?;
    let route = table_of(call.session(), &mut args, Rights::SELECT)?;
    let index = args.optional()?.map(|bytes| read_index(&route.layout, &mut Reader::new(bytes))).transpose()?;
    let options = args.options()?;
    let (deadline, shape) = read_options(&options, &route, scope)?;
    let selection = Selection {
        index: index.unwrap_or_default(),
        descending: extreme == Extreme::Max,
        rows_max: Some(1),
        ..Selection::default()
    };
    let found = find(&route, selection, SelectOutput::Rows, scope, options.reads, deadline)?;
    let mut out = Vec::new();
    write_result(&route.layout, shape.projection.as_ref(), found.tuples.iter().map(Vec::as_slice), &mut out)?;
    call.reply(&out)
}

/// `cut_rows(rows, metadata, fields)`: a result with some columns of another.
pub fn cut_rows(call: &mut Call<'_>) -> Result<()> {
    let mut args = Args::new(call.name(), call.args())?;
    let (rows, metadata, fields) =
        (args.required("the rows")?, args.optional()?, args.required("the names of columns")?);
    args.end()?;
    let mut out = Vec::new();
    result_set::cut_rows(rows, metadata, fields, &mut out)?;
    call.reply(&out)
}
