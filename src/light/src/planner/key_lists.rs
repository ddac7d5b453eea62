//! Replaces a joined table that only selects rows with the list of its matching keys.
//!
//! ```sql
//! FROM product_tag JOIN tag ON tag.id = tag_id WHERE tag.name = 'sale'
//! FROM product_tag WHERE tag_id IN (SELECT id FROM tag WHERE name = 'sale')
//! ```
//!
//! Both have the same rows if `id` is the primary key and nothing else reads `tag`. The second reads `tag` once, so a
//! page or a subquery that contains it needs one round of lookups less.

use super::joins::{Member, flatten};
use super::{Needs, Planner, Query, TemporarySlot};
use crate::expr::Slots;
use crate::relation::{JoinKind, SubqueryKind};
use crate::{Expr, Relation, Slot};
use model::program::Comparison;

/// The largest estimate of a list's length. The list is sent along with each lookup.
const KEYS_MAX: f64 = 32.0;

impl Planner<'_> {
    /// Rewrites a query so that a short list replaces the table whose primary key is in the slot `key`. Returns None if
    /// the query needs more of the table than its keys.
    pub(super) fn with_key_list(&mut self, query: &Query, key: Slot, known: &Slots) -> Option<Query> {
        let (mut query, result) = (query.clone(), self.temporary_slot(TemporarySlot::KeyList, key));
        let rows = take_table(&mut query.relation, key, result, known)?;
        let slots = rows.defined_slots();
        if query.outputs.iter().chain(&query.relation.used_slots()).any(|slot| slots.contains(slot))
            || self.plan(&rows, Needs::knowing(known)).ok()?.rows > KEYS_MAX
        {
            return None;
        }
        query.uncorrelated.push((rows, JoinKind::Subquery { kind: SubqueryKind::List(key), result }));
        Some(query)
    }
}

/// The slots of the primary keys of a tree's tables, where a key is one column. Without a LIMIT or a subquery there are
/// none to try: the join order alone can then begin with the table.
pub(super) fn candidate_keys(relation: &Relation) -> Vec<Slot> {
    let (mut keys, mut may_gain) = (Vec::new(), false);
    relation.visit(&mut |relation| {
        may_gain |= matches!(relation, Relation::Limit { .. } | Relation::Join { kind: JoinKind::Subquery { .. }, .. });
        keys.extend(primary_key(relation));
    });
    if may_gain { keys } else { Vec::new() }
}

fn primary_key(relation: &Relation) -> Option<Slot> {
    let Relation::Table { table, columns } = relation else { return None };
    let [key] = table.primary_key[..] else { return None };
    columns.iter().find(|(position, _)| *position == key).map(|(_, slot)| *slot)
}

/// Removes the table with this key from the outermost inner join that has it, and tests the list in `result` instead.
/// Returns the table with its own conditions.
fn take_table(relation: &mut Relation, key: Slot, result: Slot, known: &Slots) -> Option<Relation> {
    let (mut members, mut conditions) = (Vec::new(), Vec::new());
    flatten(relation, &mut members, &mut conditions);
    let Some(at) = members.iter().position(|member| primary_key(member.relation) == Some(key)) else {
        return relation.inputs_mut().into_iter().find_map(|input| take_table(input, key, result, known));
    };
    let Member { relation: table, slots } = members.remove(at);
    let is_own = |condition: &mut Expr| {
        condition.reads_only(&|slot| slots.contains(&slot) || known.contains(&slot)) && !condition.is_volatile()
    };
    let own: Vec<Expr> = conditions.extract_if(.., is_own).collect();
    let (link, value) = conditions.iter_mut().find_map(|condition| {
        let Expr::Compare(Comparison::Equal, a, b) = &*condition else { return None };
        let value = match (&**a, &**b) {
            (&Expr::Slot(own), &Expr::Slot(other)) | (&Expr::Slot(other), &Expr::Slot(own)) if own == key => other,
            _ => return None,
        };
        Some((condition, value))
    })?;
    *link = Expr::In(Box::new(Expr::Slot(value)), Box::new(Expr::Slot(result)));
    let others = members.iter().map(|member| member.relation.clone());
    let joined = others.reduce(|joined, next| joined.join(next, JoinKind::Inner))?;
    let rows = table.clone().filter(Expr::all(own));
    *relation = joined.filter(Expr::all(conditions));
    Some(rows)
}
