//! Accepts routines whose bodies name objects that do not exist yet, while `check_function_bodies` is off. `pg_dump`
//! turns it off, and writes routines before tables and in the order of their names.

use crate::exec::Execution;
use model::{Code, Extension, PrivilegeTarget, RequiredRights, Result, Rights};
use sql_cluster::Schema;
use sql_syntax::extension_calls::function_name_in_public_schema;
use sql_syntax::functions::{is_callable_by_users, is_reserved};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{Expr, ObjectName, Query, TableFactor};

impl Execution<'_> {
    pub(super) fn checks_function_bodies(&self) -> bool {
        let Some(client) = self.cluster.client_session() else { return true };
        let setting = client.variables().show("check_function_bodies");
        setting.as_deref() != Ok("off")
    }

    /// Ignores a missing object in the result of a body's check, unless bodies are to be checked.
    pub(crate) fn allow_missing_objects(&self, checked: Result<()>) -> Result<()> {
        let is_missing = |code| matches!(code, Code::NoSuchTable | Code::NoSuchColumn | Code::NoSuchFunction);
        match checked {
            Err(error) if is_missing(error.code) && !self.checks_function_bodies() => Ok(()),
            checked => checked,
        }
    }
}

/// Adds EXECUTE on the functions that a query calls and that do not exist yet. A function's needs are stored with it,
/// so its callers would otherwise never be checked for these.
pub(super) fn add_missing_functions(query: &Query, schema: &dyn Schema, needs: &mut Vec<RequiredRights>) -> Result<()> {
    walk::change(&mut query.clone(), &mut Calls { schema, needs })
}

struct Calls<'a> {
    schema: &'a dyn Schema,
    needs: &'a mut Vec<RequiredRights>,
}

impl Calls<'_> {
    fn add(&mut self, name: &ObjectName) {
        let Some((name, has_schema)) = function_name_in_public_schema(name) else { return };
        let is_of_extension = Extension::of_function(&name).is_some_and(|it| self.schema.has_extension(it));
        let is_built_in = is_of_extension || is_reserved(&name) || !has_schema && is_callable_by_users(&name);
        let on = PrivilegeTarget::Routine(name);
        if !is_built_in && self.needs.iter().all(|need| need.on != on) {
            self.needs.push(RequiredRights { on, rights: Rights::EXECUTE });
        }
    }
}

impl RewritingVisitor for Calls<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Function(function) = expr {
            self.add(&function.name);
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } = factor {
            self.add(name);
        }
        Ok(())
    }
}
