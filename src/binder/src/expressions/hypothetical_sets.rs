//! Hypothetical-set aggregates, such as `rank(5) WITHIN GROUP (ORDER BY a)`: the result that the window function would
//! have for an added row.
//!
//! Each is computed from counts of the rows before that row, so it needs no sort.

use super::calls::argument_list;
use super::literals::integer;
use crate::Binder;
use crate::errors::{invalid, refuse_present};
use crate::overloads::syntax_entry;
use crate::relation::{AggregateCall, Output, SortKey};
use model::{Result, Value, sqlstate};
use scalar::table::CastContext;
use scalar::{Base, Expr, Operation};
use sqlparser::ast;

/// The rows that are counted, by their places beside the added row.
#[derive(Clone, Copy, PartialEq)]
enum Counted {
    Before,
    /// Rows with equal keys count as one.
    PeerGroupsBefore,
    NotAfter,
    All,
}

pub fn is_hypothetical_set(name: &str, function: &ast::Function) -> bool {
    matches!(name, "rank" | "dense_rank" | "percent_rank" | "cume_dist") && !function.within_group.is_empty()
}

impl<'a> Binder<'a> {
    pub(super) fn hypothetical_set(&mut self, name: &str, function: &'a ast::Function) -> Result<Expr> {
        let mut count = |counted| self.count_rows(name, function, counted);
        let (rank, total) = match name {
            "rank" => (count(Counted::Before)?, None),
            "dense_rank" => (count(Counted::PeerGroupsBefore)?, None),
            "cume_dist" => (count(Counted::NotAfter)?, Some(count(Counted::All)?)),
            _ => {
                let (before, all) = (count(Counted::Before)?, count(Counted::All)?);
                let at_least_one = self.conditional("greatest", vec![all, integer(1)])?;
                return self.share(before, at_least_one);
            }
        };
        let rank = self.operator("+", [rank, integer(1)])?;
        let Some(total) = total else { return Ok(rank) };
        self.operator("+", [total, integer(1)]).and_then(|total| self.share(rank, total))
    }

    fn share(&mut self, part: Expr, whole: Expr) -> Result<Expr> {
        let part = self.coerce(part, &Base::FLOAT8.into(), CastContext::Explicit)?;
        self.operator("/", [part, whole])
    }

    /// Binds the whole call again for each count, because its references decide to which query an aggregate belongs.
    fn count_rows(&mut self, name: &str, function: &'a ast::Function, counted: Counted) -> Result<Expr> {
        let start = self.references.len();
        let (mut steps, mut fields) = (Vec::new(), Vec::new());
        for (key, added) in self.keys_and_added_row(name, function)? {
            steps.extend(self.order_by_key(&key, added)?);
            fields.push(Output { name: String::new(), value: key.value });
        }
        steps.push(Expr::boolean(counted == Counted::NotAfter));
        let is_before = Expr::predicate(Operation::Case, steps);
        let is_distinct = counted == Counted::PeerGroupsBefore;
        let argument = if counted == Counted::All {
            is_before
        } else {
            let value = if is_distinct { self.record(fields)? } else { Expr::boolean(true) };
            let ty = value.ty.clone();
            Expr::new(Operation::Case, [is_before, value, Expr::constant(Value::Null, ty.clone())], ty)
        };
        let (entry, filter) = (syntax_entry("count(any)")?, self.filter_of(function)?);
        let call = AggregateCall { entry, arguments: vec![argument], is_distinct, order: Vec::new(), filter };
        self.take_out(name, function, call, Base::INT8.into(), start)
    }

    /// Returns each key of WITHIN GROUP with its value in the added row, both in their common type.
    fn keys_and_added_row(&mut self, name: &str, function: &'a ast::Function) -> Result<Vec<(SortKey, Expr)>> {
        let start = self.references.len();
        let arguments = self.arguments(argument_list(function)?)?;
        let reads_own_rows = self.references_since(start).any(|reference| reference.level == self.level_number());
        let mut keys = self.sort_keys(&function.within_group)?;
        if arguments.values.len() != keys.len() {
            let message = format!("{name} needs one argument for each key of WITHIN GROUP");
            return Err(invalid(sqlstate::UNDEFINED_FUNCTION, message));
        }
        let is_stable = arguments.values.iter().chain(keys.iter().map(|key| &key.value)).all(|it| self.is_stable(it));
        refuse_present([
            (function.over.is_some(), "an ordered aggregate with OVER"),
            (!arguments.names.is_empty() || arguments.is_variadic, "a named or VARIADIC argument of an aggregate"),
            (reads_own_rows, "a column in the arguments of a hypothetical-set aggregate"),
            (!is_stable, "a subquery or a volatile function in a hypothetical-set aggregate"),
        ])?;
        let mut added = arguments.values;
        for (key, value) in keys.iter_mut().zip(&mut added) {
            self.unify([&mut key.value, value], "WITHIN GROUP")?;
        }
        Ok(keys.into_iter().zip(added).collect())
    }

    /// Returns whether a key decides the order of a row and the added one, and whether the row then comes first.
    fn order_by_key(&mut self, key: &SortKey, added: Expr) -> Result<[Expr; 2]> {
        let pair = [self.copy(&key.value)?, added];
        let first_if_null = self.copy(&pair[usize::from(!key.are_nulls_first)])?;
        let by_values = self.operator(if key.is_descending { ">" } else { "<" }, pair.clone())?;
        let by_nulls = Expr::predicate(Operation::IsNull, [first_if_null]);
        Ok([self.are_distinct(pair)?, Expr::predicate(Operation::Coalesce, [by_values, by_nulls])])
    }
}
