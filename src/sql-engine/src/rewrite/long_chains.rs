//! Lets the statement's budget stop the planner within a long chain of UNION, INTERSECT or EXCEPT.
//!
//! On its way to the first operand, DataFusion computes the position of the remaining chain at each level. That takes
//! quadratic time and calls none of our code. So some levels get an unused WITH query, whose function it must look up.
//! The plan stays the same.

use crate::rewrite::call;
use model::Result;
use sql_syntax::{parts, walk};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{Cte, Query, SelectItem, SetExpr, With};

const LEVELS_PER_CHECKPOINT: usize = 32;

pub fn add_checkpoints(query: &mut Query) -> Result<()> {
    walk::change(query, &mut Chains { checkpoint_count: 0 })
}

struct Chains {
    checkpoint_count: usize,
}

impl walk::RewritingVisitor for Chains {
    /// The rest of the chain becomes a query, which is entered later.
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let mut rest = &mut *query.body;
        for _ in 0..LEVELS_PER_CHECKPOINT {
            let SetExpr::SetOperation { left, .. } = rest else { return Ok(()) };
            rest = left;
        }
        self.checkpoint_count += 1;
        let lookup = parts::select(vec![SelectItem::UnnamedExpr(call("pi", Vec::new()))], Vec::new(), None);
        let body = std::mem::replace(rest, (*lookup.body).clone());
        let (alias, query) = (parts::alias(&format!("checkpoint:{}", self.checkpoint_count)), Box::new(lookup));
        let unused = Cte { alias, query, from: None, materialized: None, closing_paren_token: AttachedToken::empty() };
        let with = With { with_token: AttachedToken::empty(), recursive: false, cte_tables: vec![unused] };
        *rest = SetExpr::Query(parts::attach_with(Box::new(parts::query(body)), Some(with)));
        Ok(())
    }
}
