//! Turns CREATE and DROP EXTENSION into schema changes, and checks the dependencies of tables and views on extensions.
//!
//! They are read from the SQL text, which the catalog cannot do. A definition that wins a race with DROP EXTENSION does
//! no harm: a stored expression is evaluated without the catalog, and a view works again after CREATE EXTENSION.

use crate::parse::parse_stored;
use crate::program::parse_text;
use crate::statement::Statement;
use model::domain::Domain;
use model::extension::missing_error;
use model::{
    Alteration, Code, CompiledExpression, Error, Extension, Generated, Result, SchemaChange, Table, View, sqlstate,
};
use sql_cluster::Schema;
use sql_syntax::Name;
use sql_syntax::extension_calls::ExtensionCall;
use sql_syntax::walk;
use sqlparser::ast::Expr;

/// Checks that the extensions whose functions a change of a table calls are installed.
///
/// Errors: `NoSuchFunction`.
pub(super) fn check_installed(change: &SchemaChange, schema: &dyn Schema) -> Result<()> {
    let mut programs = change.parts().iter().flat_map(programs_of_change);
    programs.try_for_each(|program| walk::read(&parse_text(program), &mut Calls(&|it| schema.has_extension(it))))
}

/// Errors: `AlreadyExists`. It is not left to the catalog, so that IF NOT EXISTS of `plpgsql` works before format 11.
pub(super) fn create_extension(extension: Extension, schema: &dyn Schema) -> Result<SchemaChange> {
    if schema.has_extension(extension) {
        let message = format!("{extension} exists already");
        return Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_OBJECT, message));
    }
    Ok(SchemaChange::CreateExtension { extension })
}

/// Builds the schema change for DROP EXTENSION.
///
/// Errors: `NoSuchFunction` if it is not installed; `InUse`.
pub(super) fn drop_extension(name: &Name, schema: &dyn Schema) -> Result<SchemaChange> {
    let installed = Extension::from_name(&name.text).filter(|extension| schema.has_extension(*extension));
    let extension = installed.ok_or_else(|| missing_error(&name.text))?;
    let remains = |other: Extension| other != extension;
    let program_uses = |program: &CompiledExpression| walk::read(&parse_text(program), &mut Calls(&remains)).is_err();
    let view_uses = |view: &View| match parse_stored(&view.text) {
        Ok(Statement::Query(query)) => walk::read(&query, &mut Calls(&remains)).is_err(),
        _ => false,
    };
    let mut tables = schema.table_names().into_iter().filter_map(|name| schema.table(&name));
    let table = tables.find(|table| programs_of_table(table).into_iter().any(program_uses));
    let user = table.map(|table| format!("table \"{}\"", table.name)).or_else(|| {
        schema.views().into_iter().find(|view| view_uses(view)).map(|view| format!("view \"{}\"", view.name))
    });
    let Some(user) = user else { return Ok(SchemaChange::DropExtension { extension }) };
    Err(Error::new(Code::InUse, format!("{extension} cannot be dropped: {user} calls its functions"))
        .with_hint("drop the default, the constraint or the view first"))
}

/// Fails at the first call of a function whose extension does not pass the test.
struct Calls<'a>(&'a dyn Fn(Extension) -> bool);

impl walk::ReadingVisitor for Calls<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        ExtensionCall::of(expr).map_or(Ok(()), |call| call.check_installed(self.0))
    }
}

fn computed(default: Option<&Generated>) -> Option<&CompiledExpression> {
    if let Some(Generated::Computed(program)) = default { Some(program) } else { None }
}

pub(super) fn programs_of_table(table: &Table) -> Vec<&CompiledExpression> {
    let defaults = table.columns.iter().filter_map(|column| computed(column.generated.as_ref()));
    defaults.chain(table.row_expressions()).collect()
}

pub(super) fn programs_of_domain(domain: &Domain) -> Vec<&CompiledExpression> {
    domain.checks.iter().map(|check| &check.program).chain(computed(domain.generated.as_ref())).collect()
}

pub(super) fn programs_of_change(change: &SchemaChange) -> Vec<&CompiledExpression> {
    match change {
        SchemaChange::CreateTable { table } => programs_of_table(table),
        SchemaChange::CreateIndex { index, .. } => index.expressions().collect(),
        SchemaChange::AlterTable { alteration, .. } => Vec::from_iter(match alteration {
            Alteration::AddCheck { check } => Some(&check.program),
            Alteration::AddColumn { column, .. } => computed(column.generated.as_ref()),
            Alteration::AddFilledColumn { values, .. } => Some(values),
            Alteration::SetDefault { generated, .. } => computed(generated.as_ref()),
            Alteration::Convert { using, .. } => Some(using),
            _ => None,
        }),
        _ => Vec::new(),
    }
}
