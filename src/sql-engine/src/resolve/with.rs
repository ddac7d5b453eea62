//! Resolves WITH: the CTEs that it defines and where they are visible.

use crate::plan::semantics::materialize;
use crate::resolve::Resolver;
use crate::resolve::from::apply_alias;
use crate::resolve::order::{SortColumn, sort_columns_of};
use crate::resolve::outputs::{OutputNaming, empty_values};
use crate::resolve::scope::unused_name;
use crate::resolve::search_and_cycle::Term;
use model::{Code, Error, Result, sqlstate};
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, query};
use sql_syntax::search_and_cycle::traversals;
use sqlparser::ast::{Cte, Query, SetExpr, SetOperator, SetQuantifier, TableAlias, With};
use std::cell::Cell;

/// A common table expression.
#[derive(Debug)]
pub struct CteDefinition {
    pub name: String,
    /// The planner's name of the CTE. It is unique, since the planner rejects a name that an enclosing query also
    /// defines. A prefix marks a CTE that must run only once.
    pub planned: String,
    /// The CTE's columns, each as the name that users see and the name in DataFusion's plan.
    pub columns: Vec<(String, String)>,
    pub sorts: Vec<SortColumn>,
    /// Whether the CTE is defined later in its WITH RECURSIVE, and so cannot be referenced yet.
    is_later: bool,
    is_read: Cell<bool>,
}

impl Resolver<'_> {
    /// Defines the CTEs of a WITH for everything that follows. The caller removes them again.
    pub fn define_ctes(&mut self, with: &mut With) -> Result<()> {
        let first = self.ctes.len();
        for cte in &with.cte_tables {
            let name = fold_case(&cte.alias.name).text;
            if self.ctes[first..].iter().any(|defined| defined.name == name) {
                let message = format!("WITH defines \"{name}\" more than once");
                return Err(Error::new(Code::InvalidStatement, message).with_sqlstate(sqlstate::DUPLICATE_ALIAS));
            }
            let planned = match materialize::is_nondeterministic(&cte.query)? {
                true => {
                    self.once_count += 1;
                    format!("{}{}", materialize::NAME_PREFIX, self.once_count)
                }
                false => unused_name(&name, |planned| {
                    self.ctes.iter().any(|defined| defined.planned == planned)
                        || (with.recursive && self.recursive.contains(planned))
                        // A function's arguments may read a table of this name.
                        || (self.function_depth > 0 && self.hidden.iter().any(|hidden| hidden == planned))
                        || (planned != name && self.schema.table(planned).is_some())
                }),
            };
            if with.recursive {
                self.recursive.insert(planned.clone());
            }
            self.ctes.push(CteDefinition {
                name,
                planned,
                columns: Vec::new(),
                sorts: Vec::new(),
                is_later: true,
                is_read: Cell::new(false),
            });
        }
        for (at, cte) in with.cte_tables.iter_mut().enumerate() {
            let at = first + at;
            let columns = match with.recursive {
                true => self.recursive(cte, at)?,
                // Only earlier CTEs are visible from this one.
                false => {
                    let later = self.ctes.split_off(at);
                    let outputs = self.subquery(&mut cte.query, OutputNaming::Original)?;
                    self.ctes.extend(later);
                    apply_alias(Some(&cte.alias), outputs)?
                }
            };
            let defined = &mut self.ctes[at];
            (defined.columns, defined.is_later) = (columns, false);
            defined.sorts = sort_columns_of(&mut cte.query);
            // When printed, `explicit` puts AS before the name, which WITH does not allow.
            cte.alias = TableAlias { explicit: false, ..alias(&defined.planned) };
        }
        Ok(())
    }

    /// Resolves the CTE at index `at` of a WITH RECURSIVE and returns its columns. It is visible from its second term
    /// on.
    fn recursive(&mut self, cte: &mut Cte, at: usize) -> Result<Vec<(String, String)>> {
        let Query { with, body, order_by, limit_clause, fetch, .. } = &mut *cte.query;
        let SetExpr::SetOperation { op: SetOperator::Union, set_quantifier, left, right } = &mut **body else {
            return self
                .subquery(&mut cte.query, OutputNaming::Original)
                .and_then(|outputs| apply_alias(Some(&cte.alias), outputs));
        };
        let (known, operands) = (self.ctes.len(), std::mem::replace(&mut self.operands, 1));
        if let Some(with) = with {
            self.define_ctes(with)?;
        }
        let outputs = self.body(left, OutputNaming::Original)?;
        self.ctes[at].columns = apply_alias(Some(&cte.alias), outputs.clone())?;
        self.ctes[at].is_later = false;
        let was_in_recursive_term = std::mem::replace(&mut self.is_in_recursive_term, true);
        let next_outputs = self.body(right, OutputNaming::Operand(1))?;
        self.is_in_recursive_term = was_in_recursive_term;
        if *set_quantifier == SetQuantifier::All && self.ctes[at].is_read.get() {
            self.check_recursion_can_end(right)?;
        }
        let clauses = traversals(order_by.as_ref());
        if !clauses.is_empty() {
            *order_by = None;
            let terms = [Term { body: left, outputs: &outputs }, Term { body: right, outputs: &next_outputs }];
            self.add_traversal_columns(at, &clauses, terms)?;
        }
        let has_more = with.is_some() || order_by.is_some() || limit_clause.is_some() || fetch.is_some();
        if let Some(order_by) = order_by {
            self.resolve_set_order_by(order_by, &outputs, None)?;
        }
        self.operands = operands;
        self.ctes.truncate(known);
        match (self.ctes[at].is_read.get(), has_more) {
            (true, true) => {
                let message = "WITH, ORDER BY and LIMIT of a recursive query are not supported";
                return Err(Error::new(Code::Unsupported, message).with_hint("write them in the query that reads it"));
            }
            (true, false) => {}
            // Wrap a non-recursive query in parentheses. Otherwise the planner would keep only the terms of its UNION,
            // and ignore the other clauses.
            (false, _) => {
                let whole = std::mem::replace(&mut *cte.query, query(SetExpr::Values(empty_values())));
                *cte.query.body = SetExpr::Query(Box::new(whole));
            }
        }
        Ok(std::mem::take(&mut self.ctes[at].columns))
    }

    /// Returns the visible CTE with this name.
    ///
    /// Errors: `Unsupported` for a CTE that is defined later.
    pub fn find_cte(&self, name: &str) -> Result<Option<&CteDefinition>> {
        match self.ctes.iter().rev().find(|defined| defined.name == name) {
            Some(defined) if defined.is_later => {
                let message = format!("\"{name}\" of WITH RECURSIVE cannot be referenced before its definition");
                Err(Error::new(Code::Unsupported, message).with_hint("define it first"))
            }
            found => {
                found.iter().for_each(|defined| defined.is_read.set(true));
                Ok(found)
            }
        }
    }
}
