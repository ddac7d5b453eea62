//! Walks statements and queries for the binder, and tracks the columns that each of their parts sees.
//!
//! Only the names of columns are needed. Those of a table that does not exist are unknown; its statement fails later.

use super::binder::{Binder, RecordView};
use crate::body::VariableConflict;
use crate::body::names::catalog_name;
use crate::expand::row_arguments::takes_rows;
use crate::result_shape::ResultShape;
use crate::statement::{Assignment, Compound, Insert, InsertSource, OnConflict, SchemaAction, Statement};
use model::Result;
use sql_syntax::parts::{alias, derived_table, quoted};
use sql_syntax::walk;
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{
    Distinct, Expr, FunctionArg, FunctionArgExpr, GroupByExpr, Ident, JoinConstraint, JoinOperator, ObjectName,
    OrderByKind, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableAlias, TableFactor,
    TableWithJoins, With,
};

/// A table, a subquery or a function in FROM, or a WITH query.
#[derive(Clone)]
pub(super) struct Relation {
    pub name: String,
    pub columns: Vec<String>,
}

impl Relation {
    fn new(name: String, mut columns: Vec<String>, known_as: Option<&TableAlias>) -> Self {
        let Some(known_as) = known_as else { return Self { name, columns } };
        let renamed = known_as.columns.iter().map(|column| fold_case(&column.name).text);
        let kept = columns.split_off(known_as.columns.len().min(columns.len()));
        Self { name: fold_case(&known_as.name).text, columns: renamed.chain(kept).collect() }
    }
}

pub(super) fn name_parts(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(|part| Some(fold_case(part.as_ident()?).text)).collect()
}

/// The operand from which an expression takes the name of its output column.
fn naming_operand(expr: &Expr) -> &Expr {
    match expr {
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => naming_operand(inner),
        other => other,
    }
}

fn output_name(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(fold_case(alias).text),
        SelectItem::UnnamedExpr(expr) => match naming_operand(expr) {
            Expr::Identifier(name) => Some(fold_case(name).text),
            Expr::CompoundIdentifier(parts) => parts.last().map(|name| fold_case(name).text),
            Expr::Function(function) => name_parts(&function.name).pop(),
            _ => None,
        },
        _ => None,
    }
}

/// The names that the first select list of a query gives its columns, without those that `*` stands for.
fn written_outputs(body: &SetExpr) -> Vec<String> {
    match body {
        SetExpr::Select(select) => select.projection.iter().map(|it| output_name(it).unwrap_or_default()).collect(),
        SetExpr::Query(query) => written_outputs(&query.body),
        SetExpr::SetOperation { left, .. } => written_outputs(left),
        _ => Vec::new(),
    }
}

fn is_output(key: &Expr, outputs: &[String]) -> bool {
    matches!(key, Expr::Identifier(name) if outputs.contains(&fold_case(name).text))
}

fn join_constraint(operator: &mut JoinOperator) -> Option<&mut JoinConstraint> {
    use JoinOperator as J;
    let (J::Join(constraint)
    | J::Inner(constraint)
    | J::Left(constraint)
    | J::LeftOuter(constraint)
    | J::Right(constraint)
    | J::RightOuter(constraint)
    | J::FullOuter(constraint)
    | J::CrossJoin(constraint)) = operator
    else {
        return None;
    };
    Some(constraint)
}

impl Binder<'_> {
    /// Whether a visible column has this name, which may be qualified with its table.
    pub(super) fn is_column(&self, parts: &[String]) -> bool {
        self.levels.iter().flatten().any(|relation| match parts {
            [name] => relation.columns.contains(name),
            [table, name] => relation.name == *table && relation.columns.contains(name),
            _ => false,
        })
    }

    /// Whether a name is that of an item in FROM, and so of its whole row.
    pub(super) fn is_table(&self, parts: &[String]) -> bool {
        self.levels.iter().flatten().any(|relation| matches!(parts, [it] if *it == relation.name))
    }

    /// The record that `name.*` stands for, unless that is a table.
    pub(super) fn record_of_wildcard(&self, name: &ObjectName) -> Option<usize> {
        let parts = name_parts(name);
        let found = self.find(&parts).filter(|it| it.field.is_none() && self.record(it.variable).is_some())?;
        (!self.is_table(&parts) || self.environment.body.conflict == VariableConflict::UseVariable)
            .then_some(found.variable)
    }

    /// Binds a statement.
    ///
    /// Errors: as `expression`.
    pub fn statement(&mut self, statement: &mut Statement) -> Result<()> {
        self.statement_outputs(statement).map(drop)
    }

    /// Binds a statement, and returns the names of its columns. So do the methods for the parts of a query.
    fn statement_outputs(&mut self, statement: &mut Statement) -> Result<Vec<String>> {
        let (outer_count, outer_levels) = (self.with_queries.len(), self.levels.len());
        self.levels.push(Vec::new());
        let mut outputs = Vec::new();
        match statement {
            Statement::Query(query) => outputs = self.query(query)?,
            Statement::Explain { statement, .. } => self.statement(statement)?,
            Statement::Insert(insert) => outputs = self.insert(insert)?,
            Statement::Update(update) => {
                self.with(&mut update.with)?;
                self.add_changed_table(&update.table, update.alias.as_ref());
                update.from.iter_mut().try_for_each(|item| self.joined_tables(item))?;
                self.note_assigned(&update.table, &update.assignments);
                self.assignments(&mut update.assignments)?;
                walk::change(&mut update.selection, self)?;
                outputs = self.returning(&mut update.returning)?;
            }
            Statement::Delete(delete) => {
                self.with(&mut delete.with)?;
                self.add_changed_table(&delete.table, delete.alias.as_ref());
                delete.using.iter_mut().try_for_each(|item| self.joined_tables(item))?;
                walk::change(&mut delete.selection, self)?;
                outputs = self.returning(&mut delete.returning)?;
            }
            Statement::Compound(compound) => self.compound(compound)?,
            Statement::Call(call) => {
                if takes_rows(&call.name.text, self.environment.schema) {
                    call.arguments
                        .iter_mut()
                        .try_for_each(|(_, value)| self.lower_to_view(value, RecordView::Argument))?;
                }
                call.arguments.iter_mut().try_for_each(|(_, value)| self.expression(value))?;
            }
            Statement::Schema(change) => {
                for action in &mut change.actions {
                    if let SchemaAction::CreateTableAs { query, .. } = action {
                        self.query(query)?;
                    }
                }
            }
            _ => {}
        }
        self.levels.truncate(outer_levels);
        self.with_queries.truncate(outer_count);
        Ok(outputs)
    }

    fn compound(&mut self, compound: &mut Compound) -> Result<()> {
        for part in &mut compound.parts {
            let outer_count = self.with_queries.len();
            if let (true, Some(known_as), Statement::Query(query)) =
                (compound.is_recursive, &part.alias, &part.statement)
            {
                self.with_queries.push(Relation::new(String::new(), written_outputs(&query.body), Some(known_as)));
            }
            let outputs = self.statement_outputs(&mut part.statement)?;
            self.with_queries.truncate(outer_count);
            self.with_queries.extend(part.alias.as_ref().map(|it| Relation::new(String::new(), outputs, Some(it))));
        }
        Ok(())
    }

    /// VALUES cannot see the table's columns, but ON CONFLICT and RETURNING can.
    fn insert(&mut self, insert: &mut Insert) -> Result<Vec<String>> {
        match &mut insert.source {
            InsertSource::Defaults => {}
            InsertSource::Query(query) => self.query(query).map(drop)?,
            InsertSource::Values(rows) => {
                for row in rows {
                    for cell in std::mem::take(row) {
                        let Some(value) = cell else {
                            row.push(None);
                            continue;
                        };
                        row.extend(self.with_expanded_records(vec![value])?.into_iter().map(Some));
                    }
                    walk::change(row, self)?;
                }
            }
        }
        self.add_changed_table(&insert.table, insert.alias.as_ref());
        self.note_insert(insert)?;
        if let OnConflict::Update { assignments, selection } = &mut insert.on_conflict {
            self.assignments(assignments)?;
            walk::change(selection, self)?;
        }
        self.returning(&mut insert.returning)
    }

    fn assignments(&mut self, assignments: &mut [Assignment]) -> Result<()> {
        assignments.iter_mut().try_for_each(|(_, value)| walk::change(value, self))
    }

    fn returning(&mut self, items: &mut Option<Vec<SelectItem>>) -> Result<Vec<String>> {
        items.as_mut().map_or(Ok(Vec::new()), |items| self.projection(items))
    }

    fn add_relation(&mut self, relation: Relation) {
        if let Some(level) = self.levels.last_mut() {
            level.push(relation);
        }
    }

    fn add_changed_table(&mut self, table: &Name, known_as: Option<&Name>) {
        let columns = self.stored_columns(std::slice::from_ref(&table.text));
        self.add_relation(Relation { name: known_as.unwrap_or(table).text.clone(), columns });
    }

    /// The columns of a table, a view or a system table.
    pub(super) fn stored_columns(&self, parts: &[String]) -> Vec<String> {
        let (schema, name) = (self.environment.schema, catalog_name(parts));
        if let Some(table) = schema.table(&name) {
            return table.visible_positions().map(|at| table.columns[at].name.clone()).collect();
        }
        if let Some(view) = schema.view(&name) {
            return view.columns.iter().map(|(_, outer)| outer.clone()).collect();
        }
        let system = match parts {
            [namespace, name] => schema.system_columns(namespace, name),
            _ => schema.system_columns(PUBLIC_SCHEMA, &name),
        };
        system.map(|columns| columns.names()).unwrap_or_default()
    }

    fn with(&mut self, with: &mut Option<With>) -> Result<()> {
        let Some(With { recursive, cte_tables, .. }) = with else { return Ok(()) };
        for cte in cte_tables {
            let outer_count = self.with_queries.len();
            if *recursive {
                self.with_queries.push(Relation::new(
                    String::new(),
                    written_outputs(&cte.query.body),
                    Some(&cte.alias),
                ));
            }
            let outputs = self.query(&mut cte.query)?;
            self.with_queries.truncate(outer_count);
            self.with_queries.push(Relation::new(String::new(), outputs, Some(&cte.alias)));
        }
        Ok(())
    }

    pub(super) fn query(&mut self, query: &mut Query) -> Result<Vec<String>> {
        let outer_count = self.with_queries.len();
        self.with(&mut query.with)?;
        self.levels.push(Vec::new());
        let outputs = match &mut *query.body {
            SetExpr::Select(select) => self.select(select)?,
            other => self.operand(other)?,
        };
        let is_set_operation = matches!(*query.body, SetExpr::SetOperation { .. });
        if let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|order| &mut order.kind) {
            for key in keys.iter_mut().map(|key| &mut key.expr) {
                self.note_sort_key(key, &outputs);
                // A bare name in ORDER BY is that of an output column, if there is one.
                if !(is_output(key, &outputs) || is_set_operation && matches!(key, Expr::Identifier(_))) {
                    self.expression(key)?;
                }
            }
        }
        self.levels.pop();
        walk::change(&mut query.limit_clause, self)?;
        walk::change(&mut query.fetch, self)?;
        self.with_queries.truncate(outer_count);
        Ok(outputs)
    }

    fn operand(&mut self, body: &mut SetExpr) -> Result<Vec<String>> {
        match body {
            SetExpr::Select(select) => {
                self.levels.push(Vec::new());
                let outputs = self.select(select);
                self.levels.pop();
                outputs
            }
            SetExpr::Query(query) => self.query(query),
            SetExpr::SetOperation { left, right, .. } => {
                let outputs = self.operand(left)?;
                self.operand(right).map(|_| outputs)
            }
            SetExpr::Values(values) => {
                for row in &mut values.rows {
                    row.content = self.with_expanded_records(std::mem::take(&mut row.content))?;
                    walk::change(&mut row.content, self)?;
                }
                Ok(Vec::new())
            }
            _ => Ok(Vec::new()),
        }
    }

    /// Adds the tables of a SELECT to the innermost level. The parser has refused the clauses that are not bound here.
    fn select(&mut self, select: &mut Select) -> Result<Vec<String>> {
        select.from.iter_mut().try_for_each(|item| self.joined_tables(item))?;
        let outputs = self.projection(&mut select.projection)?;
        walk::change(&mut select.selection, self)?;
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            for key in keys {
                self.note_group_key(key, &outputs);
                // A bare name in GROUP BY is that of an output column only if no table has it.
                let is_column = matches!(key, Expr::Identifier(name) if self.is_column(&[fold_case(name).text]));
                if is_column || !is_output(key, &outputs) {
                    self.expression(key)?;
                }
            }
        }
        if let Some(Distinct::On(keys)) = &mut select.distinct {
            keys.iter().for_each(|key| self.note_sort_key(key, &outputs));
            keys.iter_mut().filter(|key| !is_output(key, &outputs)).try_for_each(|key| self.expression(key))?;
        }
        walk::change(&mut select.having, self)?;
        walk::change(&mut select.named_window, self)?;
        walk::change(&mut select.qualify, self)?;
        Ok(outputs)
    }

    fn projection(&mut self, items: &mut Vec<SelectItem>) -> Result<Vec<String>> {
        let mut outputs = Vec::with_capacity(items.len());
        for item in std::mem::take(items) {
            let visible = self.levels.last().into_iter().flatten();
            match &item {
                SelectItem::Wildcard(_) => outputs.extend(visible.flat_map(|relation| relation.columns.clone())),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    if let Some(record) = self.record_of_wildcard(name) {
                        for (name, expr) in self.named_fields(record)? {
                            items.push(SelectItem::ExprWithAlias { expr, alias: quoted(&name) });
                            outputs.push(name);
                        }
                        continue;
                    }
                    let table = name_parts(name).pop().unwrap_or_default();
                    outputs.extend(visible.filter(|it| it.name == table).flat_map(|it| it.columns.clone()));
                }
                // The column is named after the variable, which its placeholder would not do.
                SelectItem::UnnamedExpr(expr) if matches!(self.reference(naming_operand(expr)), Ok(Some(_))) => {
                    if let Some(name) = output_name(&item) {
                        items.push(SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) });
                        // An outer query may read the variable itself, which PostgreSQL refuses as ambiguous.
                        let body = self.environment.body;
                        let is_hidden = body.hides_implicit_columns || body.conflict == VariableConflict::Error;
                        outputs.push(if is_hidden { String::new() } else { name });
                        continue;
                    }
                    outputs.push(String::new());
                }
                SelectItem::UnnamedExpr(expr) if self.has_hidden_name(expr) => outputs.push(String::new()),
                other => outputs.push(output_name(other).unwrap_or_default()),
            }
            items.push(item);
        }
        walk::change(items, self)?;
        Ok(outputs)
    }

    /// Whether a variable hides the name that an output column takes from this expression.
    fn has_hidden_name(&self, expr: &Expr) -> bool {
        let written: &[Ident] = match naming_operand(expr) {
            Expr::Identifier(name) => std::slice::from_ref(name),
            Expr::CompoundIdentifier(parts) => parts,
            _ => &[],
        };
        let parts: Vec<String> = written.iter().map(|part| fold_case(part).text).collect();
        self.environment.body.hides_implicit_columns && !self.is_column(&parts)
    }

    fn joined_tables(&mut self, item: &mut TableWithJoins) -> Result<()> {
        self.table(&mut item.relation)?;
        for join in &mut item.joins {
            self.table(&mut join.relation)?;
            match join_constraint(&mut join.join_operator) {
                Some(JoinConstraint::On(condition)) => self.expression(condition)?,
                Some(JoinConstraint::Using(columns)) => {
                    let names = columns.iter().filter_map(|column| column.0.last()?.as_ident());
                    names.for_each(|name| self.note_join_column(fold_case(name)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let is_hidden = self.environment.body.hides_implicit_columns
            && matches!(factor, TableFactor::Function { .. } | TableFactor::UNNEST { .. });
        let relation = match factor {
            TableFactor::Table { name, alias: known_as, args: None, .. } => {
                let (parts, known_as) = (name_parts(name), known_as.clone());
                let name = parts.last().cloned().unwrap_or_default();
                self.reads.has_tables |= parts.len() == 1;
                let defined = self.with_queries.iter().rfind(|query| parts.len() == 1 && query.name == name);
                let columns = match (defined, self.environment.transition_tables) {
                    (Some(defined), _) => defined.columns.clone(),
                    (None, Some(find)) if parts.len() == 1 => match find(&name)? {
                        Some(rows) => {
                            let columns = written_outputs(&rows.body);
                            *factor = derived_table(*rows, known_as.clone().unwrap_or_else(|| alias(&name)));
                            columns
                        }
                        None => self.stored_columns(&parts),
                    },
                    (None, _) => self.stored_columns(&parts),
                };
                Relation::new(name, columns, known_as.as_ref())
            }
            TableFactor::Table { name, alias: known_as, args: Some(list), .. } => {
                self.table_function(name, &mut list.args, known_as.as_ref())?
            }
            TableFactor::Function { name, args, alias: known_as, .. } => {
                self.table_function(name, args, known_as.as_ref())?
            }
            TableFactor::UNNEST { array_exprs, alias: known_as, .. } => {
                walk::change(array_exprs, self)?;
                let name = known_as.as_ref().map_or_else(|| "unnest".to_owned(), |it| fold_case(&it.name).text);
                Relation::new(name.clone(), vec![name], known_as.as_ref())
            }
            TableFactor::Derived { lateral, subquery, alias: known_as, .. } => {
                let hidden = if *lateral { None } else { self.levels.pop() };
                let columns = self.query(subquery)?;
                self.levels.extend(hidden);
                Relation::new(String::new(), columns, known_as.as_ref())
            }
            TableFactor::NestedJoin { table_with_joins, .. } => return self.joined_tables(table_with_joins),
            _ => return Ok(()),
        };
        self.add_relation(if is_hidden { Relation { columns: Vec::new(), ..relation } } else { relation });
        Ok(())
    }

    fn table_function(
        &mut self,
        function: &ObjectName,
        arguments: &mut [FunctionArg],
        known_as: Option<&TableAlias>,
    ) -> Result<Relation> {
        self.lower_row_arguments(function, arguments)?;
        for argument in arguments {
            let (FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } | FunctionArg::Unnamed(arg)) =
                argument;
            if let FunctionArgExpr::Expr(value) = arg {
                self.expression(value)?;
            }
        }
        let (schema, parts) = (self.environment.schema, name_parts(function));
        let name = parts.last().cloned().unwrap_or_default();
        let mut columns: Vec<String> = Vec::new();
        for routine in schema.routines_named(&catalog_name(&parts)) {
            match ResultShape::of(&routine, schema) {
                Ok(ResultShape::Row(declared)) => columns.extend(declared.into_iter().map(|(name, _)| name)),
                _ => columns.extend(routine.outputs().map(|output| output.name.clone())),
            }
        }
        match name.strip_prefix("jsonb_").or_else(|| name.strip_prefix("json_")) {
            Some(_) if self.environment.body.hides_implicit_columns => {}
            Some("each" | "each_text") => columns.extend(["key", "value"].map(String::from)),
            Some("array_elements" | "array_elements_text") => columns.push("value".to_owned()),
            _ if columns.is_empty() => columns.push(known_as.map_or(name.clone(), |it| fold_case(&it.name).text)),
            _ => {}
        }
        Ok(Relation::new(name, columns, known_as))
    }
}
