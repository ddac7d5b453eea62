//! Keeps the JSON operations of format 14 out of the stored expressions of a cluster with an older format, and applies
//! `case_formats` to them.
//!
//! Those expressions are compiled without the catalog, and every instance must be able to evaluate them.

use crate::ddl::case_formats::CaseLiterals;
use crate::ddl::extensions::{programs_of_change, programs_of_domain};
use crate::program::parse_text;
use model::program::Step;
use model::user_type::{TypeAlteration, TypeChange, UserType};
use model::{CompiledExpression, Result, SchemaChange};
use sql_cluster::Schema;
use sql_syntax::jsonpath::BeforeFormat14;
use sql_syntax::walk;

/// Errors: `Unsupported`.
pub(super) fn check(change: &SchemaChange, schema: &dyn Schema) -> Result<()> {
    if schema.supports_format_14() {
        return Ok(());
    }
    change.parts().iter().flat_map(programs_of).try_for_each(check_program)
}

/// The expressions that a change of a table or of a domain defines.
pub(super) fn programs_of(change: &SchemaChange) -> Vec<&CompiledExpression> {
    match change {
        SchemaChange::Type(
            TypeChange::Create(UserType::Domain(domain))
            | TypeChange::Alter { alteration: TypeAlteration::ReplaceDomain { to: domain, .. }, .. },
        ) => programs_of_domain(domain),
        other => programs_of_change(other),
    }
}

/// Reads the steps, not the definition's text, because they have the bodies of the functions that it calls.
fn check_program(program: &CompiledExpression) -> Result<()> {
    program.steps.iter().try_for_each(|step| match step {
        Step::Seeded(seeded) => check_program(&seeded.program),
        Step::Sql(sql) => {
            let inlined = CompiledExpression { text: sql.text().to_owned(), steps: Vec::new() };
            let expr = parse_text(&inlined);
            walk::read(&expr, &mut BeforeFormat14)?;
            walk::read(&expr, &mut CaseLiterals { inputs: sql.inputs() })
        }
        _ => Ok(()),
    })
}
