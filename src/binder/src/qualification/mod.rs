//! Writes out the meaning of a query's names, so that it can be stored as a view: see `sql_syntax::qualified`.
//!
//! The binder takes `notes` while it binds the query, and `rewrite` then edits the syntax tree by them. So a view
//! resolves its names exactly as the same query does.
//!
//! | as written | as stored |
//! |---|---|
//! | `SELECT * FROM t JOIN u USING (a)` | `SELECT t.a, t.b, u.c FROM t JOIN u ON t.a = u.a` |
//! | `SELECT to_json(t) FROM t` | `SELECT to_json(t.*) AS to_json FROM t` |
//! | `SELECT (SELECT max(a) FROM t) FROM t` | `SELECT (SELECT max(t_1.a) AS max FROM t AS t_1) AS max FROM t` |

mod items;
mod notes;
mod rewrite;

pub use items::Origin;
pub use notes::{Meaning, Notes, address};

use crate::queries::NamedFactor;
use crate::scope::FromItem;
use crate::{Binder, Catalog};
use items::{DistinctNames, ItemKind, column_aliases};
use model::Result;
use postgres::values::Style;
use sql_syntax::parts::{alias, column, derived_table, select, without_joins};
use sql_syntax::qualified::QualifiedQuery;
use sqlparser::ast::{ObjectName, Query, SelectItem, TableAlias, TableFactor};

/// Qualifies a query in place.
///
/// Errors: as `Binder::bind_query`.
pub fn qualify(query: &mut Query, catalog: &dyn Catalog, style: &Style) -> Result<QualifiedQuery> {
    let mut binder = Binder { notes: Some(Box::default()), ..Binder::new(catalog, style, Vec::new()) };
    let names: Vec<String> = binder.typed_query(query)?.outputs.into_iter().map(|output| output.name).collect();
    let mut notes = binder.notes.unwrap_or_default();
    let (mut item_names, calls) = (notes.items.give_distinct_names(), std::mem::take(&mut notes.calls));
    rewrite::apply(query, *notes)?;
    let distinct = DistinctNames::of(&names);
    if distinct != names {
        let item = item_names.take("query");
        let outputs = distinct.iter().map(|name| SelectItem::UnnamedExpr(column(&item, name))).collect();
        let rows = derived_table(query.clone(), TableAlias { columns: column_aliases(&distinct), ..alias(&item) });
        *query = select(outputs, vec![without_joins(rows)], None);
    }
    Ok(QualifiedQuery { columns: distinct.into_iter().zip(names).collect(), calls })
}

impl Binder<'_> {
    /// Does nothing unless the query is being qualified.
    pub(crate) fn note(&mut self, add: impl FnOnce(&mut Notes)) {
        if let Some(notes) = &mut self.notes {
            add(notes);
        }
    }

    /// Returns the kind of an item whose alias is not applied yet, and the table that it names.
    pub(crate) fn source_of_item(
        &self,
        factor: &TableFactor,
        item: &FromItem,
        notes: &Notes,
    ) -> Result<(ItemKind, Option<ObjectName>)> {
        let table = match self.named_factor(factor)? {
            Some(NamedFactor::Table { name, .. }) => Some(name),
            _ => None,
        };
        let columns = item.columns.iter().chain(&item.system_columns);
        let kind = match factor {
            _ if item.stored_name.is_some() => ItemKind::Stored(columns.map(|it| it.name.clone()).collect()),
            TableFactor::NestedJoin { .. } => ItemKind::Join(columns.filter_map(|it| notes.origin(it.id)).collect()),
            _ if table.is_some() || matches!(factor, TableFactor::Derived { .. }) => ItemKind::Query,
            _ => ItemKind::Function,
        };
        Ok((kind, table))
    }
}
