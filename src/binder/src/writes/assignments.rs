//! The list after SET, in UPDATE, ON CONFLICT and MERGE. It gives each column one new value.
//!
//! An assignment to a subscript computes the whole column from its old value. Several of them nest, so that
//! `SET a[1] = x, a[2] = y` becomes `a = assign_element(assign_element(a, x, 1), y, 2)`.

use super::target::{Generation, Target};
use super::{Assignments, Given};
use crate::errors::{at, malformed, mismatch, too_complex, unsupported};
use crate::expressions::{argument_list, check_plain_call, is_keyword, without_parentheses};
use crate::overloads::syntax_call;
use crate::privileges::add_columns;
use crate::relation::Computed;
use crate::scope::Clause;
use crate::{Binder, Domain};
use model::Result;
use scalar::{Base, ColumnId, Expr, Type};
use sql_syntax::array_assignment::{part_and_value, several_subscripts_error};
use sqlparser::ast::{self, AccessExpr, AssignmentTarget, FunctionArg, FunctionArgExpr, Spanned, Subscript};
use std::collections::BTreeMap;

/// The maximum number of assignments to parts of one column. Each nests its value one level deeper.
const PARTS_MAX: usize = 100;

struct Item<'a> {
    column: &'a ast::ObjectName,
    /// The subscripts; empty for the whole column.
    part: &'a [AccessExpr],
    given: Given,
}

/// The assignments to one column so far.
struct Assigned {
    value: Option<Expr>,
    /// 0 if the whole column is assigned.
    parts: usize,
}

impl<'a> Binder<'a> {
    pub(super) fn assignments(
        &mut self,
        target: &Target,
        old_row: &[ColumnId],
        written: &'a [ast::Assignment],
    ) -> Result<Assignments> {
        self.level.clause = Clause::Plain("SET");
        let (mut items, mut records) = (Vec::new(), Vec::new());
        for ast::Assignment { target, value } in written {
            match target {
                AssignmentTarget::ColumnName(column) => {
                    let (part, value) = part_and_value(value).unwrap_or((&[], value));
                    items.push(Item { column, part, given: self.given(value)? });
                }
                AssignmentTarget::Tuple(columns) => {
                    let row = self.assigned_row(value, columns.len(), &mut records).map_err(at(target.span()))?;
                    items.extend(columns.iter().zip(row).map(|(column, given)| Item { column, part: &[], given }));
                }
            }
        }
        let mut columns = BTreeMap::new();
        for item in items {
            let name = item.column;
            self.assign(target, old_row, item, &mut columns).map_err(|error| at(name.span())(error))?;
        }
        add_columns(&mut self.needs(target).update, columns.keys().copied());
        let mut values = Vec::with_capacity(columns.len());
        for (position, Assigned { value, parts }) in columns {
            // A domain's constraints hold for the value with all its new parts. New elements have been checked.
            let ty = &target.table.columns[position].ty;
            let domain = target.domain(position).filter(|domain| parts == 0 || !domain.is_element_of(ty));
            values.push((position, value.map(|value| self.constrained(value, domain)).transpose()?));
        }
        Ok(Assignments { records, values })
    }

    /// Binds the value of `SET (a, b) = ...`.
    fn assigned_row(&mut self, row: &'a ast::Expr, count: usize, records: &mut Vec<Computed>) -> Result<Vec<Given>> {
        let values = match without_parentheses(row) {
            ast::Expr::Tuple(items) => self.given_row(items)?,
            ast::Expr::Function(call) if is_keyword(&call.name, "row") => {
                check_plain_call(call, "ROW")?;
                let mut values = Vec::new();
                for argument in argument_list(call)? {
                    values.extend(match argument {
                        FunctionArg::Unnamed(FunctionArgExpr::Expr(item)) => self.given_row([item])?,
                        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(it)) => Given::all(self.star_of(it)?),
                        _ => return Err(malformed("ROW takes a list of values")),
                    });
                }
                values
            }
            ast::Expr::Subquery(query) => {
                let value = self.record_subquery(query)?;
                let column = self.new_column(value.ty.clone());
                records.push(Computed { column, value });
                Given::all(self.fields_of(&self.column(column))?)
            }
            _ => return Err(unsupported("this value for a list of columns").with_hint("write ROW(...) or a subquery")),
        };
        if values.len() != count {
            return Err(malformed(format!("SET assigns {} values to {count} columns", values.len())));
        }
        Ok(values)
    }

    fn assign(
        &mut self,
        target: &Target,
        old_row: &[ColumnId],
        item: Item<'a>,
        columns: &mut BTreeMap<usize, Assigned>,
    ) -> Result<()> {
        let position = target.position(item.column)?;
        let column = &target.table.columns[position];
        let earlier = columns.remove(&position);
        if earlier.as_ref().is_some_and(|earlier| earlier.parts == 0 || item.part.is_empty()) {
            return Err(malformed(format!("multiple assignments to column \"{}\"", column.name)));
        }
        let parts = earlier.as_ref().map_or(0, |earlier| earlier.parts) + usize::from(!item.part.is_empty());
        if parts > PARTS_MAX {
            return Err(too_complex(format!("it assigns more than {PARTS_MAX} parts of one column")));
        }
        let value = match (item.given.value, item.part) {
            (None, []) => None,
            (None, _) => return Err(unsupported("DEFAULT for a part of a column")),
            (Some(value), []) => Some(self.assigned(value, &column.ty, &column.name).map_err(at(item.given.span))?),
            (Some(value), part) => {
                // As in PostgreSQL, this reading of the column needs no privilege.
                let old = earlier.and_then(|earlier| earlier.value).unwrap_or_else(|| self.column(old_row[position]));
                let domain = target.domain(position).filter(|domain| domain.is_element_of(&column.ty));
                Some(self.with_part(old, part, value, &column.name, domain)?)
            }
        };
        let generation = target.rules.generated.get(&position);
        if value.is_some() && generation.is_some_and(|it| *it != Generation::IdentityByDefault) {
            return Err(target.generated_error(position));
        }
        columns.insert(position, Assigned { value, parts });
        Ok(())
    }

    /// Returns `whole` with `value` in place of a part. `domain` is that of its elements.
    fn with_part(
        &mut self,
        whole: Expr,
        part: &'a [AccessExpr],
        value: Expr,
        column: &str,
        domain: Option<&Domain>,
    ) -> Result<Expr> {
        let subscript = |step: &'a AccessExpr| match step {
            AccessExpr::Subscript(subscript) => Ok(subscript),
            AccessExpr::Dot(_) => Err(mismatch(format!("column \"{column}\" has no fields to assign to"))),
        };
        let (subscripts, ty) = (part.iter().map(subscript).collect::<Result<Vec<_>>>()?, whole.ty.clone());
        let mut bound = |written: Option<&'a ast::Expr>| match written {
            Some(written) => self.expr(written).and_then(|it| self.require(it, &Type::INT4, "a subscript")),
            None => Ok(Expr::boolean(true)),
        };
        let (id, part_type, operands) = match (ty.element(), &subscripts[..]) {
            (None, _) if ty.base() == Base::JSONB => {
                let keys = subscripts.iter().map(|it| self.jsonb_subscript(it)).collect::<Result<_>>()?;
                ("assign_path(jsonb,jsonb,any)", &ty, keys)
            }
            (None, _) => return Err(mismatch(format!("cannot subscript type {ty}"))),
            (Some(element), [Subscript::Index { index }]) => {
                ("assign_element(anyarray,any,int4)", element, vec![bound(Some(index))?])
            }
            (Some(_), [Subscript::Slice { lower_bound, upper_bound, stride: None }]) => {
                let bounds = vec![bound(lower_bound.as_ref())?, bound(upper_bound.as_ref())?];
                ("assign_slice(anyarray,anyarray,any,any)", &ty, bounds)
            }
            (Some(_), [_]) => return Err(unsupported("a slice with a stride")),
            (Some(_), _) => return Err(several_subscripts_error()),
        };
        let value = self.assigned(value, part_type, column).and_then(|value| self.constrained(value, domain))?;
        syntax_call(id, [whole, value].into_iter().chain(operands).collect(), ty)
    }
}
