//! Splits a statement into the parts whose types are inferred: queries, and parameters that are stored as they are.

use super::parameters::placeholder;
use super::queries::Inference;
use super::rules::InferredType;
use crate::dml::query_of;
use crate::expand::{overloads, views};
use crate::names::NameResolver;
use crate::queries::QueryEngine;
use crate::statement::compound::Definitions;
use crate::statement::returning::with_extra_sources;
use crate::statement::{Assignment, Call, Compound, Insert, InsertSource, OnConflict, SchemaAction, Statement};
use crate::submission::is_task_insert;
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result, Table};
use postgres::types::{Field, Type};
use sql_cluster::Schema;
use sql_syntax::parts::{self, column, select};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{Name, PUBLIC_SCHEMA, literal};
use sqlparser::ast::{Expr, Query, SelectItem, TableWithJoins, With};
use std::sync::Arc;

/// The column of EXPLAIN, under the name that clients look for.
const PLAN_COLUMN: &str = "QUERY PLAN";

/// The queries and the assigned values of a statement, from which its types are inferred.
pub struct StatementQueries<'s> {
    engine: &'s dyn QueryEngine,
    schema: &'s Arc<dyn Schema>,
    names: NameResolver<'s>,
    /// The types that the client has declared for the placeholders, by which overloads are chosen.
    declared: &'s [Type],
    /// The resolved queries, each with the types of the table columns that its results are assigned to. The query of
    /// `output` is the last.
    queries: Vec<(Box<Query>, Vec<Type>)>,
    /// The parameters that are stored in a column or passed to a procedure, each with the type that it has there.
    assigned: Vec<(Expr, Type)>,
    pub output: Output,
}

pub enum Output {
    Nothing,
    Fixed(Vec<Field>),
    /// The rows of a query that is ready for the engine, apart from its placeholders.
    Query {
        query: Box<Query>,
        names: Vec<String>,
    },
}

/// Returns the item of FROM for the table that a statement changes.
fn target(table: &Name, known_as: &str) -> TableWithJoins {
    parts::table(&[PUBLIC_SCHEMA, table.text.as_str()], known_as)
}

impl<'s> StatementQueries<'s> {
    /// Collects the queries and the assigned values of a statement. Fails for a name that cannot be resolved.
    pub fn of(
        statement: &Statement,
        engine: &'s dyn QueryEngine,
        schema: &'s Arc<dyn Schema>,
        text: &'s str,
        declared: &'s [Type],
    ) -> Result<Self> {
        let names = NameResolver { schema: &**schema, text };
        let mut parts = Self {
            engine,
            schema,
            names,
            declared,
            queries: Vec::new(),
            assigned: Vec::new(),
            output: Output::Nothing,
        };
        parts.add_statement(statement)?;
        Ok(parts)
    }

    /// Infers all parts, and returns the columns of the last query.
    pub fn infer(&self, inference: &mut Inference<'_>) -> Result<Vec<InferredType>> {
        for (value, ty) in &self.assigned {
            inference.infer_expr_as(value, *ty)?;
            if ty.is_string() {
                // The executors store a float in a string column only after a CAST.
                inference.parameters.convert(value, &[Type::FLOAT8], Type::TEXT);
            }
        }
        let mut last = Vec::new();
        for (query, targets) in &self.queries {
            last = inference.query(query, targets)?;
        }
        Ok(last.into_iter().map(|(_, column)| column).collect())
    }

    fn add_statement(&mut self, statement: &Statement) -> Result<()> {
        let (table, known_as, returning) = match statement {
            Statement::Query(query) => return self.add_output(query.clone()),
            Statement::Explain { statement, .. } => {
                self.add_statement(statement)?;
                self.output = Output::Fixed(vec![Field::new(PLAN_COLUMN, Type::TEXT)]);
                return Ok(());
            }
            Statement::Compound(compound) => return self.add_compound(compound),
            Statement::Call(call) => return self.add_call(call),
            Statement::Schema(change) => {
                // Fail before the client's transaction is committed for the schema change.
                change.check_deferrable_keys(self.names.schema)?;
                if let [SchemaAction::CreateTableAs { query, .. }] = &change.actions[..] {
                    self.add_query(query.clone(), Vec::new())?;
                }
                return Ok(());
            }
            Statement::Insert(insert) => {
                self.add_insert(insert)?;
                (&insert.table, &insert.alias, &insert.returning)
            }
            Statement::Update(update) => {
                let values = self.assign(&*self.names.table(&update.table)?, &update.assignments)?;
                let changed = target(&update.table, &update.alias.as_ref().unwrap_or(&update.table).text);
                self.add_change(&update.with, values, changed, &update.from, &update.selection)?;
                (&update.table, &update.alias, &update.returning)
            }
            Statement::Delete(delete) => {
                self.names.table(&delete.table)?;
                let changed = target(&delete.table, &delete.alias.as_ref().unwrap_or(&delete.table).text);
                self.add_change(&delete.with, Vec::new(), changed, &delete.using, &delete.selection)?;
                (&delete.table, &delete.alias, &delete.returning)
            }
            _ => return Ok(()),
        };
        let Some(items) = returning else { return Ok(()) };
        let qualifier = &known_as.as_ref().unwrap_or(table).text;
        let query = select(items.clone(), vec![target(table, qualifier)], None);
        let definition = self.schema.table(&table.text);
        self.add_output(Box::new(with_extra_sources(
            query,
            statement,
            definition.as_deref(),
            qualifier,
            &**self.schema,
        )))
    }

    fn add_compound(&mut self, compound: &Compound) -> Result<()> {
        let definitions = Definitions::new(compound, &**self.schema);
        for at in 0..compound.parts.len() {
            self.add_statement(&definitions.statement(at)?)?;
            if compound.is_merge || compound.parts[at].alias.is_some() {
                self.output = Output::Nothing;
            }
        }
        Ok(())
    }

    /// Expands the views and functions of a query. Its locking clauses do not affect any type.
    fn expanded(&self, mut query: Box<Query>) -> Result<Box<Query>> {
        struct Unlock;
        impl RewritingVisitor for Unlock {
            fn enter_query(&mut self, query: &mut Query) -> Result<()> {
                query.locks.clear();
                Ok(())
            }
        }
        walk::change(&mut query, &mut Unlock)?;
        overloads::choose_in_statement(&mut query, self.declared, &**self.schema)?;
        views::expand(&mut query, &**self.schema)?;
        Ok(query)
    }

    /// Adds a query, and returns the names of its columns.
    fn add_query(&mut self, query: Box<Query>, targets: Vec<Type>) -> Result<Vec<String>> {
        let mut query = self.expanded(query)?;
        let columns = self.engine.resolve(&**self.schema, &mut query)?;
        self.queries.push((query, targets));
        Ok(columns.into_iter().map(|(_, name)| name).collect())
    }

    fn add_output(&mut self, query: Box<Query>) -> Result<()> {
        let names = self.add_query(query.clone(), Vec::new())?;
        self.output = Output::Query { query: self.expanded(query)?, names };
        Ok(())
    }

    /// Adds the parameters among values that are converted to these types. Returns the computed values.
    fn store<'v>(&mut self, values: impl Iterator<Item = (Option<&'v Expr>, Type)>) -> Vec<Expr> {
        let mut computed = Vec::new();
        for (value, ty) in values {
            match value {
                Some(value) if placeholder(value).is_some() => self.assigned.push((value.clone(), ty)),
                Some(value) if literal::constant_value(value).is_none() => computed.push(value.clone()),
                _ => {}
            }
        }
        computed
    }

    /// Like `store`, for the assignments of SET.
    fn assign(&mut self, table: &Table, assignments: &[Assignment]) -> Result<Vec<Expr>> {
        let types = assignments
            .iter()
            .map(|(name, _)| Ok(Type::of_declared(&table.columns[self.names.column(table, name)?]).0));
        let types = types.collect::<Result<Vec<_>>>()?;
        Ok(self.store(assignments.iter().map(|(_, value)| value.as_ref()).zip(types)))
    }

    fn add_values(&mut self, computed: Vec<Expr>) -> Result<()> {
        match computed.is_empty() {
            true => Ok(()),
            false => self.add_query(query_of(computed, Vec::new(), None), Vec::new()).map(drop),
        }
    }

    fn add_change(
        &mut self,
        with: &Option<With>,
        values: Vec<Expr>,
        changed: TableWithJoins,
        others: &[TableWithJoins],
        selection: &Option<Expr>,
    ) -> Result<()> {
        let from = std::iter::once(changed).chain(others.iter().cloned()).collect();
        let mut query = query_of(values, from, selection.clone());
        query.with = with.clone();
        self.add_query(query, Vec::new()).map(drop)
    }

    fn add_call(&mut self, call: &Call) -> Result<()> {
        let (routine, arguments) =
            overloads::resolve_described_procedure(call, self.declared, self.names.text, &**self.schema)?;
        let types = routine.parameters.iter().map(|parameter| Type::of_column(parameter.ty).0);
        let computed = self.store(arguments.iter().map(Option::as_ref).zip(types));
        let field = |name: &str, ty: ColumnType| Field::new(name, Type::of_column(ty).0);
        let mut fields: Vec<Field> = routine.table_columns().iter().map(|(name, ty)| field(name, *ty)).collect();
        for (name, ty) in routine.output_columns() {
            let is_padded = matches!(ty.scalar(), ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, .. });
            fields.push(Field { is_padded, ..field(&name, ty) });
        }
        if !fields.is_empty() {
            self.output = Output::Fixed(fields);
        }
        self.add_values(computed)
    }

    fn add_insert(&mut self, insert: &Insert) -> Result<()> {
        let types = self.inserted_types(insert)?;
        match &insert.source {
            InsertSource::Defaults => {}
            InsertSource::Query(query) => _ = self.add_query(query.clone(), types)?,
            InsertSource::Values(rows) => {
                let values = rows.iter().flat_map(|row| row.iter().map(Option::as_ref).zip(types.iter().copied()));
                let computed = self.store(values);
                self.add_values(computed)?;
            }
        }
        let OnConflict::Update { assignments, selection } = &insert.on_conflict else { return Ok(()) };
        let values = self.assign(&*self.names.table(&insert.table)?, assignments)?;
        // The proposed row is that of an outer query, so that a column without a table is one of the existing row.
        let existing = target(&insert.table, &insert.alias.as_ref().unwrap_or(&insert.table).text);
        let subquery = query_of(values, vec![existing], selection.as_deref().cloned());
        let proposed = target(&insert.table, "excluded");
        self.add_change(&None, vec![Expr::Exists { subquery, negated: false }], proposed, &[], &None)
    }

    /// Returns the types of the columns that an INSERT has values for.
    fn inserted_types(&self, insert: &Insert) -> Result<Vec<Type>> {
        if is_task_insert(insert, &**self.schema) {
            let item = |name: &Name| SelectItem::UnnamedExpr(column(&insert.table.text, &name.text));
            let all = || vec![SelectItem::Wildcard(Default::default())];
            let items = insert.columns.as_ref().map_or_else(all, |names| names.iter().map(item).collect());
            let query = select(items, vec![target(&insert.table, &insert.table.text)], None);
            let fields = self.engine.fields(self.schema, &*self.expanded(Box::new(query))?)?;
            return Ok(fields.iter().map(|field| field.ty).collect());
        }
        let table = self.names.table(&insert.table)?;
        let positions = match &insert.columns {
            Some(names) => self.names.columns(&table, names)?,
            None => table.visible_positions().collect(),
        };
        Ok(positions.into_iter().map(|at| Type::of_declared(&table.columns[at]).0).collect())
    }
}
