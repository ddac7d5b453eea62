//! Runs SELECT ... FOR UPDATE and the other locking queries on the fiber that received them.
//!
//! The query is rewritten once for each text and schema, as a plain query that the light executor can cache. This
//! module only drives `sql::front::locking::Locking`. Anything unusual, including an invalid statement, is left to the
//! worker threads.

use super::plan_run::Attempt;
use super::prepared;
use super::recheck::KeptSnapshot;
use super::{Execution, STATEMENT_BYTES_MAX, STATEMENTS_MAX, SqlRuntime, schema, search_path};
use crate::access;
use crate::host::{Deadline, Session};
use model::Rights;
use model::{Code, Error, ExecutorChoice, Result};
use sql::front::cache::TEXT_BYTES_MAX;
use sql::front::locking::{Claim, LockingText, Step, may_have_locks};
use sql::front::prepared::{NormalizedText, is_dml_or_query};
use sql::front::{StatementCache, may_be_stale_catalog};
use sql::result::{RowSet, StatementResult};
use std::cell::RefCell;
use std::sync::Arc;

/// A LIMIT that no query of the light executor reaches.
const ALL_ROWS: usize = i32::MAX as usize;

tx_local! {
    /// Rewritten queries by SQL text and schema version; None for a statement that needs a worker thread.
    static REWRITTEN: RefCell<StatementCache<Option<LockingText>>> =
        RefCell::new(StatementCache::new(STATEMENTS_MAX, STATEMENT_BYTES_MAX));
}

/// Runs a locking query. `run` executes a plain query with MessagePack parameters, and checks its privileges. Returns
/// None if the text has no locking clause, or needs a worker thread; rows that were locked by then stay locked.
/// `run_on_threads` takes over a query whose rechecks need DataFusion.
///
/// Errors: those of the query and of its locks.
pub fn execute(
    execution: Execution<'_>,
    text: &str,
    params: &[u8],
    run: &dyn Fn(&str, &[u8]) -> Result<StatementResult>,
    run_on_threads: &dyn Fn() -> Result<StatementResult>,
) -> Result<Option<StatementResult>> {
    let Execution { sql, session, statement, deadline, .. } = execution;
    if text.len() > TEXT_BYTES_MAX
        || !may_have_locks(text)
        || is_dml_or_query(text).is_none()
        || session.settings().executor == ExecutorChoice::DataFusion
    {
        return Ok(None);
    }
    let rewritten = rewrite(sql, session, text, deadline)?;
    let Some(query) = &*rewritten else { return Ok(None) };
    if query.targets.iter().any(|target| {
        access::check(session, &target.table, target.rights()).is_err()
            || !statement.try_lock_table(&target.table, Rights::UPDATE, true)
    }) {
        return Ok(None);
    }
    let Some(params) = query.split_params(params) else { return Ok(None) };
    let Some((mut locking, mut step)) = query.start(&params) else { return Ok(None) };
    let waits = !query.needs_recheck || statement.transaction.has_snapshot();
    if !waits {
        locking.enable_row_rechecks();
    }
    let run_contended = || match run_with_rechecks(execution, query, &params) {
        Ok(Some(set)) => Ok(Some(StatementResult::Rows(set))),
        Err(error) if error.code != Code::SchemaChanged => Err(error),
        _ => run_on_threads().map(Some),
    };
    loop {
        let next = match step {
            Step::Query(limit) => {
                run(&query.text, &query.encode_params(&params, limit)).and_then(|result| match result {
                    StatementResult::Rows(set) => locking.on_rows(set),
                    _ => Err(Error::internal("a query returned no rows")),
                })
            }
            Step::Lock(request) => match statement.with_lock_waits(waits).lock_rows(&request, deadline) {
                Err(error) if !waits && error.code == Code::LockNotAvailable => return run_contended(),
                locks => locks.and_then(|locks| locking.on_locks(locks)),
            },
            Step::Recheck(_) => return run_contended(),
            Step::Done(set) => {
                let Some(claim) = &query.claim else { return Ok(Some(StatementResult::Rows(set))) };
                return match run_claim(execution, claim, &params, &set)? {
                    // The worker thread may find other rows.
                    None => statement.undo_call(deadline).map(|()| None),
                    result => Ok(result),
                };
            }
        };
        step = match next {
            // A worker thread retries with the new schema, or reports the error with a position in the user's text.
            Err(error)
                if may_be_stale_catalog(error.code) || matches!(error.code, Code::SchemaChanged | Code::Syntax) =>
            {
                return Ok(None);
            }
            next => next?,
        };
    }
}

/// Runs the statement that changes the locked rows. Only the light executor may, because the others release a call's
/// locks before they retry it. Returns None if it declines.
fn run_claim(
    execution: Execution<'_>,
    claim: &Claim,
    params: &[&[u8]],
    set: &RowSet,
) -> Result<Option<StatementResult>> {
    let Some((text, params)) = claim.statement_for(params, set)? else { return Ok(None) };
    let Ok(text) = NormalizedText::new(&text) else { return Ok(None) };
    Ok(match prepared::execute(execution, &text, &params, None)? {
        Attempt::Done(result) => Some(result),
        Attempt::Declined(_) | Attempt::Contended => None,
    })
}

/// Runs a query from its start, in a snapshot that it keeps while it waits. Returns None if that needs DataFusion.
fn run_with_rechecks(execution: Execution<'_>, query: &LockingText, params: &[&[u8]]) -> Result<Option<RowSet>> {
    let Execution { statement, deadline, .. } = execution;
    let (Ok(text), Some((mut locking, mut step))) = (NormalizedText::new(&query.text), query.start(params)) else {
        return Ok(None);
    };
    let has_limit = matches!(step, Step::Query(Some(_)));
    // Leave ORDER BY with LIMIT to DataFusion: rechecked rows could change the order of the candidates.
    if has_limit && query.is_ordered {
        return Ok(None);
    }
    let kept = KeptSnapshot::new(query.targets.iter().map(|target| Arc::clone(&target.table)).collect());
    let read = |limit| {
        let params = query.encode_params(params, limit);
        prepared::execute(execution, &text, &params, Some(&kept)).map(|attempt| match attempt {
            Attempt::Done(StatementResult::Rows(set)) => Some(set),
            _ => None,
        })
    };
    locking.enable_row_rechecks();
    loop {
        step = match step {
            Step::Query(limit) => match read(limit)? {
                Some(set) => locking.on_rows(set)?,
                None => return Ok(None),
            },
            Step::Lock(request) => locking.on_locks(statement.lock_rows_in(kept.reference(), &request, deadline)?)?,
            Step::Recheck(_) => match read(has_limit.then_some(ALL_ROWS))? {
                Some(set) if locking.has_newest_rows(&set)? => locking.on_rechecked(&set)?,
                _ => return Ok(None),
            },
            Step::Done(set) => return Ok(Some(set)),
        };
    }
}

fn rewrite(
    sql: &'static SqlRuntime,
    session: &Session,
    text: &str,
    deadline: Deadline,
) -> Result<Arc<Option<LockingText>>> {
    let path_key = search_path::path_key(session);
    let key = search_path::text_key(path_key.as_deref(), text);
    let schema = if path_key.is_some() { Some(search_path::schema_of(session)?) } else { schema::current() };
    let Some(schema) = schema else { return Ok(Arc::new(None)) };
    let version = schema.state.schema.version;
    if let Some(known) = REWRITTEN.with_borrow_mut(|cache| cache.get(&key, version).cloned()) {
        return Ok(known);
    }
    let owned = text.to_owned();
    let work = async move { Ok(sql.executor.prepare_locking(&owned, &*schema)) };
    let rewritten = Arc::new(super::workers::plan(session, text, deadline, work)?);
    REWRITTEN.with_borrow_mut(|cache| cache.insert(&key, version, Arc::clone(&rewritten)));
    Ok(rewritten)
}
