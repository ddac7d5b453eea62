//! Resolves the names in expressions and in their subqueries.

use crate::resolve::Resolver;
use crate::resolve::array_query;
use crate::resolve::from::row_present_column_of;
use crate::resolve::interpreted::select_field_of_call;
use crate::resolve::order::inherit_order;
use crate::resolve::outputs::{OutputNaming, empty_values};
use crate::resolve::row_uses::last_of;
use crate::resolve::scope::{QueryLevel, ambiguous_column_error, with_name_hint};
use crate::resolve::select::strip_parentheses;
use crate::resolve::whole_rows::{columns_of_row, row_as_value};
use crate::rewrite::{call, text};
use model::{Code, Error, Result};
use sql_syntax::PUBLIC_SCHEMA;
use sql_syntax::call::FunctionCall;
use sql_syntax::fold_case;
use sql_syntax::functions;
use sql_syntax::parts::query;
use sql_syntax::position::locate_at_name;
use sql_syntax::walk;
use sqlparser::ast::{
    AccessExpr, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause,
    FunctionArguments, Ident, Query, SetExpr, Subscript,
};
use std::hash::{DefaultHasher, Hash, Hasher};

const SCHEMAS: [&str; 3] = [PUBLIC_SCHEMA, "pg_catalog", "information_schema"];

impl Resolver<'_> {
    /// Resolves all names of a part of a query, in its subqueries too.
    pub fn resolve_exprs(&mut self, part: &mut impl walk::Tree) -> Result<()> {
        let mut names = NameVisitor {
            resolver: self,
            resolved: Vec::new(),
            call: None,
            array: None,
            scalar: None,
            row_use: None,
            takes_row: false,
        };
        walk::change(part, &mut names)
    }

    /// Resolves an unqualified name to a column of the innermost query that has it, or to a result column in the
    /// clauses that allow this.
    fn unqualified_column(&mut self, name: &str) -> Result<Expr> {
        for at in (0..self.levels.len()).rev() {
            if let Some(column) = self.levels[at].column(name)? {
                let expr = column.expr.clone();
                return self.note_outer_reference(at, expr);
            }
        }
        if let Some(expr) = self.output_named(name)? {
            return Ok(expr);
        }
        if name == "current_schema" {
            return Ok(self.schema.client_session().map_or_else(|| text(PUBLIC_SCHEMA), |_| call(name, Vec::new())));
        }
        let error = Error::new(Code::NoSuchColumn, format!("column \"{name}\" does not exist"));
        let columns = self.levels.iter().flat_map(|level| &level.scopes).flat_map(|scope| &scope.columns);
        Err(with_name_hint(error, name, columns.map(|column| column.name.as_str())))
    }

    pub(super) fn qualified_column(&mut self, parts: &[Ident]) -> Result<Expr> {
        let (table, name) = match parts {
            [table, name] => (fold_case(table).text, fold_case(name).text),
            [schema, table, name] if SCHEMAS.contains(&fold_case(schema).text.as_str()) => {
                (fold_case(table).text, fold_case(name).text)
            }
            _ => {
                let name = parts.iter().map(ToString::to_string).collect::<Vec<_>>().join(".");
                return Err(Error::new(Code::NoSuchColumn, format!("column {name} does not exist")));
            }
        };
        for at in (0..self.levels.len()).rev() {
            if let Some(column) = self.levels[at].column_of(&table, &name)? {
                let expr = column.expr.clone();
                return self.note_outer_reference(at, expr);
            }
        }
        let mut message = format!("column \"{table}.{name}\" does not exist");
        // The port could not tell this message from that of a column with a dot in its name.
        if self.schema.client_session().is_some() {
            message = format!("missing FROM-clause entry for table \"{table}\": {message}");
        }
        let error = Error::new(Code::NoSuchColumn, message);
        Err(error.with_hint(format!("no table named \"{table}\" is visible in this part of the query")))
    }

    /// Resolves a name to a result column, in the clauses that allow this.
    fn output_named(&mut self, name: &str) -> Result<Option<Expr>> {
        let Some(level) = self.levels.last().filter(|level| level.outputs_visible) else { return Ok(None) };
        let Some(at) = level.output(name)? else { return Ok(None) };
        self.clone_output_expr(at).map(Some)
    }

    /// Returns a copy of the expression of a result column.
    pub fn clone_output_expr(&mut self, at: usize) -> Result<Expr> {
        let output = self.levels.last().and_then(|level| level.outputs.get(at));
        let output = output.ok_or_else(|| Error::internal("a result column is missing"))?;
        self.copies.take(&output.expr, 1)?;
        Ok(output.expr.clone())
    }

    /// Expands the row of a table to a list of its columns.
    fn row(&mut self, name: &str) -> Result<Expr> {
        for at in (0..self.levels.len()).rev() {
            if let Some(relation) = self.levels[at].relation(name)? {
                let mut columns: Vec<Expr> =
                    columns_of_row(relation).iter().map(|(column, _)| column.expr.clone()).collect();
                let row = match columns.len() {
                    1 => Expr::Nested(Box::new(columns.remove(0))),
                    _ => Expr::Tuple(columns),
                };
                self.copies.take(&row, 1)?;
                return self.note_outer_reference(at, row);
            }
        }
        Err(no_such_table_in_from(name))
    }

    /// Records the outer tables in `expr` that the planner would mistake for columns of an inner query.
    pub fn note_outer_reference(&mut self, at: usize, expr: Expr) -> Result<Expr> {
        if at + 1 < self.levels.len() {
            let mut tables = Tables(Vec::new());
            walk::read(&expr, &mut tables)?;
            let inner = &self.levels[at + 1..];
            let is_mistaken = |table: &String| inner.iter().any(|level| level.has_column_named(table));
            self.tables_to_rename.extend(tables.0.into_iter().filter(is_mistaken));
        }
        Ok(expr)
    }

    /// Returns the argument for `count(a.*)`, which counts the rows of `a` that a join matched.
    pub fn count_argument_for_table(&mut self, name: &str) -> Result<Expr> {
        for at in (0..self.levels.len()).rev() {
            if self.levels[at].relation(name)?.is_none() {
                continue;
            }
            let mut relations = self.levels[at].scopes.iter_mut().flat_map(|scope| &mut scope.relations);
            if let Some(relation) = relations.find(|relation| relation.name.as_deref() == Some(name)) {
                relation.is_counted = true;
                let row = row_present_column_of(&relation.planned);
                return self.note_outer_reference(at, row);
            }
        }
        Err(no_such_table_in_from(name))
    }

    /// Whether an unqualified name is that of a table and not of a column.
    pub(super) fn is_row(&self, name: &str) -> bool {
        let is_table = |level: &QueryLevel| matches!(level.relation(name), Ok(Some(_)));
        let is_column = |level: &QueryLevel| !matches!(level.column(name), Ok(None));
        let is_output = |level: &QueryLevel| level.outputs_visible && !matches!(level.output(name), Ok(None));
        self.levels.iter().any(is_table)
            && !self.levels.iter().any(is_column)
            && !self.levels.last().is_some_and(is_output)
    }
}

/// Collects the tables that an expression references.
struct Tables(Vec<String>);

impl walk::ReadingVisitor for Tables {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if let Expr::CompoundIdentifier(parts) = expr {
            self.0.extend(parts.first().map(|table| table.value.clone()));
        }
        Ok(())
    }
}

struct NameVisitor<'r, 'a> {
    resolver: &'r mut Resolver<'a>,
    /// Resolved subqueries. The walk sees placeholders instead, so that it does not resolve them again.
    resolved: Vec<Query>,
    /// The call of a user-defined function that is being visited. It is resolved when the walk leaves its placeholder.
    call: Option<FunctionCall>,
    /// The query of the `ARRAY(query)` that is being visited. It is resolved in the same way.
    array: Option<Box<Query>>,
    /// The resolved form of the expression with a whole row that is being visited.
    row_use: Option<Expr>,
    /// The result column name for the scalar subquery that is visited next.
    scalar: Option<String>,
    /// Whether the next expression visited may reference a whole table row, such as `t.*`, instead of a column.
    takes_row: bool,
}

impl walk::RewritingVisitor for NameVisitor<'_, '_> {
    fn enter_query(&mut self, inner: &mut Query) -> Result<()> {
        let mut inner = std::mem::replace(inner, query(SetExpr::Values(empty_values())));
        let naming = self.scalar.take();
        let outputs = self
            .resolver
            .subquery(&mut inner, naming.as_deref().map_or(OutputNaming::Original, OutputNaming::Fixed))?;
        if naming.is_some() && outputs.is_empty() {
            return Err(Error::new(Code::InvalidStatement, "a scalar subquery must return one column, not 0"));
        }
        self.resolved.push(inner);
        Ok(())
    }

    fn leave_query(&mut self, inner: &mut Query) -> Result<()> {
        if let Some(resolved) = self.resolved.pop() {
            *inner = resolved;
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if sql_syntax::frame_exclusion::ExcludingBound::of(expr).is_some() {
            let error = Error::new(Code::Unsupported, "EXCLUDE in the frame of a window is not supported");
            return Err(error.with_hint("use the PostgreSQL port, and in a view no cast to the row type of a table"));
        }
        self.call = FunctionCall::take_from(expr);
        self.array = array_query::take_array_subquery(expr);
        select_field_of_call(expr)?;
        self.row_use = self.resolver.take_row_use(expr)?;
        match expr {
            Expr::Subquery(query) => self.scalar = Some(scalar_subquery_column_name(query)),
            Expr::CompoundFieldAccess { root, access_chain } => {
                join_qualified_root(root, access_chain);
                access_chain.iter_mut().for_each(field_as_subscript);
            }
            Expr::Function(function) => self.resolver.mark_row_arguments(function),
            Expr::IsNull(inner) | Expr::IsNotNull(inner) => {
                strip_parentheses(inner);
                self.takes_row = self.resolver.row_named(inner).is_some();
            }
            _ => {}
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(call) = self.call.take() {
            *expr = self.resolver.resolve_call(call)?;
            return Ok(());
        }
        if let Some(query) = self.array.take() {
            *expr = self.resolver.resolve_array_query(query)?;
            return Ok(());
        }
        if let Some(resolved) = self.row_use.take() {
            *expr = resolved;
            return Ok(());
        }
        if let Some(table) = self.resolver.row_named(expr) {
            if !std::mem::take(&mut self.takes_row) {
                return Err(row_as_value());
            }
            *expr = self.resolver.row(&table)?;
            return Ok(());
        }
        match expr {
            Expr::Identifier(name) => {
                *expr = self.resolver.unqualified_column(&fold_case(name).text).map_err(locate_at_name(Some(name)))?
            }
            Expr::CompoundIdentifier(parts) => {
                *expr = self.resolver.qualified_column(parts).map_err(locate_at_name(parts.first()))?
            }
            Expr::Function(function) => {
                self.check_clauses(function)?;
                self.resolver.resolve_row_arguments(function)?;
                inherit_order(function, self.resolver.levels.last().map_or(&[], QueryLevel::sorts));
            }
            _ => {}
        }
        Ok(())
    }
}

impl NameVisitor<'_, '_> {
    /// Rejects clauses that a function does not support. The planner would silently ignore them.
    fn check_clauses(&self, function: &Function) -> Result<()> {
        let list = if let FunctionArguments::List(list) = &function.args { Some(list) } else { None };
        let clauses = list.map_or(&[][..], |list| &list.clauses[..]);
        let is_ordered = clauses.iter().any(|clause| matches!(clause, FunctionArgumentClause::OrderBy(_)));
        let duplicates = list.and_then(|list| list.duplicate_treatment);
        let is_distinct = duplicates == Some(DuplicateTreatment::Distinct);
        let is_star = |arg: &FunctionArg| matches!(arg, FunctionArg::Unnamed(FunctionArgExpr::Wildcard));
        let is_in_group = !function.within_group.is_empty();
        let name = last_of(&function.name);
        let is_window = function.over.is_some() && functions::is_window_function(&name);
        let is_aggregate = !is_window && (self.resolver.is_aggregate)(&name);
        let fault = if is_aggregate && is_in_group && is_ordered {
            "cannot have both ORDER BY and WITHIN GROUP"
        } else if is_distinct && is_in_group && ["mode", "percentile_disc"].contains(&name.as_str()) {
            "does not accept DISTINCT"
        } else if is_distinct && list.is_some_and(|list| list.args.iter().any(is_star)) {
            "cannot have DISTINCT with *"
        } else if is_aggregate {
            return Ok(());
        } else if is_in_group && functions::is_window_function(&name) {
            // The binder checks the query of a view after this has resolved its names.
            if self.resolver.schema.uses_binder() {
                return Ok(());
            }
            return Err(Error::new(Code::Unsupported, format!("{name} with WITHIN GROUP is not supported")));
        } else if is_distinct || is_ordered || is_in_group || (function.filter.is_some() && !is_window) {
            "is not an aggregate and does not accept DISTINCT, FILTER or ORDER BY"
        } else if !is_window && (function.over.is_some() || function.null_treatment.is_some()) {
            "is not a window function or an aggregate and does not accept OVER, IGNORE NULLS or RESPECT NULLS"
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InvalidStatement, format!("{} {fault}", function.name)))
    }
}

pub fn no_such_table_in_from(table: &str) -> Error {
    Error::new(Code::NoSuchTable, format!("no table in FROM is named \"{table}\""))
}

/// Makes `a.b[1]` a subscript of the column `a.b`.
fn join_qualified_root(root: &mut Expr, access_chain: &mut Vec<AccessExpr>) {
    let Expr::Identifier(first) = root else { return };
    let mut parts = vec![first.clone()];
    while let Some(AccessExpr::Dot(Expr::Identifier(part))) = access_chain.first() {
        parts.push(part.clone());
        access_chain.remove(0);
    }
    if parts.len() > 1 {
        *root = Expr::CompoundIdentifier(parts);
    }
}

/// Writes the field in `(a).b` as `(a)['b']`, so that it is not resolved as a column.
fn field_as_subscript(access: &mut AccessExpr) {
    if let AccessExpr::Dot(Expr::Identifier(name)) = access {
        *access = AccessExpr::Subscript(Subscript::Index { index: text(&fold_case(name).text) });
    }
}

/// Returns a unique name for a scalar subquery's column. The planner names the subquery after it, and rejects two
/// aggregates, windows or grouping keys with the same name. Subqueries with the same SQL text get the same name.
pub fn scalar_subquery_column_name(query: &Query) -> String {
    let mut hasher = DefaultHasher::new();
    query.to_string().hash(&mut hasher);
    format!("__scalar_{:x}", hasher.finish())
}

impl QueryLevel {
    /// Returns the position of the result column with this name.
    ///
    /// Errors: `InvalidStatement` if several different columns have it.
    pub fn output(&self, name: &str) -> Result<Option<usize>> {
        let mut positions = (0..self.outputs.len()).filter(|at| self.outputs[*at].name == name);
        let Some(first) = positions.next() else { return Ok(None) };
        match positions.any(|at| self.outputs[at].expr != self.outputs[first].expr) {
            true => Err(ambiguous_column_error(name, true)),
            false => Ok(Some(first)),
        }
    }
}
