//! Binds a query: its WITH, its body, and the ORDER BY and LIMIT around that.

mod description;
mod from;
mod grouping;
mod joins;
mod locking;
mod order;
mod output_names;
mod search_and_cycle;
mod select;
mod table_functions;
mod views;
mod with;

pub use description::ConvertedColumn;
pub use from::{NamedFactor, check_distinct_names};
pub use locking::Lockable;
pub use select::expand;
pub use views::ViewDescription;
pub use with::WithName;

use crate::Binder;
use crate::errors::{at, malformed, refuse_present, unsupported};
use crate::relation::{Query, Relation, SetOperator, Source};
use crate::scope::{Clause, FromItem};
use crate::writes::{start_of, written_statement};
use model::Result;
use order::Tail;
use scalar::{Field, Type};
use sqlparser::ast::{self, SetExpr, SetQuantifier};

impl Query {
    pub fn fields(&self) -> Vec<Field> {
        self.outputs.iter().map(|output| Field { name: output.name.clone(), ty: output.value.ty.clone() }).collect()
    }
}

fn is_all(quantifier: SetQuantifier) -> Result<bool> {
    match quantifier {
        SetQuantifier::All => Ok(true),
        SetQuantifier::None | SetQuantifier::Distinct => Ok(false),
        _ => Err(unsupported("BY NAME")),
    }
}

fn check_clauses(query: &ast::Query) -> Result<()> {
    refuse_present([
        (query.for_clause.is_some(), "FOR XML or FOR JSON"),
        (query.settings.is_some(), "SETTINGS"),
        (query.format_clause.is_some(), "FORMAT"),
        (!query.pipe_operators.is_empty(), "a pipe operator"),
    ])
}

impl<'a> Binder<'a> {
    /// Like `query`, and gives untyped outputs the type text.
    pub(crate) fn typed_query(&mut self, query: &'a ast::Query) -> Result<Query> {
        self.untyped_query(query).and_then(|query| self.with_typed_outputs(query))
    }

    /// An output that is a literal or a parameter may still lack a type.
    pub(crate) fn untyped_query(&mut self, query: &'a ast::Query) -> Result<Query> {
        self.query(query, Tail::default())
    }

    fn with_typed_outputs(&mut self, mut query: Query) -> Result<Query> {
        for output in query.outputs.iter_mut().filter(|output| output.value.ty.is_unknown()) {
            self.coerce_in_place(&mut output.value, &Type::TEXT)?;
        }
        Ok(query)
    }

    /// `outer` are the clauses after the query's closing parenthesis. PostgreSQL treats them as its own.
    fn query(&mut self, query: &'a ast::Query, outer: Tail<'a>) -> Result<Query> {
        check_clauses(query)?;
        let tail = Tail::of(query)?.merged(outer)?;
        if let Some(statement) = written_statement(&query.body) {
            return Err(at(start_of(statement))(malformed("a write cannot be part of a query, except in WITH")));
        }
        let bound = self.with_clause(query.with.as_ref(), |binder| binder.body(&query.body, tail))?;
        self.locked(bound, query)
    }

    fn body(&mut self, body: &'a SetExpr, tail: Tail<'a>) -> Result<Query> {
        self.nested(|binder| match body {
            SetExpr::Query(inner) => binder.query(inner, tail),
            SetExpr::Select(select) => binder.in_new_level(|binder| binder.select(select, tail)),
            _ => binder.in_new_level(|binder| {
                let (source, fields) = match body {
                    SetExpr::Values(values) => binder.values(values)?,
                    SetExpr::SetOperation { left, op, set_quantifier, right } => {
                        binder.set_operation(*op, is_all(*set_quantifier)?, [left, right])?
                    }
                    _ => return Err(unsupported("this kind of statement in a query")),
                };
                binder.select_all(source, fields, tail)
            }),
        })
    }

    /// Gives the rows of a source their columns.
    fn source(&mut self, source: Source, fields: Vec<Field>, name: Option<String>) -> Result<(Relation, FromItem)> {
        let columns = self.new_columns(fields.into_iter())?;
        for (position, column) in columns.iter().enumerate() {
            self.columns[column.id.0].is_always_null = self.has_null_column(&source, position);
        }
        for (column, domain) in columns.iter().zip(self.domains_of_source(&source)) {
            self.columns[column.id.0].domain = domain;
        }
        Ok((Relation::Source(source, columns.iter().map(|column| column.id).collect()), FromItem::new(name, columns)))
    }

    fn values(&mut self, values: &'a ast::Values) -> Result<(Source, Vec<Field>)> {
        self.level.clause = Clause::Plain("VALUES");
        let mut rows = values.rows.iter().map(|row| self.row_values(row)).collect::<Result<Vec<_>>>()?;
        // With `table.*` a row has more values than items.
        for (row, written) in rows.iter_mut().zip(&values.rows).filter(|(row, written)| row.len() == written.len()) {
            row.iter_mut().zip(written.iter()).try_for_each(|(value, written)| self.widen_literal(written, value))?;
        }
        let width = rows.first().map_or(0, Vec::len);
        if rows.iter().any(|row| row.len() != width) {
            return Err(malformed("VALUES lists must all be the same length"));
        }
        let field = |position: usize| {
            let ty = self.unify(rows.iter_mut().map(|row| &mut row[position]), "VALUES")?;
            Ok(Field { name: format!("column{}", position + 1), ty })
        };
        let fields = (0..width).map(field).collect::<Result<_>>()?;
        Ok((Source::Values(rows), fields))
    }

    fn set_operation(
        &mut self,
        written: ast::SetOperator,
        is_all: bool,
        sides: [&'a SetExpr; 2],
    ) -> Result<(Source, Vec<Field>)> {
        // More rows of a recursive query must not take any away from the result.
        let (operator, allows_recursion) = match written {
            ast::SetOperator::Union => (SetOperator::Union, [true, true]),
            ast::SetOperator::Intersect => (SetOperator::Intersect, [!is_all, !is_all]),
            ast::SetOperator::Except => (SetOperator::Except, [!is_all, false]),
            ast::SetOperator::Minus => return Err(unsupported("MINUS").with_hint("write EXCEPT")),
        };
        let mut operand = |side: usize| match allows_recursion[side] {
            true => self.body(sides[side], Tail::default()),
            false => self.without_recursion("INTERSECT or EXCEPT", |binder| binder.body(sides[side], Tail::default())),
        };
        let mut operands = [operand(0)?, operand(1)?];
        let fields =
            self.unify_outputs(&mut operands, &written.to_string(), operator != SetOperator::Union || !is_all)?;
        Ok((Source::SetOperation { operator, is_all, operands: Box::new(operands) }, fields))
    }

    fn unify_outputs(&mut self, queries: &mut [Query; 2], form: &str, compares_rows: bool) -> Result<Vec<Field>> {
        let [left, right] = queries;
        if left.lockable.has_clause || right.lockable.has_clause {
            return Err(unsupported(format_args!("a locking clause in an operand of {form}")));
        }
        if left.outputs.len() != right.outputs.len() {
            return Err(malformed(format!("each {form} query must have the same number of columns")));
        }
        let mut fields = Vec::new();
        for (left, right) in left.outputs.iter_mut().zip(&mut right.outputs) {
            let ty = self.unify([&mut left.value, &mut right.value], form)?;
            if compares_rows {
                self.check_comparable(&ty)?;
            }
            fields.push(Field { name: left.name.clone(), ty });
        }
        Ok(fields)
    }
}
