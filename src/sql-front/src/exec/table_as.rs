//! Executes CREATE TABLE AS, as a CREATE TABLE and an INSERT.

mod measured;

use crate::exec::Execution;
use crate::exec::unfinished::{UndoOnDrop, undo_deadline};
use crate::expand::views;
use crate::parse::parse_in_path;
use crate::queries::QueryRequest;
use crate::rights::required_rights;
use crate::statement::{Insert, InsertSource, OnConflict, SchemaAction, Statement};
use measured::MeasuredRows;
use model::namespace::SearchPath;
use model::routine::Language;
use model::temporary::is_temporary;
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Error, PrivilegeTarget, RequiredRights, Result, Rights, SchemaChange};
use postgres::types::{Field, NO_MODIFIER, Type};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::Name;
use sql_syntax::parts::quoted_text;
use sql_syntax::types::{column_type, is_plain_numeric};
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{BinaryOperator, Expr, Query, SelectItem, SetExpr};
use std::time::Instant;

/// From this scale on, a column may be a wide product, whose scale depends on its values (docs/decisions/0072).
const WIDE_SCALE_MIN: u8 = 24;

impl Execution<'_> {
    /// Like `create_and_fill`. Where it can, it keeps others and a crash from finding the table without its rows.
    pub(super) async fn create_table_as(&self, action: &SchemaAction, deadline: Instant) -> Result<u64> {
        if let SchemaAction::CreateTableAs { name, clauses, query, with_data: true, .. } = action
            && !clauses.split(' ').any(|word| word.eq_ignore_ascii_case("GLOBALLY"))
            && let source = Statement::Query(query.clone())
            && !may_reach_lua(&source, &*self.cluster.schema())
            && let Some(cluster) = &self.in_own_transaction(&[&name.text], &*self.cluster.schema())?
        {
            let execution = Execution { cluster, ..*self };
            execution.admit_and_lock(&source).await?;
            return Box::pin(execution.create_and_fill(action, deadline)).await;
        }
        self.create_and_fill(action, deadline).await
    }

    /// Creates a table with the query's columns and inserts the query's rows. Drops the table again if the insert
    /// fails.
    async fn create_and_fill(&self, action: &SchemaAction, deadline: Instant) -> Result<u64> {
        let SchemaAction::CreateTableAs { name, if_not_exists, columns, clauses, query, with_data } = action else {
            return Err(Error::internal("the action is not CREATE TABLE AS"));
        };
        if *if_not_exists && self.cluster.schema().table(&name.text).is_some() {
            return Ok(0);
        }
        let probe = views::with_limit_zero(&*self.bind_query(query).await?)?;
        // A quotient is rounded already, and its exact product would leave two digits before the point.
        let prefers_exact_products = !has_division(&probe)?;
        let schema = self.cluster.schema();
        let fields = if schema.uses_binder() { self.executor.engine.fields(&schema, &probe)? } else { Vec::new() };
        let request = QueryRequest { prefers_exact_products, ..self.query_request(probe) };
        let mut stream = self.executor.engine.query(self.cluster, request).await?;
        let insert = insert_of(name, query);
        let statement = Statement::Insert(insert.clone());
        let is_filled = *with_data && !self.cluster.schema().has_relation(&name.text);
        let is_measured = fields.iter().zip(stream.stored_types()).any(|(field, ty)| has_own_scales(field, ty));
        let has_wide_numbers = Rules::of_definition(&*schema).has_wide_numbers();
        let runs_first =
            is_filled && !has_wide_numbers && (is_measured || stream.stored_types().into_iter().flatten().any(is_wide));
        let source = self.dml_execution(&statement);
        if runs_first {
            let request = source.request(self.bind_query(query).await?);
            stream =
                self.executor.engine.query(self.cluster, QueryRequest { prefers_exact_products, ..request }).await?;
        }
        if runs_first && is_measured {
            stream = Box::new(MeasuredRows::read(stream).await?);
        }
        let types = with_declared_scale(stream.stored_types(), query, schema.uses_binder()).into_iter().enumerate();
        let types = types.map(|(at, ty)| ty.map(|ty| type_text(ty, fields.get(at), has_wide_numbers)));
        let found = stream.columns().iter().map(|column| column.name.as_str()).zip(types);
        let schema = self.cluster.schema();
        let definition = definition(&qualified_name(name, &*schema), columns, found.collect(), clauses)?;
        // The types of the columns have their stored names.
        let parsed = parse_in_path(&definition, &self.executor.limits.text, &*schema, SearchPath::public())?;
        let Statement::Schema(created) = &parsed.statement else {
            return Err(Error::internal("the generated CREATE TABLE is not a DDL statement"));
        };
        for action in &created.actions {
            self.apply_schema_action(action, None, deadline).await?;
        }
        if !with_data {
            return Ok(0);
        }
        // The rollback of its session's transaction drops a temporary table.
        let undo = (!is_temporary(&name.text)).then(|| {
            UndoOnDrop::new(self.cluster, SchemaChange::DropTable { table: name.text.clone(), cascade: false })
        });
        self.cluster
            .authorize(&[RequiredRights { on: PrivilegeTarget::Table(name.text.clone()), rights: Rights::INSERT }])?;
        let (execution, began_writing) = (self.dml_execution(&statement), &self.context.began_writing);
        let count = match runs_first {
            true => execution.insert_computed(&insert, stream, began_writing).await,
            false => execution.run(&statement, began_writing, &|_| Ok(())).await.map(|changed| changed.count),
        };
        if count.is_err() && !self.cluster.has_transactional_ddl() {
            let dropped = SchemaAction::DropTable { table: name.clone(), if_exists: true, cascade: false };
            self.apply_schema_action(&dropped, None, undo_deadline()).await?;
        }
        if let Some(undo) = undo {
            undo.dismiss();
        }
        count
    }
}

/// Whether a function of the query may call a Lua procedure, which cannot run beside uncommitted schema changes.
fn may_reach_lua(query: &Statement, schema: &dyn Schema) -> bool {
    let is_lua = |name: &String| schema.routine(name).is_some_and(|routine| routine.language == Language::Lua);
    // A view may call functions too.
    let is_table = |need: &RequiredRights| matches!(&need.on, PrivilegeTarget::Table(it) if schema.table(it).is_some());
    schema.routine_names().iter().any(is_lua)
        && !required_rights(query, schema).is_ok_and(|all| all.iter().all(is_table))
}

fn insert_of(name: &Name, query: &Query) -> Insert {
    Insert {
        table: name.clone(),
        alias: None,
        columns: None,
        source: InsertSource::Query(Box::new(query.clone())),
        on_conflict: OnConflict::Fail,
        conflict_target: None,
        conflict_index: None,
        overriding: false,
        conflict_constraint: None,
        default_positions: Vec::new(),
        returning: None,
    }
}

fn has_division(query: &Query) -> Result<bool> {
    struct Search(bool);
    impl ReadingVisitor for Search {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= matches!(expr, Expr::BinaryOp { op: BinaryOperator::Divide, .. });
            Ok(())
        }
    }
    let mut search = Search(false);
    walk::read(query, &mut search).map(|()| search.0)
}

/// Whether the binder computes a NUMERIC whose values may have different scales.
fn has_own_scales(field: &Field, stored: Option<ColumnType>) -> bool {
    field.modifier == NO_MODIFIER && !field.is_padded && stored.map(ColumnType::scalar) == Type::NUMERIC.column_type()
}

fn is_wide(ty: ColumnType) -> bool {
    matches!(ty.scalar(), ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale: WIDE_SCALE_MIN.. })
}

/// Names the type of a new column. Only a description has the lengths of strings and the precisions of times.
fn type_text(stored: ColumnType, described: Option<&Field>, has_wide_numbers: bool) -> String {
    let is_declarable = |field: &&Field| match field.ty.element().unwrap_or(field.ty) {
        Type::VARCHAR | Type::VARBIT | Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ => true,
        Type::BPCHAR | Type::BIT => field.modifier != NO_MODIFIER,
        // A computed NUMERIC keeps the scale of its values, if they have one.
        Type::NUMERIC => has_wide_numbers || field.is_padded || has_own_scales(field, Some(stored)),
        _ => false,
    };
    described.filter(is_declarable).map_or_else(|| stored.to_string(), |field| field.ty.format(field.modifier))
}

/// The text of a CREATE TABLE with the columns of a query.
///
/// Errors: `InvalidStatement` for more names than columns, `Unsupported` for types that no column can have.
fn definition(table: &str, names: &[Name], found: Vec<(&str, Option<String>)>, clauses: &str) -> Result<String> {
    if names.len() > found.len() {
        let message = format!("the query has {} columns, but {} are named", found.len(), names.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let column = |(at, (inner, ty)): (usize, (&str, Option<String>))| {
        let name = names.get(at).map_or(inner, |name| name.text.as_str());
        let ty = ty.ok_or_else(|| {
            let message = format!("the type of \"{name}\" cannot be used for a table column");
            Error::new(Code::Unsupported, message).with_hint("CAST it in the query")
        })?;
        Ok(format!("{} {ty}", quoted_text(name)))
    };
    let columns = found.into_iter().enumerate().map(column).collect::<Result<Vec<_>>>()?;
    Ok(format!("CREATE TABLE {table} ({}) {clauses}", columns.join(", ")))
}

fn qualified_name(stored: &Name, schema: &dyn Schema) -> String {
    let (namespace, name) = schema.split_name(&stored.text);
    format!("{}.{}", quoted_text(namespace), quoted_text(name))
}

/// Gives the columns that a query casts to NUMERIC at least the scale of a column that is declared so. The cast of a
/// PostgreSQL client has the scale of its operand, and the column of `0::numeric` would round the rows that follow.
fn with_declared_scale(
    mut types: Vec<Option<ColumnType>>,
    query: &Query,
    uses_binder: bool,
) -> Vec<Option<ColumnType>> {
    fn expr_of(item: &SelectItem) -> Option<&Expr> {
        match item {
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
            _ => None,
        }
    }
    let SetExpr::Select(select) = &*query.body else { return types };
    // The positions of the items before the first wildcard and after the last one are known.
    let leading = (0..types.len()).zip(select.projection.iter().map_while(expr_of));
    let trailing = (0..types.len()).rev().zip(select.projection.iter().rev().map_while(expr_of));
    for (at, expr) in leading.chain(trailing) {
        if let (Expr::Cast { data_type, .. }, Some(ColumnType::Decimal { precision, scale })) = (expr, &mut types[at])
            && is_plain_numeric(data_type)
            && let Ok(ColumnType::Decimal { scale: declared, .. }) = column_type(data_type)
        {
            *scale = declared.max(*scale);
            if uses_binder {
                *precision = DECIMAL_PRECISION_MAX;
            }
        }
    }
    types
}
