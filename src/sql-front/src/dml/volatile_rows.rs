//! Makes all columns of `SET (a, b) = (SELECT ... ORDER BY random() LIMIT 1)` read the same row.
//!
//! Each column has a copy of the query (`parse::assigned_rows`). A volatile one becomes a WITH query, which runs once.

use crate::dml::DmlExecution;
use crate::expand::{nextval, views};
use crate::parse::assigned_rows::{ROW_RELATION, check_copies_agree, copies_may_differ, whole_query};
use model::Result;
use sql_cluster::Schema;
use sql_syntax::parts::{self, alias, attach_with};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{Cte, Expr, SetExpr, TableAlias, With};

impl DmlExecution<'_> {
    /// Moves the query of a value into `with`, if it must run once.
    ///
    /// Errors: `Unsupported` if it also reads the changed row.
    pub(super) fn share_volatile_row(
        &self,
        value: &mut Expr,
        with: &mut Option<With>,
        schema: &dyn Schema,
    ) -> Result<()> {
        let Some((query, row, _)) = whole_query(value).filter(|(query, ..)| copies_may_differ(query, Some(schema)))
        else {
            return Ok(());
        };
        let (query, row) = (Box::new(query.clone()), row.clone());
        let mut alone = attach_with(query.clone(), with.clone());
        let expanded = views::expand(&mut alone, schema).and_then(|()| nextval::stub_nextval(&mut alone, schema));
        if expanded.and_then(|()| self.engine.check_names(schema, &mut alone)).is_err() {
            return check_copies_agree(value);
        }
        let empty = || With { with_token: AttachedToken::empty(), recursive: false, cte_tables: Vec::new() };
        let ctes = &mut with.get_or_insert_with(empty).cte_tables;
        let known = ctes.iter().position(|cte| cte.alias.name.value.starts_with(ROW_RELATION) && cte.query == query);
        let name = format!("{ROW_RELATION}{}", known.unwrap_or(ctes.len()));
        if known.is_none() {
            let (alias, closing_paren_token) =
                (TableAlias { columns: row.columns, ..alias(&name) }, AttachedToken::empty());
            ctes.push(Cte { alias, query, from: None, materialized: None, closing_paren_token });
        }
        if let Expr::Subquery(outer) = value
            && let SetExpr::Select(select) = &mut *outer.body
        {
            select.from = vec![parts::table(&[&name], ROW_RELATION)];
        }
        Ok(())
    }
}
