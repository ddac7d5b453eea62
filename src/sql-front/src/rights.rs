//! Computes the privileges that a statement needs from the tables, sequences and routines that it names.
//!
//! Views and functions are listed themselves, without the objects that they read: the catalog tracks those.

use crate::expand::{function, overloads, views};
use crate::locking::locked_tables;
use crate::names::NameResolver;
use crate::statement::compound::Definitions;
use crate::statement::{Assignment, Delete, Insert, InsertSource, OnConflict, SchemaAction, Statement, Update};
use crate::submission::is_task_insert;
use model::{PrivilegeTarget, RequiredRights, Result, Rights};
use sql_cluster::Schema;
use sql_syntax::array_assignment::is_assigned_part;
use sql_syntax::nextval::nextval_of;
use sql_syntax::walk;
use sql_syntax::{Name, PUBLIC_SCHEMA, parts};
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, Select, SelectItem, TableFactor, TableWithJoins, With,
};

/// Returns the privileges that the caller needs. Privileges for schema changes are checked when the change is applied.
///
/// Errors: `Internal`, which no statement causes.
pub(super) fn required_rights(statement: &Statement, schema: &dyn Schema) -> Result<Vec<RequiredRights>> {
    let mut needs = PrivilegeCollector { schema, found: Vec::new() };
    needs.statement(statement)?;
    Ok(needs.found)
}

struct PrivilegeCollector<'a> {
    schema: &'a dyn Schema,
    found: Vec<RequiredRights>,
}

impl PrivilegeCollector<'_> {
    fn add(&mut self, on: PrivilegeTarget, rights: Rights) {
        match self.found.iter_mut().find(|need| need.on == on) {
            Some(need) => need.rights = need.rights.with(rights),
            None => self.found.push(RequiredRights { on, rights }),
        }
    }

    fn statement(&mut self, statement: &Statement) -> Result<()> {
        match statement {
            Statement::Query(query) => self.query(query),
            Statement::Explain { statement, .. } => self.statement(statement),
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => self.update(update),
            Statement::Delete(delete) => self.delete(delete),
            Statement::Compound(compound) => {
                let definitions = Definitions::new(compound, self.schema);
                (0..compound.parts.len()).try_for_each(|at| self.statement(&definitions.statement(at)?))
            }
            Statement::Transaction { statements, .. } => {
                statements.iter().try_for_each(|statement| self.statement(statement))
            }
            Statement::Schema(schema) => {
                schema.copied_tables.iter().for_each(|it| self.add(PrivilegeTarget::Table(it.clone()), Rights::SELECT));
                schema.actions.iter().try_for_each(|action| match action {
                    SchemaAction::CreateTableAs { query, .. } => self.query(query),
                    _ => Ok(()),
                })
            }
            Statement::Copy(copy) => {
                self.add(table(&copy.table), Rights::INSERT);
                Ok(())
            }
            Statement::Maintenance(_) | Statement::SetConstraints(_) => Ok(()),
            Statement::Channel(_) => Ok(()),
            // Any of several privileges will do, so the execution checks them.
            Statement::LockTables { .. } => Ok(()),
            Statement::Access(_) | Statement::Database(_) | Statement::Placement(_) | Statement::Do(_) => Ok(()),
            Statement::Call(call) => {
                for name in overloads::admitted_procedures(call, self.schema) {
                    self.add(PrivilegeTarget::Routine(name), Rights::EXECUTE);
                }
                self.expressions(None, &[], None, call.arguments.iter().map(|(_, value)| value).collect())
            }
        }
    }

    fn query(&mut self, query: &Query) -> Result<()> {
        for function in function::called_functions(query, self.schema)? {
            self.add(PrivilegeTarget::Routine(function.name), Rights::EXECUTE);
        }
        let mut query = query.clone();
        views::walk_tables(&mut query, |_, name| {
            if self.schema.system_columns(PUBLIC_SCHEMA, &name).is_none() {
                self.add(PrivilegeTarget::Table(name), Rights::SELECT);
            }
            Ok(())
        })?;
        walk::change(&mut query, &mut SequencesAndLocks(self))
    }

    /// Collects the privileges for expressions that can see these tables and common table expressions.
    fn expressions(
        &mut self,
        with: Option<&With>,
        from: &[TableWithJoins],
        returning: Option<&Vec<SelectItem>>,
        expressions: Vec<&Expr>,
    ) -> Result<()> {
        let mut items = returning.cloned().unwrap_or_default();
        items.extend(expressions.into_iter().cloned().map(SelectItem::UnnamedExpr));
        if items.is_empty() && from.is_empty() && with.is_none() {
            return Ok(());
        }
        let query = Query { with: with.cloned(), ..parts::select(items, from.to_vec(), None) };
        self.query(&query)
    }

    fn insert(&mut self, insert: &Insert) -> Result<()> {
        let mut rights = Rights::INSERT;
        let mut assigned: Vec<&Expr> = Vec::new();
        match &insert.on_conflict {
            OnConflict::Fail | OnConflict::Skip => {}
            OnConflict::Replace => rights = rights.with(Rights::UPDATE),
            OnConflict::Update { assignments, selection } => {
                rights = rights.with(Rights::UPDATE).with(Rights::SELECT);
                assigned.extend(values(assignments).chain(selection.as_deref()));
            }
        }
        if returns_column(insert.returning.as_deref()) {
            rights = rights.with(Rights::SELECT);
        }
        // Tasks are authorized one by one, according to their handlers.
        if !is_task_insert(insert, self.schema) {
            self.add(table(&insert.table), rights);
        }
        match &insert.source {
            InsertSource::Defaults => {}
            InsertSource::Values(rows) => {
                assigned.extend(rows.iter().flatten().flatten().filter(|value| !matches!(value, Expr::Value(_))))
            }
            InsertSource::Query(query) => self.query(query)?,
        }
        self.expressions(None, &[], insert.returning.as_ref(), assigned)
    }

    fn update(&mut self, update: &Update) -> Result<()> {
        let assigned: Vec<&Expr> = values(&update.assignments).collect();
        let reads = has_name(&update.selection)
            || returns_column(update.returning.as_deref())
            || assigned.iter().any(|value| assignment_reads(value))
            || may_read_target(&update.from)?;
        self.add(table(&update.table), if reads { Rights::UPDATE.with(Rights::SELECT) } else { Rights::UPDATE });
        let expressions = assigned.into_iter().chain(&update.selection).collect();
        self.expressions(update.with.as_ref(), &update.from, update.returning.as_ref(), expressions)
    }

    fn delete(&mut self, delete: &Delete) -> Result<()> {
        let reads = has_name(&delete.selection)
            || returns_column(delete.returning.as_deref())
            || may_read_target(&delete.using)?;
        self.add(table(&delete.table), if reads { Rights::DELETE.with(Rights::SELECT) } else { Rights::DELETE });
        let expressions = delete.selection.iter().collect();
        self.expressions(delete.with.as_ref(), &delete.using, delete.returning.as_ref(), expressions)
    }
}

fn table(name: &Name) -> PrivilegeTarget {
    PrivilegeTarget::Table(name.text.clone())
}

fn values(assignments: &[Assignment]) -> impl Iterator<Item = &Expr> {
    assignments.iter().filter_map(|(_, value)| value.as_ref())
}

fn returns_column(returning: Option<&[SelectItem]>) -> bool {
    returning.unwrap_or_default().iter().any(|item| match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => has_name(expr),
        _ => true,
    })
}

/// Like `has_name`, for a value of SET. The array of `SET a[i] = x` is only written.
fn assignment_reads(value: &Expr) -> bool {
    let Expr::Function(call) = value else { return has_name(value) };
    let (FunctionArguments::List(list), true) = (&call.args, is_assigned_part(value)) else { return has_name(value) };
    list.args.iter().enumerate().any(|(at, argument)| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Identifier(_) | Expr::CompoundIdentifier(_))) => at > 0,
        FunctionArg::Unnamed(FunctionArgExpr::Expr(operand)) => assignment_reads(operand),
        _ => true,
    })
}

/// Whether a part of a statement may read a column, by its name or as `table.*`.
fn has_name(tree: &impl walk::Tree) -> bool {
    struct Finder(bool);
    impl walk::ReadingVisitor for Finder {
        fn enter_select(&mut self, select: &Select) -> Result<()> {
            self.0 |= select.projection.iter().any(|item| matches!(item, SelectItem::QualifiedWildcard(..)));
            Ok(())
        }

        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            let is_row = |arg: &FunctionArg| {
                let (FunctionArg::Unnamed(arg) | FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. }) =
                    arg;
                matches!(arg, FunctionArgExpr::QualifiedWildcard(_))
            };
            self.0 |= match expr {
                Expr::Identifier(_) | Expr::CompoundIdentifier(_) | Expr::QualifiedWildcard(..) => true,
                Expr::Function(call) => {
                    matches!(&call.args, FunctionArguments::List(list) if list.args.iter().any(is_row))
                }
                _ => false,
            };
            Ok(())
        }
    }
    let mut finder = Finder(false);
    let _ = walk::read(tree, &mut finder);
    finder.0
}

/// Whether FROM of an UPDATE, or USING of a DELETE, may read the changed table: lateral items can see it.
fn may_read_target(from: &[TableWithJoins]) -> Result<bool> {
    struct Finder(bool);
    impl walk::RewritingVisitor for Finder {
        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            self.0 |= !matches!(
                factor,
                TableFactor::Table { args: None, .. }
                    | TableFactor::Derived { lateral: false, .. }
                    | TableFactor::NestedJoin { .. }
            );
            Ok(())
        }
    }
    let mut lateral = Finder(false);
    for item in from {
        walk::change(&mut item.clone(), &mut lateral)?;
    }
    Ok(lateral.0 && from.iter().any(has_name))
}

/// The sequences that `nextval` names, and the tables whose rows are locked.
struct SequencesAndLocks<'n, 'a>(&'n mut PrivilegeCollector<'a>);

impl walk::RewritingVisitor for SequencesAndLocks<'_, '_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        if !query.locks.is_empty() {
            // An invalid clause locks nothing, and its execution reports the error.
            for target in locked_tables(query, NameResolver { schema: self.0.schema, text: "" }).unwrap_or_default() {
                self.0.add(PrivilegeTarget::Table(target.table.name.clone()), target.rights());
            }
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(sequence) = nextval_of(expr) {
            self.0.add(PrivilegeTarget::Sequence(sequence), Rights::USAGE);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parse;
    use sql::testing::MemoryCluster;

    fn needed(text: &str) -> String {
        let statement = parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).statement;
        let mut needs: Vec<String> = required_rights(&statement, &*MemoryCluster::new(1).node(0).schema())
            .unwrap()
            .into_iter()
            .map(|need| format!("{} {}", need.on.to_string().replace('"', "").replace("table ", ""), need.rights))
            .collect();
        needs.sort();
        needs.join("; ")
    }

    #[test]
    fn a_name_in_an_unknown_schema_is_refused() {
        let schema = MemoryCluster::new(1).node(0).schema();
        for name in ["hr.t", "\"PUBLIC\".t", "db.public.t", "\"pico$whole\".t"] {
            let needs =
                parse(&format!("SELECT * FROM {name}")).and_then(|parsed| required_rights(&parsed.statement, &*schema));
            assert_eq!(needs.unwrap_err().code, model::Code::NoSuchTable, "{name}");
        }
    }

    #[test]
    fn every_table_reference_requires_a_privilege() {
        for (text, needs) in [
            ("SELECT 1", ""),
            ("SELECT * FROM t", "t SELECT"),
            ("SELECT * FROM public.t", "t SELECT"),
            ("SELECT * FROM \"T\" AS u", "T SELECT"),
            ("SELECT (SELECT max(a) FROM t)", "t SELECT"),
            ("SELECT 1 WHERE EXISTS (SELECT 1 FROM t JOIN (u CROSS JOIN v) ON true)", "t SELECT; u SELECT; v SELECT"),
            ("SELECT 1 FROM t, LATERAL (SELECT * FROM u) x ORDER BY (SELECT a FROM v)", "t SELECT; u SELECT; v SELECT"),
            ("WITH c AS (SELECT * FROM t) SELECT * FROM c", "t SELECT"),
            ("WITH t AS (SELECT * FROM t) SELECT * FROM t", "t SELECT"),
            ("WITH t AS (SELECT 1) SELECT * FROM public.t", "t SELECT"),
            ("WITH RECURSIVE r AS (SELECT 1 AS n UNION ALL SELECT n + 1 FROM r) SELECT * FROM r", ""),
            ("SELECT 1 FROM t UNION SELECT 1 FROM u EXCEPT SELECT 1 FROM v", "t SELECT; u SELECT; v SELECT"),
            ("SELECT CASE WHEN 1 IN (SELECT a FROM t) THEN (SELECT a FROM u) END", "t SELECT; u SELECT"),
            (
                "SELECT a FROM t GROUP BY a HAVING a > (SELECT 1 FROM u) LIMIT (SELECT 1 FROM v)",
                "t SELECT; u SELECT; v SELECT",
            ),
            ("EXPLAIN SELECT * FROM t", "t SELECT"),
            ("INSERT INTO t VALUES (1)", "t INSERT"),
            ("INSERT INTO t VALUES ((SELECT a FROM u)) RETURNING a", "t SELECT, INSERT; u SELECT"),
            ("INSERT INTO t SELECT * FROM u", "t INSERT; u SELECT"),
            ("INSERT INTO t VALUES (1) ON CONFLICT DO REPLACE", "t INSERT, UPDATE"),
            ("INSERT INTO t VALUES (nextval('s'))", "sequence s USAGE; t INSERT"),
            (
                "INSERT INTO t (a) VALUES (1) ON CONFLICT (a) DO UPDATE SET b = (SELECT 1 FROM u)",
                "t SELECT, INSERT, UPDATE; u SELECT",
            ),
            ("UPDATE t SET a = 1", "t UPDATE"),
            ("UPDATE t SET a = a + 1", "t SELECT, UPDATE"),
            ("UPDATE t SET a = (SELECT 1 FROM u) FROM v WHERE t.a = v.a", "t SELECT, UPDATE; u SELECT; v SELECT"),
            ("UPDATE t SET a = json_build_array(t.*)", "t SELECT, UPDATE"),
            ("UPDATE t SET a = (SELECT t.*)", "t SELECT, UPDATE"),
            ("UPDATE t SET a = 1 FROM u JOIN v ON u.a = v.a", "t UPDATE; u SELECT; v SELECT"),
            ("UPDATE t SET a = 1 FROM LATERAL (SELECT t.b) x", "t SELECT, UPDATE"),
            ("DELETE FROM t USING unnest(ARRAY[t.a]) x", "t SELECT, DELETE"),
            ("SELECT * FROM information_schema.tables", ""),
            ("DELETE FROM t", "t DELETE"),
            ("WITH w AS (SELECT * FROM u) DELETE FROM t USING w WHERE t.a = w.a", "t SELECT, DELETE; u SELECT"),
            ("DELETE FROM t RETURNING (SELECT a FROM u)", "t SELECT, DELETE; u SELECT"),
            ("DELETE FROM t WHERE true RETURNING 1", "t DELETE"),
            ("DELETE FROM t RETURNING *", "t SELECT, DELETE"),
            ("UPDATE t SET a[2] = 3", "t UPDATE"),
            ("UPDATE t SET a[2] = b", "t SELECT, UPDATE"),
            ("WITH d AS (DELETE FROM t) SELECT 1", "t DELETE"),
            ("WITH t AS (DELETE FROM t RETURNING a) INSERT INTO u SELECT a FROM t", "t SELECT, DELETE; u INSERT"),
            ("WITH d AS (DELETE FROM t USING u), u AS (SELECT * FROM v) SELECT 1", "t DELETE; u SELECT; v SELECT"),
            ("MERGE INTO t USING u ON t.a = u.a WHEN MATCHED THEN DELETE", "t SELECT, DELETE; u SELECT"),
            ("CREATE TABLE t AS SELECT a FROM u", "u SELECT"),
            (
                "BEGIN; UPDATE t SET a = 1 WHERE id = 1; DELETE FROM u WHERE id = 1; COMMIT",
                "t SELECT, UPDATE; u SELECT, DELETE",
            ),
        ] {
            assert_eq!(needed(text), needs, "{text}");
        }
    }
}
