//! Turns a change of an enum or a domain into a schema change.
//!
//! The catalog knows the definitions that have a copy of a type. Those that name it in a cast are found here, from
//! their SQL text.

use crate::ddl::extensions::{programs_of_domain, programs_of_table};
use crate::ddl::function_calls::compile_default_in_place;
use crate::ddl::renamed_texts;
use crate::parse::parse_stored;
use crate::parse::tokens::current_user::CURRENT_USER;
use crate::program::user_calls::parse_inlined;
use crate::program::{parse_expression, parse_text};
use crate::statement::Statement;
use model::domain::Domain;
use model::enums::Relabeling;
use model::user_type::{TypeAlteration, TypeChange, UserType};
use model::{Code, Error, Result, SchemaChange};
use sql_cluster::Schema;
use sql_syntax::extension_calls::{function_name_in_public_schema, plain_arguments};
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::types::user_type_name;
use sql_syntax::walk;
use sqlparser::ast::{Expr, TableFactor};

/// Builds the schema change for an enum or a domain.
///
/// Errors: `InUse` if a stored cast names a type that is dropped, or renamed before format 26; those of `labels::rename`.
pub(super) fn user_type_change(change: &TypeChange, schema: &dyn Schema, user: String) -> Result<SchemaChange> {
    use TypeAlteration::{Rename, RenameLabel};
    // The catalog accepts a plain rename of a label only if nothing has a copy of the enum.
    let is_unused = |name| {
        schema.with_change(&SchemaChange::Type(change.clone())).is_ok()
            && check_not_in_casts(name, schema).is_ok()
            && !super::labels::is_named_in_standard_body(name, schema)
    };
    if let TypeChange::Alter { name, alteration: RenameLabel { from, to } } = change
        && !is_unused(name)
        && let Some(renamed) = super::labels::rename(name, Relabeling { from: from.clone(), to: to.clone() }, schema)?
    {
        return Ok(renamed);
    }
    let mut change = change.clone();
    match &mut change {
        TypeChange::Create(UserType::Domain(domain)) => compile_default(domain, schema)?,
        TypeChange::Alter { alteration: TypeAlteration::ReplaceDomain { from, to }, .. }
            if from.generated != to.generated =>
        {
            compile_default(to, schema)?
        }
        TypeChange::SetOwner { to, .. } if to == CURRENT_USER => *to = user,
        TypeChange::Alter { name, alteration: Rename { to, texts } } if schema.supports_format_26() => {
            *texts = Some(renamed_texts::with_type_name(name, to, schema)?)
        }
        TypeChange::Drop { name, .. } | TypeChange::Alter { name, alteration: Rename { .. } | RenameLabel { .. } } => {
            check_not_in_casts(name, schema)?
        }
        _ => {}
    }
    Ok(SchemaChange::Type(change))
}

fn compile_default(domain: &mut Domain, schema: &dyn Schema) -> Result<()> {
    compile_default_in_place(&mut domain.default, &mut domain.generated, domain.ty, domain.spelling, schema)
}

pub(super) fn check_not_in_casts(name: &str, schema: &dyn Schema) -> Result<()> {
    for view in schema.views() {
        if let Ok(Statement::Query(query)) = parse_stored(&view.text) {
            walk::read(&query, &mut NoCastTo { name, relation: &view.name, schema })?;
        }
    }
    for domain in schema.domains() {
        for program in programs_of_domain(&domain) {
            walk::read(&parse_text(program), &mut NoCastTo { name, relation: &domain.name, schema })?;
        }
    }
    for table in schema.table_names().into_iter().filter_map(|name| schema.table(&name)) {
        for program in programs_of_table(&table) {
            walk::read(&parse_text(program), &mut NoCastTo { name, relation: &table.name, schema })?;
            walk::read(&parse_inlined(program), &mut NoCastTo { name, relation: &table.name, schema })?;
        }
        for condition in table.triggers.iter().filter_map(|trigger| trigger.condition.as_ref()) {
            walk::read(&parse_expression(condition), &mut NoCastTo { name, relation: &table.name, schema })?;
        }
    }
    for routine in schema.routine_names().into_iter().filter_map(|name| schema.routine(&name)) {
        for default in routine.parameters.iter().filter_map(|parameter| parameter.default_expression.as_ref()) {
            walk::read(&parse_expression(default), &mut NoCastTo { name, relation: routine.sql_name(), schema })?;
        }
    }
    Ok(())
}

/// Returns the type and the operand of a cast that is written as a call: `mood('ok')`.
pub(super) fn called_type<'e>(expr: &'e Expr, schema: &dyn Schema) -> Option<(String, &'e Expr)> {
    let Expr::Function(call) = expr else { return None };
    let ((name, _), arguments) = function_name_in_public_schema(&call.name).zip(plain_arguments(call))?;
    let is_type = || schema.user_type(&name).is_some() && schema.routines_named(&name).is_empty();
    (arguments.len() == 1 && !is_callable_by_users(&name) && is_type()).then(|| (name, arguments[0]))
}

struct NoCastTo<'a> {
    name: &'a str,
    relation: &'a str,
    schema: &'a dyn Schema,
}

impl NoCastTo<'_> {
    fn check(&self, target: Option<String>) -> Result<()> {
        if target.as_deref() != Some(self.name) {
            return Ok(());
        }
        let message = format!("the definition of \"{}\" has a cast to type \"{}\"", self.relation, self.name);
        Err(Error::new(Code::InUse, message).with_hint("drop the view, the constraint or the default first"))
    }
}

impl walk::ReadingVisitor for NoCastTo<'_> {
    /// A column definition list casts the results of its function.
    fn enter_table(&mut self, factor: &TableFactor) -> Result<()> {
        let (TableFactor::Table { alias, .. } | TableFactor::Function { alias, .. }) = factor else { return Ok(()) };
        let columns = alias.iter().flat_map(|alias| &alias.columns);
        columns.filter_map(|column| column.data_type.as_ref()).try_for_each(|target| self.check(user_type_name(target)))
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        self.check(match expr {
            Expr::Cast { data_type, .. } => user_type_name(data_type),
            _ => called_type(expr, self.schema).map(|(name, _)| name),
        })
    }
}
