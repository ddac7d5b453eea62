//! Lowers the subqueries of expressions. Each becomes a join that fills a slot before the expression is evaluated.

use super::{Lowered, Lowering};
use crate::exprs::Purpose;
use crate::forms::mismatch;
use binder::relation::{Subquery, SubqueryKind};
use light::planner::unsupported;
use light::relation::{JoinKind, SubqueryKind as LightKind};
use light::{Expr as LightExpr, Relation, Slot};
use model::Result;
use scalar::{Expr, Operation, Type};

impl Lowering<'_> {
    pub(super) fn subquery(&mut self, subquery: &Subquery, node: &Expr) -> Result<Lowered> {
        let condition = |expr| Lowered::new(expr, Type::BOOL);
        match (subquery.kind, node.operands.first()) {
            (SubqueryKind::Exists, _) => {
                let rows = self.apart(|this| this.relation(&subquery.query.relation))?;
                Ok(condition(LightExpr::Slot(self.join_subquery(rows.relation, LightKind::Exists)?)))
            }
            (SubqueryKind::Scalar, _) => {
                let (rows, columns) = self.apart(|this| this.derived(&subquery.query))?;
                let [value @ Lowered { expr: LightExpr::Slot(slot), .. }] = &columns[..] else {
                    return Err(mismatch());
                };
                Ok(value.in_slot(self.join_subquery(rows.relation, LightKind::Scalar(*slot))?))
            }
            (SubqueryKind::Any, Some(test)) => self.in_subquery(subquery, test, "=").map(condition),
            (SubqueryKind::All, Some(test)) => self.in_subquery(subquery, test, "<>").map(|it| condition(it.negated())),
            _ => Err(unsupported("it makes an array of a subquery, or compares a row with one")),
        }
    }

    fn in_subquery(&mut self, subquery: &Subquery, test: &Expr, operator: &str) -> Result<LightExpr> {
        let (value, item) = match (&test.operation, &test.operands[..]) {
            (Operation::Call(entry), [value, item]) if entry.signature.name == operator => (self.lower(value)?, item),
            _ => return Err(unsupported("it compares with ANY or ALL of a subquery, or with several of its columns")),
        };
        let (relation, key, slot) = self.apart(|this| {
            let (rows, columns) = this.derived(&subquery.query)?;
            this.columns.extend(subquery.columns.iter().copied().zip(columns));
            let item = this.lower(item)?;
            let [key, item] = this.comparable(value, item, Purpose::Equality)?;
            let (rows, slots) = this.compute_into_slots(rows, vec![item])?;
            Ok((rows.relation, key, slots[0]))
        })?;
        let list = self.join_subquery(relation, LightKind::List(slot))?;
        Ok(LightExpr::In(Box::new(key), Box::new(LightExpr::Slot(list))))
    }

    /// Lowers an inner query, whose operators must not take the pending subqueries of the current expression.
    fn apart<T>(&mut self, lower: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let outer = (std::mem::take(&mut self.pending), std::mem::take(&mut self.is_conditional));
        let result = lower(self);
        (self.pending, self.is_conditional) = outer;
        result
    }

    /// Whether a relation reads a column of an enclosing query. If so, it is counted.
    pub(super) fn note_correlation(&mut self, relation: &Relation) -> bool {
        let is_correlated = !relation.free_slots().into_iter().all(|slot| self.is_fixed(slot));
        self.correlated_count += usize::from(is_correlated);
        is_correlated
    }

    /// Returns the slot of the subquery's result.
    fn join_subquery(&mut self, relation: Relation, kind: LightKind) -> Result<Slot> {
        if self.is_conditional {
            light::building::check_conditional_subquery(&relation, kind)?;
        }
        let result = self.new_slot();
        let list = if self.note_correlation(&relation) { &mut self.pending } else { &mut self.uncorrelated };
        list.push((relation, JoinKind::Subquery { kind, result }));
        Ok(result)
    }
}
