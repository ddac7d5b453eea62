//! Translates ALTER COLUMN TYPE into catalog changes.

use crate::ddl::function_calls;
use crate::ddl::new_column::FillInputs;
use crate::parse::ddl::check_text;
use crate::parse::ddl::column::{compile_default, stored_number};
use crate::parse::template::parse_query_template;
use crate::program::literals::{Place, with_fixed_times, with_fixed_times_in};
use crate::program::{
    AllowedSteps, ExprContext, Scope, ScopeColumn, columns_of, compile_for_column, compile_with_cast, is_assignable,
    rules_of, type_class_of,
};
use crate::statement::{DeclaredType, DefaultDraft};
use model::conversion::convert;
use model::precision::{DIGITS_MAX, fit, rounded_digits};
use model::program::Step;
use model::seeded::SeededExpression;
use model::types::TypeSpelling;
use model::{
    Alteration, Check, Code, Column, ColumnType, CompiledExpression, Error, Generated, Result, Table, Value, sqlstate,
    text,
};
use postgres::local_time::convert_for_assignment;
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::call::expression_of;
use sql_syntax::parts::quoted;
use sqlparser::ast::Expr;

/// Returns the alterations that change the type of the column at `at`: `SetType` if all values stay as they are,
/// otherwise a conversion that also recreates the column's default. Constraints that depend on the type are recreated
/// too. `original` is the table before the statement, whose values `using` reads.
///
/// Errors: `WrongType` when the values, the default or a constraint do not fit the type; those of `using`.
pub(crate) fn type_change_alterations(
    table: &Table,
    original: &Table,
    at: usize,
    &DeclaredType { ty, spelling, ref domain }: &DeclaredType,
    using: Option<&Expr>,
    fill: FillInputs<'_>,
    schema: &dyn Schema,
) -> Result<Vec<Alteration>> {
    let (column, form) = (&table.columns[at], AllowedSteps::for_rows_of(table, schema));
    let columns = if using.is_some() { original_columns(table, original) } else { columns_of(table) };
    let scope = Scope { table: &table.name, columns: &columns, variables: &[], context: ExprContext::Conversion, form };
    let place = Place { table: schema.split_name(&table.name).1, columns: &columns, target: Some(ty) };
    let using = using.map(|using| with_fixed_times(using, place, Rules::of_definition(schema))).transpose()?;
    let using = using.as_ref();
    let mut using = match using.filter(|_| schema.supports_table_locks()).and_then(|it| random_program(it, ty, scope)) {
        Some(program) => seeded(program, ty, original, fill)?,
        None => compile_with_cast(using.unwrap_or(&Expr::Identifier(quoted(&column.name))), ty, scope)?,
    };
    let digits = |spelling| rounded_digits(spelling).unwrap_or(DIGITS_MAX);
    let is_copy = column.ty == ty && using.steps == [Step::Column(at), Step::Convert { from: Some(ty), to: ty }];
    if !is_copy || digits(spelling) < digits(column.spelling) {
        using.steps.extend(rounded_digits(spelling).map(Step::RoundTime));
    }
    let only_casts = |step: &Step| *step == Step::Column(at) || matches!(step, Step::Convert { to, .. } if *to == ty);
    let is_widened = column.ty.widens_to(ty) && using.steps.iter().all(only_casts);
    let change = match is_widened {
        true => Alteration::SetType { column: column.name.clone(), ty, spelling },
        false => Alteration::Convert { column: column.name.clone(), ty, spelling, using },
    };
    // Basic steps do not depend on the width of a column, but an expression of the engine is planned for its types.
    let is_affected = |check: &&Check| {
        check.program.columns().any(|read| read == at) && (!is_widened || check.program.needs_format_8())
    };
    let mut after = table.clone();
    change.apply(&mut after)?;
    let mut alterations = vec![change];
    if !is_widened && matches!(column.generated, Some(Generated::Identity { .. })) {
        alterations.extend(identity(column, ty)?);
    } else if let Some(default) = default_from_its_digits(column, ty, form) {
        alterations.push(default);
    } else if !is_widened && column.has_own_default() {
        alterations.extend(default(column, ty, spelling, form.rules())?);
    }
    if domain.is_some() || column.domain.is_some() {
        alterations.push(Alteration::SetDomain { column: column.name.clone(), domain: domain.clone() });
    }
    for check in table.checks.iter().filter(is_affected) {
        let Some(mut expr) = condition_of(check, table)? else { continue };
        let mut rules = rules_of(&check.program)?;
        // Its local times become instants in the same zone as the values do.
        if ty.scalar() == ColumnType::TimestampTz && column.ty != ty && !form.rules().dialect.time_zone.is_utc() {
            expr = with_fixed_times_in(&after, &expr, None, schema, form.rules())?;
            rules = if form.rules().uses_binder() && rules.uses_binder() {
                rules.in_zone(form.rules().dialect.time_zone)
            } else {
                rules
            };
        }
        let form = AllowedSteps::with_rules(rules, schema);
        let program = compile_check(check, &function_calls::inline(&expr, Some(&after), schema)?, &after, form)?;
        if program.steps != check.program.steps {
            alterations.insert(0, Alteration::DropCheck { name: check.name.clone() });
            alterations.push(Alteration::AddCheck { check: Check { name: check.name.clone(), program } });
        }
    }
    Ok(alterations)
}

/// Compiles a USING that has random values, such as `gen_random_uuid()`. Returns None for any other.
fn random_program(using: &Expr, ty: ColumnType, scope: Scope<'_>) -> Option<CompiledExpression> {
    let (program, _) =
        compile_for_column(using, Some(ty), Scope { context: ExprContext::Default, columns: &[], ..scope }).ok()?;
    program.steps.iter().any(|step| matches!(step, Step::NewUuid | Step::Random)).then_some(program)
}

/// Makes a random value the same each time that a row is converted.
fn seeded(
    program: CompiledExpression,
    to: ColumnType,
    table: &Table,
    fill: FillInputs<'_>,
) -> Result<CompiledExpression> {
    let (text, seed, key) = (program.text.clone(), fill.cluster.random()?, table.primary_key.clone());
    let seeded = Box::new(SeededExpression { program, now_us: fill.now_us, seed, key });
    Ok(CompiledExpression { text, steps: vec![Step::Seeded(seeded), Step::Convert { from: None, to }] })
}

/// Returns the alterations that give a converted column its sequence back.
fn identity(column: &Column, ty: ColumnType) -> Result<[Alteration; 2]> {
    let (name, is_serial) = (column.name.clone(), column.spelling == Some(TypeSpelling::Serial));
    if !ty.is_integer() {
        let message = format!("column \"{name}\" is SERIAL or an identity column, and must have an integer type");
        let state = if is_serial { sqlstate::DATATYPE_MISMATCH } else { sqlstate::INVALID_PARAMETER_VALUE };
        return Err(Error::precise(Code::Unsupported, state, message).with_hint("DROP DEFAULT or DROP IDENTITY first"));
    }
    let mut generated = column.generated.clone();
    if let Some(Generated::Identity { sequence, .. }) = &mut generated {
        sequence.adjust_limits_to_type(column.ty.integer_range(), ty.integer_range());
        sequence.set_type_of_column(ty);
        sequence.validate()?;
    }
    Ok([
        Alteration::SetDefault { column: name.clone(), default: None, generated, text: None },
        // This passes the new limits on to the running sequence.
        Alteration::SetType { column: name, ty, spelling: column.spelling },
    ])
}

/// Returns the condition of a constraint. Returns None if its text compiles to other basic steps than the stored ones:
/// the constraint then stays, and the catalog rejects the change.
fn condition_of(check: &Check, table: &Table) -> Result<Option<Expr>> {
    let expr = check_text::parse_condition(check, table);
    if check.program.needs_format_8() {
        let unreadable = || Error::internal(format!("the text of constraint \"{}\" cannot be parsed", check.name));
        return expr.map(Some).ok_or_else(unreadable);
    }
    let is_same = |again: CompiledExpression| again.steps == check.program.steps;
    Ok(expr.filter(|expr| compile_check(check, expr, table, AllowedSteps::Basic).is_ok_and(is_same)))
}

/// Returns the table's columns with the positions and types that they had in `original`, before this statement's type
/// conversions. Rows keep the old values there until the schema change is committed.
fn original_columns(table: &Table, original: &Table) -> Vec<ScopeColumn> {
    let unconverted = |ScopeColumn { name, position: mut at, .. }| {
        // A new column with a volatile default is derived too, but not from an earlier column.
        while at >= original.columns.len()
            && table.rewrites.derived.contains_key(&at)
            && table.rewrites.source_column(at) < at
        {
            at = table.rewrites.source_column(at);
        }
        ScopeColumn { name, ..ScopeColumn::of(table, at) }
    };
    columns_of(table).into_iter().map(unconverted).collect()
}

/// Converts a numeric default from the number that was written, which the old type may have rounded.
fn default_from_its_digits(column: &Column, ty: ColumnType, form: AllowedSteps) -> Option<Alteration> {
    let loses_padding = matches!(column.ty, ColumnType::Decimal { .. }) && ty == ColumnType::NUMERIC;
    let is_inexact = column.default_text.is_some() || loses_padding;
    let stored = column.default.as_ref().filter(|_| {
        is_inexact && (type_class_of(ty) == type_class_of(column.ty) || text::is_text(ty)) && column.has_own_default()
    })?;
    let digits = stored_number(stored, column.ty)?.to_string();
    let query = parse_query_template(&format!("SELECT {}", column.default_text.as_ref().unwrap_or(&digits))).ok()?;
    let written = expression_of(&query)?;
    let draft = compile_default(written, ty, form).ok()?;
    let text = draft.text(written, ty).ok()?;
    let DefaultDraft::Constant(value) = draft else { return None };
    Some(Alteration::SetDefault { column: column.name.clone(), default: Some(value), generated: None, text })
}

/// The column's default for the new type, if it has one.
fn default(
    column: &Column,
    ty: ColumnType,
    spelling: Option<TypeSpelling>,
    rules: Rules,
) -> Result<Option<Alteration>> {
    let unfit = || {
        let message = format!("the default of column \"{}\" cannot be converted to {ty}", column.name);
        Error::new(Code::WrongType, message).with_hint("DROP DEFAULT first, and SET DEFAULT afterwards")
    };
    let converted = |value: &Value| match convert_for_assignment(value.clone(), ty, rules.dialect.time_zone) {
        Ok(in_zone) if in_zone != *value && rules.uses_binder() => text::assignment_cast(in_zone, ty),
        _ => convert(value.clone(), Some(column.ty), ty),
    };
    let default = column.default.as_ref().map(|value| fit(converted(value)?, spelling));
    let (default, generated) = (default.transpose().map_err(|_| unfit())?, column.generated.clone());
    if generated.is_some() && !is_assignable(type_class_of(column.ty), ty) {
        return Err(unfit());
    }
    let has_one = default.is_some() || generated.is_some();
    Ok(has_one.then(|| Alteration::SetDefault { column: column.name.clone(), default, generated, text: None }))
}

/// Compiles the condition of a constraint against a table definition.
fn compile_check(check: &Check, expr: &Expr, table: &Table, form: AllowedSteps) -> Result<CompiledExpression> {
    check_text::compile(expr, &table.name, &columns_of(table), form).map_err(|error| {
        let message = format!("constraint \"{}\": {}", check.name, error.message);
        Error::new(error.code, message).with_hint("drop the constraint first")
    })
}
