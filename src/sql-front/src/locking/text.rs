//! A rewritten locking query as SQL text, which the light executor's plan cache can serve.

use super::claim::Claim;
use super::machine::{Locking, Step};
use super::rewrite::{LockingQuery, row_count};
use super::targets::Target;
use model::msgpack::{Reader, write_array_len, write_uint};
use model::{ColumnType, Result, Value, text};
use sql_syntax::literal;
use sql_syntax::printing::to_sql;
use sql_syntax::types::column_type;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{self, Expr, ValueWithSpan};
use std::sync::Arc;

/// The source of LIMIT or OFFSET.
#[derive(Debug)]
enum Count {
    Constant(Value),
    /// A parameter, and the type that it is cast to.
    Parameter(usize, ColumnType),
}

#[derive(Debug)]
pub struct LockingText {
    /// The rewritten query. If the statement has a LIMIT, this has one too, as its last parameter.
    pub text: String,
    pub targets: Arc<[Target]>,
    /// Whether it must keep its snapshot while it waits for locks.
    pub needs_recheck: bool,
    pub is_ordered: bool,
    /// The statement that gets the rows, if the query is its subquery.
    pub claim: Option<Claim>,
    params_count: usize,
    /// For each other parameter of `text`, its position among those of the statement.
    positions: Vec<usize>,
    limit: Option<Count>,
    offset: Option<Count>,
}

fn position_of(value: &ValueWithSpan) -> Option<usize> {
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

fn count_of(expr: &Expr) -> Option<Count> {
    match expr {
        Expr::Value(value) if position_of(value).is_some() => {
            Some(Count::Parameter(position_of(value)?, ColumnType::BigInt))
        }
        Expr::Cast { expr: operand, data_type, .. }
            if let Expr::Value(value) = &**operand
                && let Some(at) = position_of(value) =>
        {
            column_type(data_type).ok().filter(|ty| ty.is_integer()).map(|ty| Count::Parameter(at, ty))
        }
        _ => literal::constant_value(expr)?.ok().map(Count::Constant),
    }
}

/// Numbers the placeholders without gaps.
struct Renumber(Vec<usize>);

impl RewritingVisitor for Renumber {
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        if let Some(old) = position_of(value) {
            let new = self.0.iter().position(|known| *known == old).unwrap_or(self.0.len());
            self.0.extend((new == self.0.len()).then_some(old));
            value.value = ast::Value::Placeholder(format!("${}", new + 1));
        }
        Ok(())
    }
}

impl LockingText {
    /// Returns None for a query that only a worker thread can run.
    pub(crate) fn new(query: &LockingQuery, params_count: usize, claim: Option<Claim>) -> Option<Self> {
        let mut plain = query.with_limit(None);
        if query.targets.iter().any(Target::has_hidden_key) || sql_syntax::locks::reject_locks(&plain).is_err() {
            return None;
        }
        let count = |expr: &Option<Expr>| expr.as_ref().map_or(Some(None), |expr| count_of(expr).map(Some));
        let (limit, offset) = (count(&query.limit)?, count(&query.offset)?);
        let mut renumber = Renumber(Vec::new());
        walk::change(&mut plain, &mut renumber).ok()?;
        let plain = to_sql(plain).ok()?;
        let text = if limit.is_some() { format!("{plain} LIMIT ${}", renumber.0.len() + 1) } else { plain };
        Some(Self {
            text,
            targets: Arc::clone(&query.targets),
            needs_recheck: query.needs_recheck,
            is_ordered: query.is_ordered(),
            claim,
            params_count,
            positions: renumber.0,
            limit,
            offset,
        })
    }

    /// Splits a MessagePack array of parameters; None unless it has the right number of them.
    pub fn split_params<'p>(&self, params: &'p [u8]) -> Option<Vec<&'p [u8]>> {
        let mut reader = Reader::new(params);
        let count = if params.is_empty() { 0 } else { reader.array_len().ok()? };
        let next = |_| {
            let before = reader.rest();
            reader.skip().ok()?;
            Some(&before[..before.len() - reader.rest().len()])
        };
        (count == self.params_count).then(|| (0..count).map(next).collect())?
    }

    /// Begins an execution; None if LIMIT or OFFSET is not a valid number of rows.
    pub fn start(&self, params: &[&[u8]]) -> Option<(Locking, Step)> {
        let value = |count: &Option<Count>| match count {
            None => Some(None),
            Some(Count::Constant(value)) => row_count(value.clone()).ok()?.map(Some),
            Some(Count::Parameter(at, ty)) => {
                let given = Reader::new(params.get(*at)?).value().ok()?;
                row_count(text::assignment_cast(given, *ty).ok()?).ok()?.map(Some)
            }
        };
        let (limit, offset) = (value(&self.limit)?, value(&self.offset)?.unwrap_or(0));
        Some(Locking::start(Arc::clone(&self.targets), self.is_ordered, limit, offset))
    }

    /// Encodes the parameters of `text` for a `Step::Query`.
    pub fn encode_params(&self, params: &[&[u8]], limit: Option<usize>) -> Vec<u8> {
        let mut out = Vec::new();
        write_array_len(&mut out, self.positions.len() + usize::from(limit.is_some()));
        self.positions.iter().filter_map(|at| params.get(*at)).for_each(|bytes| out.extend_from_slice(bytes));
        limit.into_iter().for_each(|limit| write_uint(&mut out, limit as u64));
        out
    }
}
