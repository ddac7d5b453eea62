//! Plans the queries of a WITH one by one, if inlining them would multiply the plan.
//!
//! The planner copies a WITH query to each reference, where conditions can reach its indexes. But if each query reads
//! the one before twice, the copies double with every step. Then each query becomes a `SharedSubplan`, which runs once
//! before the statement, and its body becomes a scan of these rows.

use crate::plan::semantics::materialize::{NAME_PREFIX, SharedSubplan};
use datafusion::common::TableReference;
use datafusion::logical_expr::LogicalPlan;
use model::Result;
use sql_syntax::{parts, walk};
use sqlparser::ast::{Cte, Query, SelectItem, TableFactor, With};
use std::collections::{BTreeSet, HashMap};

/// Queries are inlined as long as that makes at most this many copies for each written reference.
const COPIES_PER_REFERENCE_MAX: usize = 12;

/// Plans a query that may read earlier subplans. Returns None if it cannot run by itself.
pub type PlanAlone<'a> = &'a dyn Fn(Query, &[SharedSubplan]) -> Option<LogicalPlan>;

/// Takes such queries out of a resolved query. Returns their plans, of which each may read the earlier ones.
pub fn extract(query: &mut Query, plan: PlanAlone<'_>) -> Result<Vec<SharedSubplan>> {
    let mut extractor = Extractor { plan, subplans: Vec::new(), depth: 0 };
    walk::change(query, &mut extractor)?;
    Ok(extractor.subplans)
}

struct Extractor<'a> {
    plan: PlanAlone<'a>,
    subplans: Vec<SharedSubplan>,
    /// The number of enclosing queries that have a WITH. Their names would be missing in a query that is planned alone.
    depth: usize,
}

impl walk::RewritingVisitor for Extractor<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let Some(mut with) = query.with.take() else { return Ok(()) };
        if self.depth == 0 && with.cte_tables.len() > 1 {
            self.extract_from(&mut with, query)?;
        }
        query.with = Some(with);
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.depth -= usize::from(query.with.is_some());
        Ok(())
    }
}

impl Extractor<'_> {
    fn extract_from(&mut self, with: &mut With, body: &mut Query) -> Result<()> {
        let mut finder = References { positions: HashMap::new(), found: Vec::new(), has_recursion: with.recursive };
        let mut reads = Vec::new();
        for (at, cte) in with.cte_tables.iter_mut().enumerate() {
            reads.push(finder.find(&mut cte.query)?);
            finder.positions.insert(cte.alias.name.value.clone(), at);
        }
        reads.push(finder.find(body)?);
        let mut copies = [vec![0_usize; with.cte_tables.len()], vec![1]].concat();
        for (reader, read) in reads.iter().enumerate().rev() {
            read.iter().for_each(|at| copies[*at] = copies[*at].saturating_add(copies[reader]));
        }
        let copies_max = (reads.iter().flatten().count() + 1) * COPIES_PER_REFERENCE_MAX;
        // A recursion may end only by its reader's LIMIT.
        if finder.has_recursion || copies.iter().copied().fold(0, usize::saturating_add) <= copies_max {
            return Ok(());
        }
        for at in (0..with.cte_tables.len()).filter(|at| copies[*at] > 0) {
            let needed: BTreeSet<usize> = reads[at].iter().copied().chain([at]).collect();
            let cte_tables: Vec<Cte> = needed.into_iter().map(|at| with.cte_tables[at].clone()).collect();
            let own = Some(With { with_token: with.with_token.clone(), recursive: false, cte_tables });
            let alone = Query { with: own, ..all_rows_of(&with.cte_tables[at].alias.name.value, "shared") };
            let Some(plan) = (self.plan)(alone, &self.subplans) else { break };
            let name = format!("{NAME_PREFIX}shared:{}", self.subplans.len());
            *with.cte_tables[at].query = all_rows_of(&name, &name);
            self.subplans.push(SharedSubplan { name: TableReference::bare(name), plan });
        }
        Ok(())
    }
}

fn all_rows_of(table: &str, alias: &str) -> Query {
    parts::select(vec![SelectItem::Wildcard(Default::default())], vec![parts::table(&[table], alias)], None)
}

/// Finds the references to the queries of one WITH.
struct References {
    positions: HashMap<String, usize>,
    found: Vec<usize>,
    has_recursion: bool,
}

impl References {
    fn find(&mut self, query: &mut Query) -> Result<Vec<usize>> {
        walk::change(query, self)?;
        Ok(std::mem::take(&mut self.found))
    }
}

impl walk::RewritingVisitor for References {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        self.has_recursion |= query.with.as_ref().is_some_and(|with| with.recursive);
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: None, .. } = factor
            && let [only] = &name.0[..]
        {
            self.found.extend(only.as_ident().and_then(|name| self.positions.get(&name.value)));
        }
        Ok(())
    }
}
