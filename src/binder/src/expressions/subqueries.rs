//! Subqueries in expressions. `relation::Subquery` describes their nodes.

use super::comparisons::Operand;
use crate::Binder;
use crate::errors::{malformed, unsupported};
use crate::relation::{Output, Subquery, SubqueryKind};
use crate::scope::Clause;
use model::Result;
use scalar::{Expr, Operation, Type};
use sqlparser::ast;
use std::collections::BTreeSet;

impl<'a> Binder<'a> {
    pub(super) fn subquery(&mut self, query: &'a ast::Query, kind: SubqueryKind) -> Result<Expr> {
        let (node, columns) = self.add_subquery(query, kind)?;
        let ty = match (kind, &columns[..]) {
            (SubqueryKind::Exists, _) => Type::BOOL,
            (SubqueryKind::Array, [only]) => only.ty.clone().array(),
            (_, [only]) => only.ty.clone(),
            _ => return Err(malformed("subquery must return only one column")),
        };
        Ok(Expr { ty, ..node })
    }

    /// Binds a subquery of any number of columns as a scalar one that returns its row as a record.
    pub(crate) fn record_subquery(&mut self, query: &'a ast::Query) -> Result<Expr> {
        let (node, _) = self.add_subquery(query, SubqueryKind::Scalar)?;
        let position = self.subqueries.len() - 1;
        let outputs = std::mem::take(&mut self.subqueries[position].query.outputs);
        let value = self.record(outputs)?;
        let (ty, column) = (value.ty.clone(), self.new_column(value.ty.clone()));
        let subquery = &mut self.subqueries[position];
        (subquery.query.outputs, subquery.columns) = (vec![Output { name: "row".into(), value }], vec![column]);
        Ok(Expr { ty, ..node })
    }

    pub(super) fn compared_subquery(
        &mut self,
        left: &'a ast::Expr,
        name: &str,
        query: &'a ast::Query,
        kind: SubqueryKind,
    ) -> Result<Expr> {
        let left = match self.operand(left)? {
            Operand::Value(value) => vec![value],
            Operand::Row(fields) => fields,
        };
        self.compare_with_query(left, name, query, kind)
    }

    pub(super) fn compare_with_query(
        &mut self,
        left: Vec<Expr>,
        name: &str,
        query: &'a ast::Query,
        kind: SubqueryKind,
    ) -> Result<Expr> {
        let (mut node, columns) = self.add_subquery(query, kind)?;
        node.operands.insert(0, self.compare_rows(left, name, columns)?);
        Ok(node)
    }

    /// Returns the subquery's node as a predicate, and its columns.
    fn add_subquery(&mut self, query: &'a ast::Query, kind: SubqueryKind) -> Result<(Expr, Vec<Expr>)> {
        if self.level.clause == Clause::Standalone {
            return Err(unsupported("a subquery in this expression"));
        }
        let start = self.references.len();
        let query = self.without_recursion("a subquery", |binder| binder.typed_query(query))?;
        let outer: BTreeSet<_> = self.references_since(start).map(|reference| reference.id).collect();
        let outer: Vec<Expr> = outer.into_iter().map(|id| self.column(id)).collect();
        let columns: Vec<_> = query.outputs.iter().map(|output| self.new_column_for(&output.value)).collect();
        let values = columns.iter().map(|id| self.column(*id)).collect();
        self.subqueries.push(Subquery { kind, query, columns });
        Ok((Expr::predicate(Operation::Subquery(self.subqueries.len() - 1), outer), values))
    }
}
