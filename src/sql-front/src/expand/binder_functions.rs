//! The calls of the built-in functions that only the binder has, such as `trim_scale`.
//!
//! The parser puts `public` before their names, as before those of users' functions, and so they are stored.

use model::namespace::CATALOG_SCHEMA;
use model::{Extension, Result};
use sql_cluster::Schema;
use sql_syntax::extension_calls::function_name_in_public_schema;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Expr, Ident, ObjectName, TableFactor};

pub(crate) fn is_binder_function(name: &str) -> bool {
    !is_callable_by_users(name)
        && scalar::builtins().by_name(name).next().is_some()
        && Extension::of_function(name).is_none()
}

/// Removes their schema. `is_called` takes the catalog's name of a user's function, and tells whether the tree calls
/// it. Returns whether anything has changed.
pub(crate) fn unqualify(
    tree: &mut impl walk::Tree,
    is_called: &dyn Fn(&str) -> bool,
    schema: &dyn Schema,
) -> Result<bool> {
    let is_users = |name: &str| schema.routines_named(name).iter().any(|it| is_called(&it.name));
    rename(tree, &|name| (!is_users(name)).then(|| vec![Ident::new(name)]))
}

/// Keeps a user's function that is newer than a stored tree from taking its calls.
pub(crate) fn pin(tree: &mut impl walk::Tree, is_called: &dyn Fn(&str) -> bool, schema: &dyn Schema) -> Result<()> {
    let is_contested = |name: &str| {
        let namesakes = schema.routines_named(name);
        !namesakes.is_empty() && !namesakes.iter().any(|it| is_called(&it.name))
    };
    rename(tree, &|name| is_contested(name).then(|| vec![Ident::new(CATALOG_SCHEMA), Ident::new(name)])).map(|_| ())
}

type NewName<'a> = &'a dyn Fn(&str) -> Option<Vec<Ident>>;

fn rename(tree: &mut impl walk::Tree, new_name: NewName<'_>) -> Result<bool> {
    let mut renamer = Renamer { new_name, has_changed: false };
    walk::change(tree, &mut renamer).map(|()| renamer.has_changed)
}

struct Renamer<'a> {
    new_name: NewName<'a>,
    has_changed: bool,
}

impl Renamer<'_> {
    fn rename(&mut self, written: &mut ObjectName) {
        let name = function_name_in_public_schema(written).filter(|(name, _)| is_binder_function(name));
        if let Some(new) = name.and_then(|(name, _)| (self.new_name)(&name)) {
            (*written, self.has_changed) = (new.into(), true);
        }
    }
}

impl RewritingVisitor for Renamer<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } = factor {
            self.rename(name);
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Function(call) = expr {
            self.rename(&mut call.name);
        }
        Ok(())
    }
}
