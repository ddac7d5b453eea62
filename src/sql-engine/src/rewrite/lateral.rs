//! Rewrites `FROM b, LATERAL (...) AS c JOIN d ON ...` as one chain of joins. When a LATERAL is joined with further
//! tables, the planner shows it only the columns of earlier tables in its own chain.

use sqlparser::ast::{Join, JoinConstraint, JoinOperator, TableFactor, TableWithJoins};

/// Rewrites `FROM b, LATERAL (...) AS c JOIN d ON ...` as one chain of joins, if that keeps its meaning.
pub fn merge_join_chain(from: &mut Vec<TableWithJoins>) {
    let Some(last) = from.iter().rposition(|part| is_lateral(&part.relation) && !part.joins.is_empty()) else { return };
    if last == 0 || !from[1..=last].iter().all(|part| part.joins.iter().all(keeps_left)) {
        return;
    }
    let parts: Vec<TableWithJoins> = from.drain(1..=last).collect();
    for TableWithJoins { relation, joins } in parts {
        let join_operator = JoinOperator::CrossJoin(JoinConstraint::None);
        from[0].joins.push(Join { relation, global: false, join_operator });
        from[0].joins.extend(joins);
    }
}

fn is_lateral(relation: &TableFactor) -> bool {
    matches!(relation, TableFactor::Derived { lateral: true, .. })
}

/// Whether a join is unaffected by more tables on its left: it preserves only left rows, and has an explicit condition.
fn keeps_left(join: &Join) -> bool {
    match &join.join_operator {
        JoinOperator::Join(constraint)
        | JoinOperator::Inner(constraint)
        | JoinOperator::Left(constraint)
        | JoinOperator::LeftOuter(constraint) => matches!(constraint, JoinConstraint::On(_)),
        JoinOperator::CrossJoin(constraint) => matches!(constraint, JoinConstraint::None),
        _ => false,
    }
}
