//! Describes a query to a client: the types of its parameters, and its columns with the stored ones that they repeat.

use crate::relation::{Query, Relation, Source, Step};
use crate::{Binder, Domain};
use model::Result;
use scalar::{ColumnId, Expr, Field, Operation, Type};
use sqlparser::ast;
use std::collections::BTreeMap;
use std::sync::Arc;

pub struct QueryDescription {
    /// `Type::UNKNOWN` for a parameter to which the query gives no type.
    pub parameters: Vec<Type>,
    /// The domains of those parameters that have one, as their type or as that of their elements.
    pub domains: BTreeMap<usize, Arc<Domain>>,
    pub columns: Vec<DescribedColumn>,
}

/// A column of USING or NATURAL whose two sides have different types, and which takes its value from one of them.
pub struct ConvertedColumn<'a> {
    /// The right side of its join.
    pub joined: &'a ast::TableFactor,
    pub name: String,
    pub is_right: bool,
    /// The common type, unless the value has it already.
    pub cast: Option<Type>,
}

pub struct DescribedColumn {
    pub field: Field,
    /// The names of a table or a view and of its column, if the value is just that column.
    pub origin: Option<(String, String)>,
}

impl<'a> Binder<'a> {
    /// Unlike `bind_query`, it accepts parameters without a type, because the query may be one part of a statement.
    ///
    /// Errors: as `bind_query`.
    pub fn describe(mut self, query: &'a ast::Query) -> Result<QueryDescription> {
        let query = self.query_or_write(query)?;
        let columns = query.fields().into_iter().zip(&query.outputs);
        let columns = columns
            .map(|(field, output)| DescribedColumn { field, origin: self.origin(&query, &output.value) })
            .collect();
        Ok(QueryDescription { parameters: self.parameters, domains: self.domain_parameters, columns })
    }

    /// Errors: as `bind_query`.
    pub fn converted_columns(mut self, query: &'a ast::Query) -> Result<Vec<ConvertedColumn<'a>>> {
        self.query_or_write(query).map(|_| self.converted_columns)
    }

    /// Follows an output through subqueries in FROM and WITH queries.
    fn origin<'q>(&'q self, mut query: &'q Query, mut value: &'q Expr) -> Option<(String, String)> {
        loop {
            model::budget::checkpoint();
            let Operation::Column(id) = value.operation else { return None };
            for used in &self.table_uses {
                if let Some(position) = used.columns.iter().position(|column| *column == id) {
                    let table = &used.needs.table;
                    return Some((table.name.clone(), table.columns.get(position)?.name.clone()));
                }
            }
            let (source, position) = source_of(&query.relation, id)?;
            query = match source {
                Source::Derived(inner) => inner,
                Source::With(at) => &self.with_queries.get(*at)?.as_ref().filter(|it| it.recursion.is_none())?.query,
                _ => return None,
            };
            value = &query.outputs.get(position)?.value;
        }
    }
}

/// Returns the source that has a column, and its position there.
fn source_of(relation: &Relation, id: ColumnId) -> Option<(&Source, usize)> {
    match relation {
        Relation::OneRow | Relation::Step(_, Step::Write(_)) => None,
        Relation::Source(source, ids) => Some((source, ids.iter().position(|column| *column == id)?)),
        Relation::Join { left, right, .. } => source_of(left, id).or_else(|| source_of(right, id)),
        Relation::Step(input, _) => source_of(input, id),
    }
}
