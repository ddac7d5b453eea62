//! Turns a syntax tree into a typed tree: resolves names, chooses overloads, and writes out casts, by PostgreSQL's rules.
//!
//! It is a pure function of the tree, a `Catalog`, the session's settings and the declared types of the parameters.
//! It recurses as deeply as the tree is nested, so it needs the stack of a query thread.
//!
//! | | |
//! |---|---|
//! | `key_columns` | makes a bound query use partial and expression indexes |
//! | `queries` | binds FROM, SELECT, groups, windows, set operations, WITH and views |
//! | `writes`, `privileges` | bind INSERT, UPDATE, DELETE and MERGE; list the privileges that a statement needs |
//! | `expressions` | binds each form of an expression |
//! | `overloads`, `coercion` | choose among overloads; find casts and common types |
//! | `inlining` | binds the query of a user's function in the place of its call |
//! | `qualification` | writes out the names of a view's query |
//! | `domains`, `declared_domains` | write out the constraints of a domain; tell which values have one |
//! | `scope` | the names that each level of a query can see |
//! | `relation`, `explain` | the typed tree of a query, and its text for tests |

mod coercion;
mod declared_domains;
mod domains;
mod errors;
mod explain;
mod expressions;
mod inlining;
pub mod key_columns;
mod overloads;
pub mod privileges;
mod qualification;
mod queries;
pub mod relation;
mod scope;
pub mod writes;

pub use domains::Domain;
pub use errors::{AMBIGUOUS_PARAMETER, WINDOWING_ERROR};
pub use expressions::written_type;
pub use inlining::RoutineBody;
pub use overloads::{ResultShape, RoutineDescription, RoutineParameter};
pub use qualification::qualify;
pub use queries::ViewDescription;

use model::{Result, sqlstate};
use postgres::values::Style;
use relation::{BoundQuery, Subquery, WithQuery};
use scalar::table::CastContext;
use scalar::{ColumnId, Expr, Field, Type};
use scope::{Clause, FromItem, Level, Reference};
use sqlparser::ast;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum nesting of expressions and queries.
const DEPTH_MAX: usize = 1_000;
/// The maximum number of columns and of copied nodes in a statement. Forms such as BETWEEN and `SELECT *, *` double
/// them with each level of nesting.
const NODES_MAX: usize = 1_000_000;

/// The definitions that a statement can name.
pub trait Catalog {
    /// Finds a table by the parts of its name, which are already case-folded.
    fn table(&self, name: &[String]) -> Option<Arc<TableDescription>>;
    /// Finds a view as `table` finds a table. At most one of the two knows a name.
    fn view(&self, _name: &[String]) -> Result<Option<Arc<ViewDescription>>> {
        Ok(None)
    }
    /// Describes the generated columns and the keys of a table. None if it cannot be written to.
    fn write_rules(&self, _table: &TableDescription) -> Option<writes::WriteRules> {
        None
    }
    /// Finds an enum by its stored name.
    fn user_type(&self, name: &str) -> Option<Type>;
    /// Finds a domain by its stored name.
    fn domain(&self, _name: &str) -> Result<Option<Arc<Domain>>> {
        Ok(None)
    }
    /// False saves the search for the domains of columns.
    fn has_domains(&self) -> bool {
        true
    }
    /// The stored name of the enum or the domain that a name without a schema means.
    fn type_in_search_path(&self, _name: &str) -> Option<String> {
        None
    }
    /// The stored name of the domain with which a column was declared.
    fn column_domain(&self, _table: &TableDescription, _column: &str) -> Option<String> {
        None
    }
    fn is_generated(&self, _table: &str, _column: &str) -> bool {
        false
    }
    /// The users' functions that a call with this name can mean. None means a built-in function.
    fn routines(&self, _name: &ast::ObjectName) -> Result<Vec<RoutineDescription>> {
        Ok(Vec::new())
    }
    /// Tells more about the result of a function, by the number that `routines` has given it.
    fn result_shape(&self, _routine: usize) -> ResultShape {
        ResultShape::default()
    }
    /// The query that may take the place of a function's calls. None if they must stay calls.
    fn routine_body(&self, _routine: usize) -> Result<Option<Arc<RoutineBody>>> {
        Ok(None)
    }
    /// Whether statements may use the functions and forms that picodata has and PostgreSQL lacks.
    fn is_lenient(&self) -> bool {
        false
    }
    /// Whether expressions have the types and the regular expressions of IPROTO and Lua. It implies `is_lenient`.
    fn uses_iproto_dialect(&self) -> bool {
        false
    }
    /// Whether an extension is installed.
    fn has_extension(&self, _extension: model::Extension) -> bool {
        false
    }
    /// Finds the OID of a sequence by its stored name.
    fn sequence(&self, _name: &str) -> Option<u32> {
        None
    }
}

#[derive(Debug, Default, PartialEq)]
pub struct TableDescription {
    pub name: String,
    pub columns: Vec<Field>,
    /// Positions in `columns`; empty if there is no key.
    pub primary_key: Vec<usize>,
}

/// Binds one statement or expression.
pub struct Binder<'a> {
    catalog: &'a dyn Catalog,
    style: &'a Style,
    has_domains: bool,
    parameters: Vec<Type>,
    are_parameters_literals: bool,
    /// The parameters whose first use is a cast to a domain, or to an array of one.
    domain_parameters: BTreeMap<usize, Arc<Domain>>,
    /// By `ColumnId`.
    columns: Vec<relation::Column>,
    subqueries: Vec<Subquery>,
    /// A query is None while it is being bound.
    with_queries: Vec<Option<WithQuery>>,
    /// The WITH queries that can be named here, innermost last.
    with_names: Vec<queries::WithName>,
    table_uses: Vec<privileges::TableUse>,
    /// The views whose queries are being bound, outermost first.
    views: Vec<String>,
    /// The role that needs the privileges; None for the statement's user.
    role: Option<String>,
    /// None where writes are refused.
    detached: Option<&'a sql_syntax::writes::DetachedClauses>,
    /// Whether the DO NOTHING of the statement's INSERT stands for DO REPLACE.
    replaces: bool,
    /// The call whose arguments the placeholders stand for, if this binder binds the query of a function.
    inlined: Option<inlining::InlinedCall>,
    level: Level<'a>,
    /// The enclosing levels, outermost first.
    outer_levels: Vec<Level<'a>>,
    /// Each use of a column so far. The part that a subquery has added shows what it depends on.
    references: Vec<Reference>,
    /// The columns of USING that are casts of another column, with that one and the cast.
    merged_casts: BTreeMap<ColumnId, (ColumnId, Expr)>,
    converted_columns: Vec<queries::ConvertedColumn<'a>>,
    /// Only while a query is being qualified.
    notes: Option<Box<qualification::Notes>>,
    depth: usize,
    nodes: usize,
}

impl<'a> Binder<'a> {
    /// A parameter that is not listed, or is `Type::UNKNOWN`, gets its type from its first use.
    pub fn new(catalog: &'a dyn Catalog, style: &'a Style, parameters: Vec<Type>) -> Self {
        Self {
            catalog,
            style,
            has_domains: catalog.has_domains(),
            parameters,
            are_parameters_literals: false,
            domain_parameters: BTreeMap::new(),
            columns: Vec::new(),
            subqueries: Vec::new(),
            with_queries: Vec::new(),
            with_names: Vec::new(),
            table_uses: Vec::new(),
            views: Vec::new(),
            role: None,
            detached: None,
            replaces: false,
            inlined: None,
            level: Level::default(),
            outer_levels: Vec::new(),
            references: Vec::new(),
            merged_casts: BTreeMap::new(),
            converted_columns: Vec::new(),
            notes: None,
            depth: 0,
            nodes: 0,
        }
    }

    /// Treats a parameter without a type as a quoted literal: its value is text, which each use reads as it needs.
    pub fn with_parameters_as_literals(self) -> Self {
        Self { are_parameters_literals: true, ..self }
    }

    /// Errors: those of names, types and clauses, with PostgreSQL's SQLSTATE; `Unsupported`; `LimitExceeded`.
    pub fn bind_query(mut self, query: &'a ast::Query) -> Result<BoundQuery> {
        let query = self.query_or_write(query)?;
        if let Some(position) =
            self.parameters.iter().position(Type::is_unknown).filter(|_| !self.are_parameters_literals)
        {
            let message = format!("could not determine data type of parameter ${}", position + 1);
            return Err(errors::invalid(sqlstate::INDETERMINATE_DATATYPE, message).with_hint("add a cast"));
        }
        let privileges = self.privileges();
        let Self { parameters, columns, subqueries, with_queries, .. } = self;
        let with_queries = with_queries.into_iter().flatten().collect();
        Ok(BoundQuery { query, subqueries, with_queries, columns, parameters, privileges })
    }

    /// Binds an expression over one row, such as a CHECK. The `ColumnId` of each column is its position. The result is
    /// cast to `target` as by an assignment.
    ///
    /// Errors: as `bind_query`.
    pub fn bind_expression(
        mut self,
        expr: &'a ast::Expr,
        row: &TableDescription,
        target: Option<&Type>,
    ) -> Result<Expr> {
        let columns = self.new_columns(row.columns.iter().cloned())?;
        self.level.items.push(FromItem::new(Some(row.name.clone()), columns));
        let bound = self.in_clause(Clause::Standalone, |binder| binder.expr(expr))?;
        match target {
            Some(target) => self.coerce(bound, target, CastContext::Assignment),
            None => self.with_known_type(bound),
        }
    }

    fn new_column(&mut self, ty: Type) -> ColumnId {
        self.columns.push(relation::Column {
            ty,
            is_used: false,
            is_hidden: false,
            is_always_null: false,
            domain: None,
        });
        ColumnId(self.columns.len() - 1)
    }

    fn column(&self, id: ColumnId) -> Expr {
        Expr::column(id, self.columns[id.0].ty.clone())
    }

    /// Runs a step one level deeper in the tree.
    fn nested<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        model::budget::checkpoint();
        if self.depth == DEPTH_MAX {
            return Err(errors::too_complex(format!("it is nested more than {DEPTH_MAX} levels deep")));
        }
        // The length of the statement does not limit how often views are repeated.
        if !self.views.is_empty() {
            self.count_nodes(1)?;
        }
        self.depth += 1;
        let result = step(self);
        self.depth -= 1;
        result
    }

    fn count_nodes(&mut self, count: usize) -> Result<()> {
        model::budget::checkpoint();
        self.nodes += count;
        if self.nodes > NODES_MAX {
            return Err(errors::too_complex(format!("it expands to more than {NODES_MAX} columns and expressions")));
        }
        Ok(())
    }

    fn copy(&mut self, expr: &Expr) -> Result<Expr> {
        self.count_nodes(expr.nodes().count())?;
        Ok(expr.clone())
    }
}
