//! Lets views follow the renames of what they read, and hold only the columns that they read.
//!
//! `qualified_views` answers both questions for the views of the binder. For the others the engine's name resolution
//! does, once the table has a list of column aliases. To rename `a` to `b`, `SELECT t.a FROM t AS t (a)` is resolved in
//! the new schema, which gives `SELECT t.b AS a FROM t`. A view reads `a` if it cannot be resolved with another alias in
//! that place.

use super::qualified_views::{ChangedColumn, ColumnUse, Findings, follow_column};
use crate::expand::views::{parse_view_query, walk_tables};
use crate::queries::QueryEngine;
use model::view_readers::{ReadersChange, ViewQuery};
use model::{Alteration, Code, Error, PrivilegeTarget, Result, SchemaChange, Table, Value, View, sqlstate};
use sql_cluster::{Cluster, Schema};
use sql_syntax::parts::{alias, quoted};
use sql_syntax::printing::to_sql;
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, literal};
use sqlparser::ast::{Expr, ObjectName, Query, Select, TableAliasColumnDef, TableFactor, TableWithJoins};
use std::collections::BTreeSet;
use std::sync::Arc;

/// An alias that no text can name.
const UNREACHABLE_NAME: &str = "\0";

/// The effect of a change on the views that read its relation.
#[derive(Clone, Copy)]
enum Effect<'c> {
    Renames { to: &'c str },
    RenamesColumn { from: &'c str, to: &'c str },
    DropsColumn(&'c str),
    ConvertsColumn(&'c str),
}

impl<'c> Effect<'c> {
    fn of(change: &'c SchemaChange) -> Option<Self> {
        match change {
            SchemaChange::RenameView { to, .. } => Some(Self::Renames { to }),
            SchemaChange::AlterTable { alteration, .. } => match alteration {
                Alteration::RenameTable { to } => Some(Self::Renames { to }),
                Alteration::RenameColumn { from, to, .. } => Some(Self::RenamesColumn { from, to }),
                Alteration::DropColumn { column } => Some(Self::DropsColumn(column)),
                Alteration::Convert { column, .. } => Some(Self::ConvertsColumn(column)),
                _ => None,
            },
            _ => None,
        }
    }
}

/// Extends the change of one statement by those of the views that read its relation. With `cascade`, views that read
/// a dropped column are dropped.
///
/// Errors: `InUse`; those of the change.
pub(crate) fn with_readers(
    change: SchemaChange,
    cascade: bool,
    schema: &Arc<dyn Schema>,
    engine: &dyn QueryEngine,
) -> Result<SchemaChange> {
    let first = change.parts().iter().find(|part| Effect::of(part).is_some());
    let Some(relation) = first.filter(|_| schema.supports_format_20()).map(SchemaChange::object_name) else {
        return Ok(change);
    };
    let all = schema.views();
    let mut views: Vec<&View> =
        all.iter().map(|it| &**it).filter(|it| it.uses.iter().any(|it| it == relation)).collect();
    if views.is_empty() {
        return Ok(change);
    }
    schema.require_ownership(&PrivilegeTarget::Table(relation.to_owned()))?;
    let own_parts = change.parts().iter().filter(|part| part.object_name() == relation);
    let effects: Vec<Effect<'_>> = own_parts.filter_map(Effect::of).collect();
    let readers = Readers { relation, table: schema.table(relation), schema: &**schema, engine };
    let broken = readers.broken_views(&views, &effects, cascade)?;
    let (mut changes, dropped) = drop_views(broken, &all);
    views.retain(|view| !dropped.contains(&&view.name));

    let detached = ReadersChange::Detach(views.iter().map(|view| (view.name.clone(), view.fingerprint())).collect());
    changes.push(SchemaChange::Readers { relation: relation.to_owned(), change: detached });
    changes.extend_from_slice(change.parts());
    let after = schema.with_change(&SchemaChange::Batch { changes: changes.clone(), based_on: Vec::new() })?;
    let attached = views.iter().map(|view| Ok((view.name.clone(), readers.new_query(view, effects[0], &*after)?)));
    let new_name = if let Effect::Renames { to } = effects[0] { to } else { relation };
    let attached = ReadersChange::Attach(attached.collect::<Result<_>>()?);
    changes.push(SchemaChange::Readers { relation: new_name.to_owned(), change: attached });
    Ok(super::constraints::version_checked_batch(changes, &**schema))
}

/// Whether a refused change must be built again, because its relation has got its first reader meanwhile.
pub(crate) fn is_outdated(change: &SchemaChange, cluster: &dyn Cluster) -> bool {
    // The earlier parts of a batch may drop views or reuse names, so only its first relation is sure to be meant.
    let mut own_parts = change.parts().iter().take_while(|part| part.object_name() == change.object_name());
    if change.needs_format_20() || !own_parts.any(|part| Effect::of(part).is_some()) {
        return false;
    }
    let newest = cluster.admit(&|_| Ok(Vec::new())).map(|()| cluster.schema());
    let reads = |view: &Arc<View>| view.uses.iter().any(|used| used == change.object_name());
    newest.is_ok_and(|schema| schema.supports_format_20() && schema.views().iter().any(reads))
}

/// Returns the changes that drop views with all that read them, and the names of both.
pub(super) fn drop_views<'v>(names: Vec<&'v String>, all: &'v [Arc<View>]) -> (Vec<SchemaChange>, Vec<&'v String>) {
    let readers = all_readers(names.clone(), all);
    // A view that reads another one of them is dropped with that.
    let roots = names.iter().filter(|name| !readers.contains(*name));
    let changes = roots.map(|name| SchemaChange::DropView { view: String::clone(name), cascade: true }).collect();
    (changes, names.into_iter().chain(readers).collect())
}

/// The names of the views that read any of these relations, directly or through other views.
fn all_readers<'v>(mut left: Vec<&'v String>, all: &'v [Arc<View>]) -> BTreeSet<&'v String> {
    let mut readers = BTreeSet::new();
    while let Some(read) = left.pop() {
        let reading = all.iter().filter(|view| view.uses.contains(read)).map(|view| &view.name);
        left.extend(reading.filter(|name| readers.insert(*name)));
    }
    readers
}

/// Errors: `InUse` if a view groups whole rows of the table. Only the primary key can make that valid.
pub(super) fn check_needs_no_key(table: &Table, schema: &dyn Schema) -> Result<()> {
    for view in schema.views().iter().filter(|view| view.is_qualified() && view.uses.contains(&table.name)) {
        let any =
            ChangedColumn { table: &table.name, name: UNREACHABLE_NAME, new_name: UNREACHABLE_NAME, functions: &[] };
        if let Findings { reads_row: true, has_group_by: true, .. } = follow_column(&mut *parse_view_query(view)?, any)?
        {
            let message = format!("view \"{}\" groups the rows of \"{}\" by their primary key", view.name, table.name);
            return Err(Error::new(Code::InUse, message).with_hint("drop the view first and recreate it afterwards"));
        }
    }
    Ok(())
}

/// The parts of a stored query that name resolution cannot see through.
#[derive(Default)]
struct Contents {
    strings: Vec<String>,
    /// Whether it may list all columns of a table in place of a whole row, or of a join with an alias.
    may_list_all_columns: bool,
}

impl ReadingVisitor for Contents {
    fn enter_select(&mut self, select: &Select) -> Result<()> {
        self.may_list_all_columns |= select.from.iter().any(has_subquery);
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        match (expr, literal::constant_value(expr)) {
            (_, Some(Ok(Value::Text(string)))) => self.strings.push(string),
            (Expr::Tuple(_), _) => self.may_list_all_columns = true,
            (Expr::Function(call), _) => {
                let name = call.name.0.last().and_then(|it| it.as_ident()).map(|it| it.value.as_str());
                self.may_list_all_columns |= matches!(name, Some("struct" | "to_json"));
            }
            _ => {}
        }
        Ok(())
    }
}

fn has_subquery(tables: &TableWithJoins) -> bool {
    let mut factors = tables.joins.iter().map(|join| &join.relation).chain([&tables.relation]);
    factors.any(|factor| !matches!(factor, TableFactor::Table { args: None, .. }))
}

impl Contents {
    fn of(view: &View) -> Result<Self> {
        let mut contents = Self::default();
        walk::read(&*parse_view_query(view)?, &mut contents).map(|()| contents)
    }

    /// Whether the query may turn a whole row with this column into JSON.
    fn has_json_key(&self, column: &str) -> bool {
        let mut key = String::new();
        model::json::write_string(column, &mut key);
        self.strings.iter().any(|string| string.strip_suffix(':').is_some_and(|it| it.ends_with(&key)))
    }

    fn may_name(&self, relation: &str) -> bool {
        let plain = |name: &str| name.replace('"', "").trim().to_lowercase();
        self.strings.iter().any(|string| plain(string).ends_with(&plain(relation)))
    }
}

struct Readers<'a> {
    relation: &'a str,
    /// None if the relation is a view.
    table: Option<Arc<Table>>,
    /// The schema before the change.
    schema: &'a dyn Schema,
    engine: &'a dyn QueryEngine,
}

impl Readers<'_> {
    /// The views that read a column which is dropped with CASCADE.
    fn broken_views<'v>(&self, views: &[&'v View], effects: &[Effect<'_>], cascade: bool) -> Result<Vec<&'v String>> {
        let mut broken = Vec::new();
        for view in views {
            for effect in effects {
                broken.extend(self.must_drop(view, *effect, cascade)?.then_some(&view.name));
            }
        }
        broken.dedup();
        Ok(broken)
    }

    /// Errors: `InUse` if the view can neither follow the change nor be dropped with it.
    fn must_drop(&self, view: &View, effect: Effect<'_>, cascade: bool) -> Result<bool> {
        let (contents, own_name) = (Contents::of(view)?, self.schema.split_name(self.relation).1);
        let error = match effect {
            Effect::DropsColumn(column) if self.reads(view, column)? => {
                // CASCADE must not drop a view that has the column only in its stored form.
                let is_named = match view.is_qualified() {
                    true => self.column_use(view, column, false)? == ColumnUse::Named,
                    false => !contents.may_list_all_columns,
                };
                let is_named = is_named || view.columns.iter().any(|(_, own)| own == column);
                let error = self.in_use_error(view, column, "dropped");
                match (is_named, cascade) {
                    (true, true) => return Ok(true),
                    (true, false) => return Err(error.with_hint("drop the view first, or both with CASCADE")),
                    (false, _) => error,
                }
            }
            Effect::ConvertsColumn(column) if self.reads(view, column)? => {
                self.in_use_error(view, column, "converted").with_sqlstate(sqlstate::FEATURE_NOT_SUPPORTED)
            }
            Effect::RenamesColumn { from, .. } if self.cannot_follow_rename(view, &contents, from)? => {
                self.in_use_error(view, from, "renamed")
            }
            Effect::Renames { .. } if self.schema.supports_format_26() => return Ok(false),
            Effect::Renames { .. } if contents.may_name(own_name) && view.text.to_lowercase().contains("regclass") => {
                let message = format!("\"{own_name}\" cannot be renamed: view \"{}\" names it in a string", view.name);
                Error::new(Code::InUse, message)
            }
            _ => return Ok(false),
        };
        Err(error.with_hint("drop the view first and recreate it afterwards"))
    }

    fn in_use_error(&self, view: &View, column: &str, verb: &str) -> Error {
        let (table, view) = (self.relation, &view.name);
        Error::new(
            Code::InUse,
            format!("column \"{column}\" of \"{table}\" cannot be {verb}: view \"{view}\" reads it"),
        )
    }

    /// Returns the query of a qualified view with another name for a column, and its uses of that column.
    fn renamed(&self, view: &View, name: &str, new_name: &str) -> Result<(Box<Query>, Findings)> {
        let called: Vec<_> = view.calls.iter().filter_map(|name| self.schema.routine(name)).collect();
        let returns_row = |name: &&str| {
            called.iter().filter(|it| it.sql_name() == *name).all(|it| it.row_type_table() == Some(self.relation))
        };
        let functions: Vec<_> = called.iter().map(|it| it.sql_name()).filter(returns_row).map(str::to_owned).collect();
        let column = ChangedColumn { table: self.relation, name, new_name, functions: &functions };
        let mut query = parse_view_query(view)?;
        follow_column(&mut query, column).map(|found| (query, found))
    }

    /// `moves_others`: the change may also give the later columns other positions.
    fn column_use(&self, view: &View, column: &str, moves_others: bool) -> Result<ColumnUse> {
        let found = self.renamed(view, column, column)?.1;
        let takes_field = |it: &Findings| it.reads_field || moves_others && it.counts_fields;
        let has_rows = found.reads_row || self.calls_with_row_type(view);
        Ok(match found.is_named {
            _ if has_rows && (takes_field(&found) || self.any_reader(view, column, &takes_field)?) => ColumnUse::Hidden,
            true => ColumnUse::Named,
            false => ColumnUse::None,
        })
    }

    /// Whether a view that gets rows from this one may use the column in some way.
    fn any_reader(&self, view: &View, column: &str, uses_it: &dyn Fn(&Findings) -> bool) -> Result<bool> {
        let all = self.schema.views();
        let readers = all_readers(vec![&view.name], &all);
        for reader in all.iter().filter(|it| readers.contains(&it.name)) {
            if !reader.is_qualified() || uses_it(&self.renamed(reader, column, column)?.1) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn calls_with_row_type(&self, view: &View) -> bool {
        let mut functions = view.calls.iter().filter_map(|name| self.schema.routine(name));
        functions.any(|function| function.row_types().any(|table| table == self.relation))
    }

    fn cannot_follow_rename(&self, view: &View, contents: &Contents, column: &str) -> Result<bool> {
        Ok(match view.is_qualified() {
            true => self.column_use(view, column, false)? == ColumnUse::Hidden,
            false => contents.has_json_key(column) && self.reads(view, column)?,
        })
    }

    fn reads(&self, view: &View, column: &str) -> Result<bool> {
        // The view names the columns of such a function by their positions.
        if self.calls_with_row_type(view) {
            return Ok(true);
        }
        if view.is_qualified() {
            return Ok(self.column_use(view, column, true)? != ColumnUse::None);
        }
        let (mut query, _) = self.resolved(view)?;
        self.add_column_aliases(&mut query, Some(column))?;
        match self.engine.resolve(self.schema, &mut query) {
            Err(error) if error.code == Code::NoSuchColumn => Ok(true),
            resolved => resolved.map(|_| false),
        }
    }

    /// Returns the query of a view in the schema after the change; None if it stays as it is.
    fn new_query(&self, view: &View, effect: Effect<'_>, after: &dyn Schema) -> Result<Option<ViewQuery>> {
        let (query, columns) = match effect {
            Effect::Renames { to } => {
                let mut query = parse_view_query(view)?;
                self.rename_relation(&mut query, to)?;
                (query, view.columns.clone())
            }
            Effect::RenamesColumn { from, to } if view.is_qualified() => {
                (self.renamed(view, from, to)?.0, view.columns.clone())
            }
            Effect::RenamesColumn { .. } => {
                let (mut query, mut columns) = self.resolved(view)?;
                self.add_column_aliases(&mut query, None)?;
                self.resolve(&mut query, &mut columns, after)?;
                (query, columns)
            }
            Effect::DropsColumn(_) | Effect::ConvertsColumn(_) if view.rules.is_some() => return Ok(None),
            Effect::DropsColumn(_) | Effect::ConvertsColumn(_) => self.resolved(view)?,
        };
        let changed = View { text: to_sql(query)?, columns, ..view.clone() };
        // A view whose stored SQL does not parse could never be used.
        parse_view_query(&changed)?;
        Ok(Some(ViewQuery { text: changed.text, columns: changed.columns }))
    }

    /// The query of a view with all names in full, as the first releases did not store it, and its `View::columns`.
    fn resolved(&self, view: &View) -> Result<(Box<Query>, Columns)> {
        let (mut query, mut columns) = (parse_view_query(view)?, view.columns.clone());
        self.resolve(&mut query, &mut columns, self.schema)
            .map_err(|error| error.with_subject(format_args!("view \"{}\"", view.name)))?;
        Ok((query, columns))
    }

    /// Resolves a query, and lets `columns` follow the names of its result.
    fn resolve(&self, query: &mut Query, columns: &mut Columns, schema: &dyn Schema) -> Result<()> {
        let outputs = self.engine.resolve(schema, query)?;
        for (inner, _) in columns {
            let output = outputs.iter().find(|(_, written)| written == inner);
            *inner = output.ok_or_else(|| Error::internal("the query of a view has lost a column"))?.0.clone();
        }
        Ok(())
    }

    /// Lists the present names of the table's columns after each of its aliases, apart from `hidden`.
    fn add_column_aliases(&self, query: &mut Query, hidden: Option<&str>) -> Result<()> {
        let table = self.table.as_ref().ok_or_else(|| Error::internal("a column is changed without its table"))?;
        let names = table.visible_positions().map(|at| table.columns[at].name.as_str());
        let names = names.map(|name| quoted(if hidden == Some(name) { UNREACHABLE_NAME } else { name }));
        let columns: Vec<_> = names.map(|name| TableAliasColumnDef { name, data_type: None }).collect();
        walk_tables(query, |factor, name| {
            if let (TableFactor::Table { alias: own, .. }, true) = (factor, name == self.relation) {
                own.get_or_insert_with(|| alias(&name)).columns.clone_from(&columns);
            }
            Ok(())
        })
    }

    /// The old name stays as an alias. The new one is qualified, so that no WITH query can hide it.
    fn rename_relation(&self, query: &mut Query, to: &str) -> Result<()> {
        walk_tables(query, |factor, name| {
            if let (TableFactor::Table { name: written, alias: own, .. }, true) = (factor, name == self.relation) {
                own.get_or_insert_with(|| alias(&name));
                *written = ObjectName::from(vec![quoted(PUBLIC_SCHEMA), quoted(to)]);
            }
            Ok(())
        })
    }
}

/// See `View::columns`.
type Columns = Vec<(String, String)>;
