//! Infers the types of a query's columns. Its names are resolved, so each column is written with its table.

use super::parameters::Parameters;
use super::rules::{InferredType, NOT_INFERRED, UNTYPED, common_inferred_type, element_type, text_if_untyped};
use crate::names::Relation;
use crate::queries::QueryEngine;
use model::types::TypeSpelling;
use model::{Result, Table};
use postgres::oids;
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::parts::{select, without_joins};
use sql_syntax::{PUBLIC_SCHEMA, SECURITY_BARRIER_ALIAS, fold_case};
use sqlparser::ast::{
    Distinct, Expr, GroupByExpr, JoinConstraint, JoinOperator, LimitClause, OrderBy, OrderByKind, Query, Select,
    SelectItem, SetExpr, TableAlias, TableFactor, TableFunctionArgs, TableWithJoins, With,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The columns of a table or a query, under the planner's names.
pub type Columns = Vec<(String, InferredType)>;

/// The state of inferring the types of one statement's expressions and parameters.
pub struct Inference<'a> {
    engine: &'a dyn QueryEngine,
    pub schema: &'a Arc<dyn Schema>,
    pub parameters: Parameters,
    /// The tables of the enclosing FROM clauses, and the visible CTEs; the innermost come last.
    tables: Vec<(String, Columns)>,
    ctes: Vec<(String, Columns)>,
    /// Whether a type depends on the name of a record's field, which is a literal.
    pub reads_fields: bool,
    /// The types of the arguments of the numbered calls in a probe: see `expand::probe`.
    pub probed_calls: BTreeMap<usize, Vec<Type>>,
}

fn named<'c>(relations: &'c [(String, Columns)], name: &str) -> Option<&'c Columns> {
    relations.iter().rev().find(|(known, _)| known == name).map(|(_, columns)| columns)
}

fn stored_columns(table: &Table) -> Columns {
    let (oid, numbered) = (oids::of_table(table), Vec::from_iter(oids::numbered_columns(table)));
    let column = |(at, column): (usize, &model::Column)| {
        let source = numbered.iter().position(|known| *known == at).map(|index| (oid, index as i16 + 1));
        let is_padded = matches!(column.spelling, Some(TypeSpelling::Numeric));
        let (ty, modifier) = Type::of_declared(column);
        let domain = column.domain.as_ref().map(|domain| Type::of_user_type(&domain.name));
        (column.name.clone(), InferredType { source, is_padded, domain, ..InferredType::with_modifier(ty, modifier) })
    };
    table.columns.iter().enumerate().map(column).collect()
}

impl<'a> Inference<'a> {
    pub fn new(engine: &'a dyn QueryEngine, schema: &'a Arc<dyn Schema>, parameters: Parameters) -> Self {
        Self {
            engine,
            schema,
            parameters,
            tables: Vec::new(),
            ctes: Vec::new(),
            reads_fields: false,
            probed_calls: BTreeMap::new(),
        }
    }

    pub fn column(&self, table: &str, name: &str) -> InferredType {
        let found = named(&self.tables, table).and_then(|columns| columns.iter().find(|(known, _)| known == name));
        found.map_or(InferredType::of(NOT_INFERRED), |(_, typed)| *typed)
    }

    /// Returns the columns of a query. Untyped ones take the types in `targets`, and are text beyond those.
    pub fn query(&mut self, query: &Query, targets: &[Type]) -> Result<Columns> {
        let mut columns = self.untyped_query(query)?;
        for (at, (_, column)) in columns.iter_mut().enumerate().filter(|(_, (_, column))| column.ty == UNTYPED) {
            column.ty = targets.get(at).copied().unwrap_or(Type::TEXT);
        }
        self.infer_outputs(&query.body, &columns);
        Ok(columns)
    }

    /// Like `query`, but leaves the types of literals and parameters in the select list open.
    fn untyped_query(&mut self, query: &Query) -> Result<Columns> {
        let known = self.ctes.len();
        if let Some(with) = &query.with {
            self.define_ctes(with)?;
        }
        let columns = self.body(&query.body, query.order_by.as_ref())?;
        for count in query.fetch.iter().flat_map(|fetch| &fetch.quantity) {
            self.infer_expr_as(count, Type::INT8)?;
        }
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            for count in limit.iter().chain(offset.as_ref().map(|offset| &offset.value)) {
                self.infer_expr_as(count, Type::INT8)?;
                self.parameters.convert(count, &[Type::NUMERIC, Type::FLOAT4, Type::FLOAT8], Type::INT8);
            }
        }
        self.ctes.truncate(known);
        Ok(columns)
    }

    fn define_ctes(&mut self, with: &With) -> Result<()> {
        for cte in &with.cte_tables {
            let (name, known) = (cte.alias.name.value.clone(), self.ctes.len());
            if let (true, SetExpr::SetOperation { left, .. }) = (with.recursive, &*cte.query.body) {
                let mut first = self.body(left, None)?;
                first.iter_mut().for_each(|(_, column)| *column = InferredType::of(text_if_untyped(column.ty)));
                self.ctes.push((name.clone(), first));
            }
            let columns = self.query(&cte.query, &[])?;
            self.ctes.truncate(known);
            self.ctes.push((name, columns));
        }
        Ok(())
    }

    fn body(&mut self, body: &SetExpr, order_by: Option<&OrderBy>) -> Result<Columns> {
        let mut columns = match body {
            SetExpr::Select(select) => return self.select(select, order_by),
            SetExpr::Query(query) => return self.untyped_query(query),
            SetExpr::SetOperation { left, right, .. } => {
                let both = self.body(left, None)?.into_iter().zip(self.body(right, None)?);
                both.map(|((name, left), (_, right))| (name, common_inferred_type([left, right]))).collect()
            }
            SetExpr::Values(values) => {
                let mut columns = Columns::new();
                for (at, value) in values.rows.iter().flat_map(|row| row.content.iter().enumerate()) {
                    let typed = self.expr(value)?;
                    match columns.get_mut(at) {
                        Some((_, column)) => *column = common_inferred_type([*column, typed]),
                        None => columns.push((format!("column{}", at + 1), typed)),
                    }
                }
                columns
            }
            _ => Columns::new(),
        };
        columns.iter_mut().for_each(|(_, column)| column.ty = text_if_untyped(column.ty));
        self.infer_outputs(body, &columns);
        Ok(columns)
    }

    /// Gives the types of a query's columns to the parameters that are their values.
    fn infer_outputs(&mut self, body: &SetExpr, columns: &Columns) {
        let mut infer = |values: &mut dyn Iterator<Item = &Expr>| {
            values.zip(columns).for_each(|(value, (_, column))| self.parameters.infer(value, column.ty));
        };
        match body {
            SetExpr::Select(select) => infer(&mut select.projection.iter().filter_map(item).map(|(_, value)| value)),
            SetExpr::Values(values) => values.rows.iter().for_each(|row| infer(&mut row.content.iter())),
            SetExpr::Query(query) => self.infer_outputs(&query.body, columns),
            SetExpr::SetOperation { left, right, .. } => {
                self.infer_outputs(left, columns);
                self.infer_outputs(right, columns);
            }
            _ => {}
        }
    }

    fn select(&mut self, select: &Select, order_by: Option<&OrderBy>) -> Result<Columns> {
        let known = self.tables.len();
        select.from.iter().try_for_each(|tables| self.joined(tables))?;
        let items = select.projection.iter().filter_map(item);
        let columns = items.map(|(name, value)| Ok((name.to_owned(), self.expr(value)?))).collect::<Result<_>>()?;
        for condition in [&select.selection, &select.having, &select.qualify].into_iter().flatten() {
            self.infer_expr_as(condition, Type::BOOL)?;
        }
        let mut keys: Vec<&Expr> = Vec::new();
        if let GroupByExpr::Expressions(groups, _) = &select.group_by {
            keys.extend(groups);
        }
        if let Some(Distinct::On(distinct)) = &select.distinct {
            keys.extend(distinct);
        }
        if let Some(OrderBy { kind: OrderByKind::Expressions(sorts), .. }) = order_by {
            keys.extend(sorts.iter().map(|sort| &sort.expr));
        }
        keys.into_iter().try_for_each(|key| self.expr(key).map(drop))?;
        self.tables.truncate(known);
        Ok(columns)
    }

    fn joined(&mut self, tables: &TableWithJoins) -> Result<()> {
        use JoinOperator as J;
        self.factor(&tables.relation)?;
        for join in &tables.joins {
            self.factor(&join.relation)?;
            let constraint = match &join.join_operator {
                J::Join(on) | J::Inner(on) | J::FullOuter(on) => on,
                J::Left(on) | J::LeftOuter(on) | J::LeftSemi(on) | J::LeftAnti(on) => on,
                J::Right(on) | J::RightOuter(on) | J::RightSemi(on) | J::RightAnti(on) => on,
                _ => continue,
            };
            if let JoinConstraint::On(condition) = constraint {
                self.infer_expr_as(condition, Type::BOOL)?;
            }
        }
        Ok(())
    }

    /// Makes the columns of an item of FROM visible.
    fn factor(&mut self, factor: &TableFactor) -> Result<()> {
        let (alias, columns) = match factor {
            TableFactor::NestedJoin { table_with_joins, .. } => return self.joined(table_with_joins),
            TableFactor::Table { name, alias, args: None, .. } => {
                let own = name.0.last().and_then(|part| part.as_ident());
                let Some(shown) = alias.as_ref().map(|alias| &alias.name).or(own) else { return Ok(()) };
                let columns = self.table(factor, Relation::named(name)?)?;
                self.tables.push((fold_case(shown).text, columns));
                return Ok(());
            }
            TableFactor::Derived { subquery, alias: Some(alias), .. } => {
                let mut columns = self.query(subquery, &[])?;
                // Do not report the tables behind a view as the sources of its columns.
                if alias.name.value.starts_with(SECURITY_BARRIER_ALIAS) || self.schema.view(&alias.name.value).is_some()
                {
                    columns.iter_mut().for_each(|(_, column)| column.source = None);
                }
                (alias, columns)
            }
            TableFactor::Table { name, alias: Some(alias), args: Some(TableFunctionArgs { args, .. }), .. }
            | TableFactor::Function { name, alias: Some(alias), args, .. } => {
                (alias, aliased(alias, vec![self.call(name, args)?]))
            }
            TableFactor::UNNEST { alias: Some(alias), array_exprs, .. } => {
                let elements = array_exprs.iter().map(|array| Ok(InferredType::of(element_type(self.expr(array)?.ty))));
                (alias, aliased(alias, elements.collect::<Result<_>>()?))
            }
            _ => return Ok(()),
        };
        self.tables.push((alias.name.value.clone(), columns));
        Ok(())
    }

    fn table(&self, factor: &TableFactor, relation: Relation) -> Result<Columns> {
        if let Relation::Unqualified(name) = &relation
            && let Some(columns) = named(&self.ctes, &name.text)
        {
            return Ok(columns.clone());
        }
        if let Relation::Unqualified(name) | Relation::Public(name) | Relation::WithHiddenColumns(name) = &relation
            && self.schema.system_columns(PUBLIC_SCHEMA, &name.text).is_none()
            && let Some(table) = self.schema.table(&name.text)
        {
            return Ok(stored_columns(&table));
        }
        let all = select(vec![SelectItem::Wildcard(Default::default())], vec![without_joins(factor.clone())], None);
        let fields = self.engine.fields(self.schema, &all)?;
        Ok(fields.iter().map(|field| (field.name.clone(), InferredType::of_field(field))).collect())
    }
}

/// Returns the name and the value of a resolved item of a select list.
fn item(item: &SelectItem) -> Option<(&str, &Expr)> {
    match item {
        SelectItem::ExprWithAlias { expr, alias } => Some((&alias.value, expr)),
        SelectItem::UnnamedExpr(expr @ Expr::CompoundIdentifier(parts)) => Some((&parts.last()?.value, expr)),
        SelectItem::UnnamedExpr(expr) => Some(("", expr)),
        _ => None,
    }
}

fn aliased(alias: &TableAlias, types: Vec<InferredType>) -> Columns {
    alias.columns.iter().map(|column| column.name.value.clone()).zip(types).collect()
}
