//! Joins. With USING or NATURAL, each pair of columns becomes one, and these come first in `*`.

use super::description::ConvertedColumn;
use super::from::check_distinct_names;
use crate::Binder;
use crate::errors::{invalid, malformed, refuse_present, unsupported};
use crate::qualification::Origin;
use crate::relation::{Computed, JoinKind, Query, Relation, Step, Subquery, SubqueryKind};
use crate::scope::{Clause, FromItem, NamedColumn, exposed_columns, find_column, folded, idents, no_such_column};
use model::{Result, sqlstate};
use scalar::{Expr, Operation, Type};
use sqlparser::ast::{self, JoinConstraint, JoinOperator};
use std::collections::BTreeSet;

fn kind_of(join: &ast::Join, is_lenient: bool) -> Result<(JoinKind, &JoinConstraint)> {
    use JoinOperator as J;
    refuse_present([(join.global, "GLOBAL JOIN")])?;
    let (kind, constraint) = match &join.join_operator {
        J::CrossJoin(none @ JoinConstraint::None) => return Ok((JoinKind::Inner, none)),
        J::Join(constraint) | J::Inner(constraint) => (JoinKind::Inner, constraint),
        J::Left(constraint) | J::LeftOuter(constraint) => (JoinKind::Left, constraint),
        J::Right(constraint) | J::RightOuter(constraint) => (JoinKind::Right, constraint),
        J::LeftSemi(on) | J::LeftAnti(on) | J::RightSemi(on) | J::RightAnti(on) if is_lenient => (JoinKind::Inner, on),
        J::FullOuter(constraint) => (JoinKind::Full, constraint),
        _ => return Err(unsupported("this kind of join")),
    };
    if *constraint == JoinConstraint::None { Err(malformed("JOIN needs ON or USING")) } else { Ok((kind, constraint)) }
}

/// The side whose rows a semi or anti join returns, and whether those are the rows without a match.
fn kept_side(operator: &JoinOperator) -> Option<(usize, bool)> {
    Some(match operator {
        JoinOperator::LeftSemi(_) => (0, false),
        JoinOperator::LeftAnti(_) => (0, true),
        JoinOperator::RightSemi(_) => (1, false),
        JoinOperator::RightAnti(_) => (1, true),
        _ => return None,
    })
}

fn shared_names(constraint: &JoinConstraint, sides: &[Vec<NamedColumn>; 2]) -> Result<Vec<String>> {
    let mut names = Vec::new();
    match constraint {
        JoinConstraint::Natural => {
            let shared = sides[0].iter().filter(|left| sides[1].iter().any(|right| left.name == right.name));
            names.extend(shared.map(|column| column.name.clone()));
        }
        JoinConstraint::Using(list) => {
            for name in list {
                let [name] = idents(name)?[..] else { return Err(malformed("USING takes unqualified names")) };
                if names.contains(&folded(name)) {
                    return Err(invalid(sqlstate::DUPLICATE_COLUMN, format!("USING names the column {name} twice")));
                }
                names.push(folded(name));
            }
        }
        JoinConstraint::On(_) | JoinConstraint::None => {}
    }
    Ok(names)
}

/// The origin of a column of USING that has the value of this `side`, and is converted between these types.
fn merged_origin(sides: [Origin; 2], kind: JoinKind, side: usize, [from, to]: [&Type; 2]) -> Origin {
    if kind == JoinKind::Full {
        return Origin::Coalesce(Box::new(sides));
    }
    // The engine, which reads the view over IPROTO, knows the name only without quotes.
    let named = |name: &str| ast::DataType::Custom(vec![ast::Ident::new(name)].into(), Vec::new());
    let cast = match to {
        Type::Base(base, _) if !from.is_same(to) => base.info().map(|info| named(info.name)),
        _ => None,
    };
    cast.into_iter().fold(sides[side].clone(), |value, ty| Origin::Cast(Box::new(value), ty))
}

/// The result of USING.
#[derive(Default)]
struct Merged {
    columns: Vec<NamedColumn>,
    conditions: Vec<Expr>,
    /// The merged columns that are not just one of their pair.
    computed: Vec<Computed>,
}

impl<'a> Binder<'a> {
    pub(crate) fn joined(&mut self, first: &'a ast::TableFactor, joins: &'a [ast::Join]) -> Result<Relation> {
        self.nested(|binder| match joins.split_last() {
            None => binder.table_factor(first),
            Some((last, earlier)) => binder.join(first, earlier, last),
        })
    }

    fn join(&mut self, first: &'a ast::TableFactor, earlier: &'a [ast::Join], join: &'a ast::Join) -> Result<Relation> {
        let (kind, constraint) = kind_of(join, self.catalog.is_lenient())?;
        let is_left_nullable = matches!(kind, JoinKind::Right | JoinKind::Full);
        let start = self.level.items.len();
        let left = self.join_side(first, earlier, is_left_nullable)?;
        let (left_count, references) = (self.level.items.len() - start, self.references.len());
        let right = self.join_side(&join.relation, &[], matches!(kind, JoinKind::Left | JoinKind::Full))?;
        let mut items = self.level.items.split_off(start);
        check_distinct_names(&items, left_count)?;
        let is_of_left = |id| items[..left_count].iter().flat_map(|item| &item.columns).any(|column| column.id == id);
        if is_left_nullable && self.references_since(references).any(|reference| is_of_left(reference.id)) {
            return Err(invalid(sqlstate::INVALID_COLUMN_REFERENCE, "a LATERAL reference needs an INNER or LEFT join"));
        }

        let sides = [&items[..left_count], &items[left_count..]].map(|side| exposed_columns(side).cloned().collect());
        let names = shared_names(constraint, &sides)?;
        let Merged { mut columns, conditions, computed } = self.merge_columns(&names, &sides, kind, join)?;
        let condition = match constraint {
            JoinConstraint::On(condition) => Some(self.seeing(&mut items, |binder| {
                binder.in_clause(Clause::Plain("JOIN conditions"), |binder| binder.condition(condition, "ON"))
            })?),
            _ => (!conditions.is_empty()).then(|| Expr::predicate(Operation::And, conditions)),
        };
        if let Some((kept, is_negated)) = kept_side(&join.join_operator) {
            let (right_items, mut inputs) = (items.split_off(left_count), vec![left, right]);
            let kept_items = if kept == 0 { items } else { right_items };
            let kept_columns: Vec<_> = kept_items.iter().flat_map(|item| item.columns.iter().cloned()).collect();
            self.level.items.extend(kept_items);
            let (tested, rows) = (inputs.remove(1 - kept), inputs.remove(0));
            let exists = self.exists_in(tested.filtered(condition), references, &kept_columns);
            return Ok(rows.filtered(Some(exists.negated_if(is_negated))));
        }
        columns.extend(sides.into_iter().flatten().filter(|column| !names.contains(&column.name)));
        self.count_nodes(columns.len())?;
        // Nothing can name an inner join any more.
        items.retain(|item| item.name.is_some());
        self.level.items.extend(items.into_iter().map(|item| FromItem { is_joined: true, ..item }));
        self.level.items.push(FromItem::new(None, columns));
        Ok(Relation::Join { kind, left, right, condition }.then(Step::Compute(computed)))
    }

    /// Builds EXISTS over rows that were bound from the position `start` in `references` on, beside `other_side`.
    fn exists_in(&mut self, relation: Relation, start: usize, other_side: &[NamedColumn]) -> Expr {
        let is_other = |id| other_side.iter().any(|column| column.id == id);
        let outer = self.references_since(start).filter(|it| it.level < self.level_number() || is_other(it.id));
        let outer: BTreeSet<_> = outer.map(|reference| reference.id).collect();
        let outer: Vec<Expr> = outer.into_iter().map(|id| self.column(id)).collect();
        let query = Query::new(relation, Vec::new());
        self.subqueries.push(Subquery { kind: SubqueryKind::Exists, query, columns: Vec::new() });
        Expr::predicate(Operation::Subquery(self.subqueries.len() - 1), outer)
    }

    fn join_side(
        &mut self,
        first: &'a ast::TableFactor,
        joins: &'a [ast::Join],
        is_nullable: bool,
    ) -> Result<Box<Relation>> {
        if !is_nullable {
            return self.joined(first, joins).map(Box::new);
        }
        let (start, first_lockable) = (self.level.items.len(), self.level.lockable.items.len());
        let side = match self.catalog.is_lenient() {
            true => self.joined(first, joins)?,
            false => self.without_recursion("the nullable side of an outer join", |it| it.joined(first, joins))?,
        };
        self.level.lockable.items[first_lockable..].iter_mut().for_each(|item| item.is_nullable = true);
        let mark = self.new_column(Type::BOOL);
        self.level.items[start..].iter_mut().for_each(|item| item.mark = item.mark.or(Some(mark)));
        Ok(Box::new(side.then(Step::Mark(mark))))
    }

    fn merge_columns(
        &mut self,
        names: &[String],
        sides: &[Vec<NamedColumn>; 2],
        kind: JoinKind,
        join: &'a ast::Join,
    ) -> Result<Merged> {
        let (mut merged, mut noted) = (Merged::default(), Vec::new());
        for name in names {
            let column = |side: &[NamedColumn]| {
                find_column(side, name)?.ok_or_else(|| no_such_column(name, side.iter().map(|it| it.name.as_str())))
            };
            let ids = [column(&sides[0])?, column(&sides[1])?];
            let pair = ids.map(|id| self.refer_to(self.level_number(), id));
            let [mut left, mut right] = pair.clone();
            let ty = self.unify([&mut left, &mut right], "USING")?;
            let own_types = pair.each_ref().map(|side| side.ty.clone());
            merged.conditions.push(self.operator("=", pair)?);
            let is_unchanged = |side: &Expr| side.operands.is_empty() && side.ty == ty;
            let is_right =
                kind == JoinKind::Right || kind == JoinKind::Inner && !is_unchanged(&left) && is_unchanged(&right);
            if !own_types[0].is_same(&own_types[1]) && kind != JoinKind::Full {
                let cast = Some(ty.clone()).filter(|ty| !own_types[usize::from(is_right)].is_same(ty));
                self.converted_columns.push(ConvertedColumn {
                    joined: &join.relation,
                    name: name.clone(),
                    is_right,
                    cast,
                });
            }
            let origins = self.notes.as_ref().and_then(|notes| Some([notes.origin(ids[0])?, notes.origin(ids[1])?]));
            let side = usize::from(is_right);
            let origin = origins.clone().map(|sides| merged_origin(sides, kind, side, [&own_types[side], &ty]));
            noted.extend(origins);
            let value = match kind {
                JoinKind::Full => Expr::new(Operation::Coalesce, [left, right], ty),
                _ if is_right => right,
                _ => left,
            };
            let id = if let Operation::Column(id) = value.operation {
                id
            } else {
                let column = self.new_column(value.ty.clone());
                if let Some(Operation::Column(source)) = value.cast_operand().map(|it| &it.operation) {
                    self.merged_casts.insert(column, (*source, value.clone()));
                }
                self.note(|notes| origin.into_iter().for_each(|origin| notes.add_merged_column(column, origin)));
                merged.computed.push(Computed { column, value });
                column
            };
            merged.columns.push(NamedColumn { name: name.clone(), id });
        }
        if matches!(kind_of(join, true)?.1, JoinConstraint::Using(_) | JoinConstraint::Natural) {
            self.note(|notes| notes.add_join(join, noted));
        }
        Ok(merged)
    }
}
