//! Builds the schema changes that create an index. `model::index` describes how its expressions are stored.

use crate::ddl::constraints::{add_global_unique, alter_table_change, version_checked_batch};
use crate::ddl::converted_keys::{revalidation, revalidations};
use crate::ddl::generated_columns::compile_immutable;
use crate::names::NameResolver;
use crate::parse::ddl::check_text;
use crate::program::rules_of;
use crate::statement::IndexDraft;
use model::index::{IndexDefinition, IndexKey, KeyValue};
use model::{Alteration, Code, ColumnType, CompiledExpression, Error, Index, Result, SchemaChange, Table, sqlstate};
use pgcatalog::indexes::resolve_operator_class;
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::position::error_at;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::Expr;

/// Errors: `AlreadyExists` if the table has an index of this name.
pub(super) fn check_name_is_free(table: &Table, name: &Name, names: NameResolver<'_>) -> Result<()> {
    if table.indexes.iter().all(|index| index.name != name.text) {
        return Ok(());
    }
    let message = format!("index \"{}\" on table \"{}\" already exists", name.text, table.name);
    Err(error_at(Code::AlreadyExists, message, names.text, name.at))
}

/// Resolves the columns of a parsed index, and compiles its expressions.
///
/// Errors: `NoSuchColumn`, `Unsupported`, and those of the expressions.
pub(super) fn index_definition(table: &Table, draft: &IndexDraft, names: NameResolver<'_>) -> Result<IndexDefinition> {
    let rules = Rules::of_definition(names.schema);
    let mut keys = Vec::with_capacity(draft.keys.len());
    for (expr, options) in &draft.keys {
        let (value, ty) = match expr {
            Expr::Identifier(name) => {
                let at = names.column(table, &fold_case(name))?;
                (KeyValue::Column(at), table.columns[at].ty)
            }
            _ => compile_immutable(expr, None, table, rules, names.schema)
                .map(|(program, ty)| (KeyValue::Expression(program, ty), ty))?,
        };
        let mut options = options.clone();
        if let Some(class) = options.operator_class.take() {
            options.operator_class = resolve_operator_class(&class, draft.method, ty)?;
        }
        keys.push(IndexKey::new(value, options));
    }
    let predicate = draft
        .predicate
        .as_ref()
        .map(|predicate| compile_predicate(predicate, table, rules, names.schema))
        .transpose()?;
    Ok(IndexDefinition { method: draft.method, keys, included: names.columns(table, &draft.included)?, predicate })
}

fn compile_predicate(expr: &Expr, table: &Table, rules: Rules, schema: &dyn Schema) -> Result<CompiledExpression> {
    match compile_immutable(expr, None, table, rules, schema)? {
        (program, ColumnType::Boolean) => Ok(program),
        _ => Err(Error::precise(
            Code::WrongType,
            sqlstate::DATATYPE_MISMATCH,
            format!("{expr} is not a boolean condition"),
        )),
    }
}

/// Builds the change that creates an index. A unique one without the sharding key becomes a global constraint.
///
/// Errors: `InvalidStatement`.
pub(super) fn create(table: &Table, index: Index, names: NameResolver<'_>) -> Result<SchemaChange> {
    let index = index.with_sort_keys(table);
    if index.unique && !table.is_sharding_key_within(&index.columns) {
        return Ok(version_checked_batch(add_global_unique(table, index), names.schema));
    }
    table.validate_new_index(&index)?;
    // An expression is planned for the types that its columns have in this version of the table.
    let has_programs = index.expressions().next().is_some() || index.has_key_columns();
    let change = SchemaChange::CreateIndex { table: table.name.clone(), index };
    Ok(if has_programs { version_checked_batch(vec![change], names.schema) } else { change })
}

/// Builds the batch for alterations that change the type of the column at `at`. It creates the indexes again whose
/// expressions or sort keys depend on the type.
///
/// Errors: `InUse` for a global unique index before format 18; those of the expressions.
pub(super) fn changes_around_type_change(
    table: &Table,
    at: usize,
    alterations: Vec<Alteration>,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    let mut after = table.clone();
    alterations.iter().try_for_each(|alteration| alteration.apply(&mut after))?;
    let mut checks = revalidations(table, at, &alterations, names.schema);
    let mut changes: Vec<_> =
        alterations.into_iter().map(|alteration| alter_table_change(&table.name, alteration)).collect();
    let converted = after.column_position(&table.columns[at].name).filter(|new| *new != at);
    let has_sort_key = [at].into_iter().chain(converted).any(|it| after.columns[it].ty.needs_index_key());
    for index in &after.indexes {
        let mut keys = index.to_definition().keys.into_iter().filter_map(|key| key.column());
        let changes_sort_key = has_sort_key && index.is_built() && keys.any(|it| Some(it) == converted);
        if !changes_sort_key && index.expressions().flat_map(CompiledExpression::columns).all(|read| read != at) {
            continue;
        }
        let refused = |error: Error| {
            error.with_subject(format_args!("index \"{}\"", index.name)).with_hint("drop the index first")
        };
        let definition = recompile(index.to_definition(), table, &after, names.schema).map_err(refused)?;
        if definition == index.to_definition() && !changes_sort_key {
            continue;
        }
        let is_global_unique = table.global_unique(index).is_some();
        if is_global_unique && !names.schema.supports_table_locks() {
            return Err(refused(Error::new(Code::InUse, "it is unique across replicasets, and reads the column")));
        }
        changes.insert(0, SchemaChange::DropIndex { table: table.name.clone(), index: index.name.clone() });
        let again = Index::from_definition(index.name.clone(), definition, index.unique || is_global_unique);
        let index = Index { is_standalone: index.is_standalone, ..again }.with_sort_keys(&after);
        if is_global_unique {
            checks.extend(revalidation(table, &index.name));
            changes.extend(add_global_unique(table, index));
        } else {
            changes.push(SchemaChange::CreateIndex { table: table.name.clone(), index });
        }
    }
    changes.extend(checks);
    Ok(version_checked_batch(changes, names.schema))
}

fn recompile(
    mut definition: IndexDefinition,
    before: &Table,
    after: &Table,
    schema: &dyn Schema,
) -> Result<IndexDefinition> {
    let parse = |program: &CompiledExpression| {
        check_text::parse_program(program, before).ok_or_else(|| Error::internal("its text cannot be parsed"))
    };
    for key in &mut definition.keys {
        if let KeyValue::Expression(program, ty) = &mut key.value {
            (*program, *ty) = compile_immutable(&parse(program)?, None, after, rules_of(program)?, schema)?;
        }
    }
    if let Some(predicate) = &mut definition.predicate {
        *predicate = compile_predicate(&parse(predicate)?, after, rules_of(predicate)?, schema)?;
    }
    Ok(definition)
}
