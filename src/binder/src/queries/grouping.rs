//! GROUP BY with its grouping sets, and the check that later expressions read only keys and aggregates.
//!
//! A key that is a plain column keeps its number, so subqueries can read it as they are. Any other key gets a column,
//! which replaces the equal parts of later expressions.

use super::select::{Results, SelectItem, expand};
use crate::Binder;
use crate::errors::{WINDOWING_ERROR, invalid, malformed, too_complex, unsupported};
use crate::expressions::{argument_list, check_plain_call, is_keyword, reads_any, without_parentheses};
use crate::qualification::address;
use crate::relation::{Computed, Relation, Step};
use crate::scope::Level;
use model::{Result, sqlstate};
use scalar::table::Kind;
use scalar::{ColumnId, Expr, Operation};
use sqlparser::ast;
use std::collections::{BTreeMap, BTreeSet};

/// As in PostgreSQL.
const SETS_MAX: usize = 4_096;

type Set = BTreeSet<ColumnId>;

#[derive(Default)]
pub struct Groups {
    keys: Vec<Computed>,
    /// For each key, the output that it is.
    outputs: Vec<Option<usize>>,
    /// Empty without GROUP BY.
    sets: Vec<Set>,
}

fn check_set_count(count: usize) -> Result<()> {
    model::budget::checkpoint();
    if count > SETS_MAX { Err(too_complex(format!("it has more than {SETS_MAX} grouping sets"))) } else { Ok(()) }
}

fn product(left: &[Set], right: &[Set]) -> Result<Vec<Set>> {
    check_set_count(left.len() * right.len())?;
    Ok(left.iter().flat_map(|first| right.iter().map(move |second| first | second)).collect())
}

/// The columns of FROM with their names.
fn input_columns<'l>(level: &'l Level<'_>) -> BTreeMap<ColumnId, &'l str> {
    level.items.iter().flat_map(|item| &item.columns).map(|column| (column.id, column.name.as_str())).collect()
}

impl<'a> Binder<'a> {
    pub(super) fn group_by(&mut self, written: &'a ast::GroupByExpr, items: &mut [SelectItem<'a>]) -> Result<Groups> {
        let elements = match written {
            ast::GroupByExpr::Expressions(elements, modifiers) if modifiers.is_empty() => elements,
            _ => return Err(unsupported("this form of GROUP BY")),
        };
        let mut groups = Groups::default();
        for element in elements {
            let sets = self.grouping_sets(element, items, &mut groups)?;
            groups.sets = if groups.sets.is_empty() { sets } else { product(&groups.sets, &sets)? };
        }
        Ok(groups)
    }

    fn grouping_sets(
        &mut self,
        element: &'a ast::Expr,
        items: &mut [SelectItem<'a>],
        groups: &mut Groups,
    ) -> Result<Vec<Set>> {
        let (is_cube, lists): (_, Vec<&[ast::Expr]>) = match element {
            ast::Expr::GroupingSets(lists) => {
                return lists.iter().try_fold(Vec::new(), |mut all, list| {
                    match &list[..] {
                        [only] => all.extend(self.nested(|binder| binder.grouping_sets(only, items, groups))?),
                        _ => all.push(self.key_set(list, items, groups)?),
                    }
                    check_set_count(all.len()).map(|()| all)
                });
            }
            ast::Expr::Cube(lists) => (true, lists.iter().map(Vec::as_slice).collect()),
            ast::Expr::Rollup(lists) => (false, lists.iter().map(Vec::as_slice).collect()),
            // Within GROUPING SETS, the parser takes both for calls.
            ast::Expr::Function(call) if is_keyword(&call.name, "cube") || is_keyword(&call.name, "rollup") => {
                let key = |argument: &'a ast::FunctionArg| match argument {
                    ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(key)) => Ok(std::slice::from_ref(key)),
                    _ => Err(malformed("CUBE and ROLLUP take a list of keys")),
                };
                check_plain_call(call, "a grouping set")?;
                (is_keyword(&call.name, "cube"), argument_list(call)?.iter().map(key).collect::<Result<_>>()?)
            }
            key => return Ok(vec![self.key_set(std::slice::from_ref(key), items, groups)?]),
        };
        let parts = lists.into_iter().map(|list| self.key_set(list, items, groups)).collect::<Result<Vec<_>>>()?;
        parts.into_iter().rev().try_fold(vec![Set::new()], |later, first| match is_cube {
            true => product(&[first, Set::new()], &later),
            false => Ok([product(&[first], &later)?, vec![Set::new()]].concat()),
        })
    }

    fn key_set(&mut self, list: &'a [ast::Expr], items: &mut [SelectItem<'a>], groups: &mut Groups) -> Result<Set> {
        let mut set = Set::new();
        for written in list {
            match without_parentheses(written) {
                ast::Expr::Tuple(inner) => set.extend(self.nested(|binder| binder.key_set(inner, items, groups))?),
                key => set.extend([self.add_key(key, items, groups)?]),
            }
        }
        Ok(set)
    }

    fn add_key(
        &mut self,
        written: &'a ast::Expr,
        items: &mut [SelectItem<'a>],
        groups: &mut Groups,
    ) -> Result<ColumnId> {
        let mut value = self.key(written, items, "GROUP BY")?;
        self.check_key(&value)?;
        let named = self.output_of_key(written, items, "GROUP BY")?;
        let output = named.or_else(|| items.iter().position(|item| item.output.value == value));
        while let Some(equal) = groups.keys.iter().position(|key| key.value == value) {
            let Some(position) = output.filter(|_| output != groups.outputs[equal]) else {
                return Ok(groups.keys[equal].column);
            };
            // Two equal outputs are two keys, and a set may have only one of them. So their trees must differ.
            value = Expr::new(Operation::Coalesce, [self.copy(&value)?], value.ty);
            items[position].output.value = value.clone();
        }
        let column = match value.operation {
            Operation::Column(id) if self.level.items.iter().flat_map(|item| &item.columns).any(|it| it.id == id) => id,
            _ => self.new_column_for(&value),
        };
        groups.keys.push(Computed { column, value });
        groups.outputs.push(output);
        Ok(column)
    }

    /// A key that names an output was bound where more is allowed.
    fn check_key(&self, key: &Expr) -> Result<()> {
        if reads_any(key, &self.level.aggregates) {
            return Err(invalid(sqlstate::GROUPING_ERROR, "aggregate functions are not allowed in GROUP BY"));
        }
        if reads_any(key, &self.level.windows) {
            return Err(invalid(WINDOWING_ERROR, "window functions are not allowed in GROUP BY"));
        }
        Ok(())
    }

    /// Takes the set-returning calls that keys read, directly or through other calls.
    fn take_set_calls_of_keys(&mut self, keys: &[Computed]) -> Result<Vec<Computed>> {
        let mut taken: Vec<Computed> = Vec::new();
        for position in (0..self.level.set_calls.len()).rev() {
            let call = &self.level.set_calls[position..=position];
            if keys.iter().chain(&taken).any(|reader| reads_any(&reader.value, call)) {
                self.check_key(&call[0].value)?;
                taken.insert(0, self.level.set_calls.remove(position));
            }
        }
        Ok(taken)
    }

    /// Adds the steps up to HAVING, if the query has groups.
    pub(super) fn grouped(
        &mut self,
        input: Relation,
        groups: Groups,
        mut having: Option<Expr>,
        results: &mut Results<'a>,
    ) -> Result<Relation> {
        if groups.sets.is_empty() && having.is_none() && self.level.aggregates.is_empty() {
            return Ok(input);
        }
        let Groups { mut keys, mut sets, .. } = groups;
        let early_calls = self.take_set_calls_of_keys(&keys)?;
        let mut calls = std::mem::take(&mut self.level.aggregates);
        let Level { windows, set_calls, .. } = &mut self.level;
        let mut read = Set::new();
        let later =
            results.exprs_mut().chain(&mut having).chain(windows.iter_mut().flat_map(|it| it.value.exprs_mut()));
        later.chain(set_calls.iter_mut().map(|it| &mut it.value)).for_each(|expr| replace_keys(expr, &keys, &mut read));
        for Computed { value: call, .. } in &mut calls {
            let is_grouping = call.entry.signature.name == "grouping";
            if is_grouping && !call.arguments.iter().all(|argument| keys.iter().any(|key| key.value == *argument)) {
                return Err(invalid(sqlstate::GROUPING_ERROR, "the arguments of GROUPING must be keys of GROUP BY"));
            }
            if is_grouping || call.entry.kind == Kind::OrderedSetAggregate {
                call.arguments.iter_mut().for_each(|argument| replace_keys(argument, &keys, &mut read));
            }
        }
        if early_calls.iter().any(|call| read.contains(&call.column)) {
            return Err(unsupported("the same set-returning call in a key of GROUP BY and outside it"));
        }
        let dependent = self.dependent_columns(&read, &sets)?;
        let select = self.level.select.map(address);
        self.note(|notes| select.into_iter().for_each(|select| notes.add_dependent_keys(select, &dependent)));
        sets.iter_mut().for_each(|set| set.extend(&dependent));
        let columns = keys.iter().map(|key| key.column).chain(dependent).collect();
        keys.retain(|key| key.value.operation != Operation::Column(key.column));
        let sets = (sets.len() > 1).then(|| sets.into_iter().map(Vec::from_iter).collect());
        let input = expand(input, early_calls).then(Step::Compute(keys));
        Ok(input.then(Step::Aggregate { keys: columns, sets, calls }).filtered(having))
    }

    /// Returns the input's columns among `read`. Each must have one value in a group, by its table's primary key.
    fn dependent_columns(&self, read: &Set, sets: &[Set]) -> Result<Vec<ColumnId>> {
        let is_always_key = |id| !sets.is_empty() && sets.iter().all(|set| set.contains(id));
        let fixed: Vec<_> =
            self.level.keyed_tables.iter().filter(|table| table.key.iter().all(is_always_key)).collect();
        let check = |(id, name): (ColumnId, &str)| {
            fixed.iter().any(|table| table.all.contains(&id)).then_some(id).ok_or_else(|| {
                invalid(sqlstate::GROUPING_ERROR, format!("column \"{name}\" must be in GROUP BY or in an aggregate"))
            })
        };
        // A mark is only read together with all columns of its item.
        let marks: Set = self.level.items.iter().filter_map(|item| item.mark).collect();
        let columns = input_columns(&self.level).into_iter().filter(|(id, _)| read.contains(id));
        columns.map(check).chain((&marks & read).into_iter().map(Ok)).collect()
    }
}

/// Replaces the parts of an expression that are keys, and adds the columns outside them to `read`.
fn replace_keys(expr: &mut Expr, keys: &[Computed], read: &mut Set) {
    model::budget::checkpoint();
    if let Some(key) = keys.iter().find(|key| key.value == *expr) {
        *expr = Expr::column(key.column, expr.ty.clone());
    } else if let Operation::Column(id) = expr.operation {
        read.insert(id);
    }
    // A constant key is NULL in the sets that lack it, and the same constant within an expression is not.
    expr.operands.iter_mut().filter(|it| it.as_constant().is_none()).for_each(|it| replace_keys(it, keys, read));
}
