//! Tells which values PostgreSQL would give a domain as their type. Here they have the base type: see `domains`.
//!
//! A domain comes from a table's column or a cast. It passes through subqueries, ARRAY, and a choice among values that
//! all have it. Only `pg_typeof` and the checks of a row's fields ask for it.

use crate::expressions::{argument_list, is_keyword, without_parentheses};
use crate::relation::Source;
use crate::{Binder, TableDescription};
use model::Result;
use scalar::{ColumnId, Expr, Operation};
use sql_syntax::types::{dimensions_and_element, user_type_name};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

/// The forms that return one of their arguments.
const CHOICES: [&str; 3] = ["coalesce", "greatest", "least"];

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DeclaredDomain {
    pub name: String,
    /// Whether the value is an array of the domain.
    pub is_array: bool,
}

fn plain_argument(argument: &FunctionArg) -> Option<&ast::Expr> {
    if let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument { Some(value) } else { None }
}

/// A literal beside a domain has its base type, but one beside an array of it is such an array.
fn common(values: &[(Option<DeclaredDomain>, &Expr)]) -> Option<DeclaredDomain> {
    let first = values.iter().find_map(|(domain, _)| domain.as_ref())?;
    let fits = |(domain, value): &(Option<DeclaredDomain>, &Expr)| match domain {
        Some(domain) => domain == first,
        None => first.is_array && value.as_constant().is_some(),
    };
    values.iter().all(fits).then(|| first.clone())
}

impl Binder<'_> {
    /// `written` is None for a column of `*`.
    pub(crate) fn domain_of(&self, written: Option<&ast::Expr>, bound: &Expr) -> Result<Option<DeclaredDomain>> {
        use ast::Expr as E;
        Ok(match (written.map(without_parentheses), &bound.operation) {
            (Some(E::Cast { data_type, .. }), _) => {
                let (dimensions, element) = dimensions_and_element(data_type);
                let domain = user_type_name(element).map_or(Ok(None), |name| self.catalog.domain(&name))?;
                domain.map(|domain| DeclaredDomain { name: domain.name.clone(), is_array: dimensions > 0 })
            }
            (None | Some(E::Identifier(_) | E::CompoundIdentifier(_)), Operation::Column(id)) => {
                self.domain_of_column(*id)
            }
            (Some(E::Subquery(_)), Operation::Subquery(at)) => {
                self.subqueries[*at].query.domains.first().cloned().flatten()
            }
            (Some(E::Function(call)), _) if CHOICES.iter().any(|name| is_keyword(&call.name, name)) => {
                self.common_domain(argument_list(call)?.iter().map(plain_argument).zip(&bound.operands))?
            }
            (Some(E::Case { operand, conditions, else_result: Some(otherwise), .. }), _) => {
                let case = operand.as_ref().and(bound.operands.last()).unwrap_or(bound);
                let results = conditions.iter().map(|branch| &branch.result).chain([&**otherwise]);
                self.common_domain(
                    results.map(Some).zip(case.operands.iter().skip(1).step_by(2).chain(case.operands.last())),
                )?
            }
            (Some(E::Array(array)), _) => {
                let element = self.common_domain(array.elem.iter().map(Some).zip(&bound.operands))?;
                element.map(|element| DeclaredDomain { is_array: true, ..element })
            }
            _ => None,
        })
    }

    fn common_domain<'e>(
        &self,
        values: impl Iterator<Item = (Option<&'e ast::Expr>, &'e Expr)>,
    ) -> Result<Option<DeclaredDomain>> {
        let all = values.map(|(written, bound)| Ok((self.domain_of(written, bound)?, bound)));
        Ok(common(&all.collect::<Result<Vec<_>>>()?))
    }

    pub(crate) fn domain_of_column(&self, id: ColumnId) -> Option<DeclaredDomain> {
        self.columns[id.0].domain.clone()
    }

    /// The domains of the first columns of a source. The others have none.
    pub(crate) fn domains_of_source(&self, source: &Source) -> Vec<Option<DeclaredDomain>> {
        match source {
            Source::Table(table) => self.domains_of_table(table),
            Source::Derived(query) => query.domains.clone(),
            Source::With(at) => match &self.with_queries[*at] {
                Some(with) if with.recursion.is_none() => with.query.domains.clone(),
                _ => Vec::new(),
            },
            Source::SetOperation { operands, .. } => {
                let [left, right] =
                    operands.each_ref().map(|it| it.domains.iter().cloned().zip(it.outputs.iter().map(|it| &it.value)));
                left.zip(right).map(|pair| common(&<[_; 2]>::from(pair))).collect()
            }
            Source::Values(_) | Source::WorkTable(_) => Vec::new(),
        }
    }

    fn domains_of_table(&self, table: &TableDescription) -> Vec<Option<DeclaredDomain>> {
        let columns = table.columns.iter().take_while(|_| self.has_domains);
        let names = columns.map(|column| self.catalog.column_domain(table, &column.name));
        names.map(|name| name.map(|name| DeclaredDomain { name, is_array: false })).collect()
    }
}
