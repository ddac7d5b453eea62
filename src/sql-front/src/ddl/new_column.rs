//! Translates ADD COLUMN with a computed default or a sequence into catalog changes.
//!
//! A *stable* default, such as `now()`, is evaluated once, and the existing rows are not rewritten. A *volatile* one,
//! such as `gen_random_uuid()`, is computed for each of them, like the values of a converted column.

use crate::ddl::constraints::alter_table_change;
use crate::ddl::time_zones::check_no_named_zones;
use crate::dml::{DefaultInputs, coerce_to_column, statement_start_us};
use crate::program::parse_text;
use model::precision::rounded_digits;
use model::program::Step;
use model::seeded::SeededExpression;
use model::sequence_change::{IdentityChange, OptionValue, SequenceChange, SequenceOptions};
use model::types::TypeSpelling;
use model::{Alteration, Code, Column, CompiledExpression, Error, Generated, Result, SchemaChange, Table, Value};
use sql_cluster::Cluster;
use zones::TimeZone;

/// The inputs of the default for the existing rows.
#[derive(Clone, Copy)]
pub(super) struct FillInputs<'a> {
    /// The time of the statement, in microseconds since 1970-01-01 UTC.
    pub now_us: i64,
    /// The source of random values.
    pub cluster: &'a dyn Cluster,
}

/// Returns the alterations that add a column whose default is `program`.
///
/// Errors: those of a stable default; `Unsupported` for a volatile one that depends on a time zone.
pub(super) fn with_computed_default(
    table: &Table,
    column: &Column,
    program: &CompiledExpression,
    FillInputs { now_us, cluster }: FillInputs<'_>,
    zone: TimeZone,
) -> Result<Vec<Alteration>> {
    let after = Table { columns: vec![column.clone()], ..table.clone() };
    let statement_us = statement_start_us(cluster, now_us);
    let inputs = DefaultInputs { now_us, statement_us, zone, random: &|| cluster.random(), numbers: Vec::new() };
    let for_all_rows = match &column.default {
        // It was computed by `exec::added_columns`.
        Some(Value::Null) => Some(Value::Null),
        Some(value) => Some(coerce_to_column(&after, 0, value.clone())?),
        None if is_stable(program) => inputs.values(&after, 0, 1)?.pop(),
        None => None,
    };
    if let Some(value) = for_all_rows {
        let default = Some(value).filter(|value| !value.is_null());
        return Ok(vec![
            Alteration::AddColumn { column: Column { default, generated: None, ..column.clone() } },
            Alteration::SetDefault {
                column: column.name.clone(),
                default: None,
                generated: column.generated.clone(),
                text: None,
            },
        ]);
    }
    if !zone.is_utc() && program.steps.contains(&Step::Now) {
        let message = format!("DEFAULT {} is supported only if the session's time zone is UTC", program.text);
        return Err(Error::new(Code::Unsupported, message).with_hint("SET TIME ZONE 'UTC' first"));
    }
    parse_text(program).iter().try_for_each(|expr| check_no_named_zones(table, expr))?;
    let (seed, key) = (cluster.random()?, table.primary_key.clone());
    let seeded = SeededExpression { program: program.clone(), now_us, seed, key };
    let mut steps = vec![Step::Seeded(Box::new(seeded)), Step::Convert { from: None, to: column.ty }];
    steps.extend(rounded_digits(column.spelling).map(Step::RoundTime));
    let values = CompiledExpression { text: program.text.clone(), steps };
    Ok(vec![Alteration::AddFilledColumn { column: column.clone(), values }])
}

/// Returns the changes that add a column whose default is a sequence. The existing rows get NULL, so they fail for a NOT
/// NULL column unless the table is empty: see `exec::numbered_columns`.
pub(super) fn with_sequence(table: &Table, column: &Column) -> Vec<SchemaChange> {
    let (alter, name) = (|alteration| alter_table_change(&table.name, alteration), || column.name.clone());
    let plain = Column { nullable: true, generated: None, spelling: None, ..column.clone() };
    // Only a NOT NULL column can become an identity. The rows are checked against the batch's final definition.
    let mut changes =
        vec![alter(Alteration::AddColumn { column: plain }), alter(Alteration::SetNotNull { column: name() })];
    if let Some(Generated::Identity { sequence, always }) = &column.generated {
        let options = SequenceOptions {
            increment: Some(sequence.increment),
            min: Some(OptionValue::Given(sequence.min)),
            max: Some(OptionValue::Given(sequence.max)),
            start: Some(sequence.start),
            cache: (!sequence.is_ordered).then_some(sequence.cache),
            is_ordered: sequence.is_ordered,
            cycle: Some(sequence.cycle),
            ..SequenceOptions::default()
        };
        let change = IdentityChange::Add { always: *always, name: None, options };
        changes.push(SchemaChange::Sequence(SequenceChange::Identity {
            table: table.name.clone(),
            column: name(),
            change,
        }));
    } else {
        let generated = column.generated.clone();
        changes.push(alter(Alteration::SetDefault { column: name(), default: None, generated, text: None }));
    }
    if column.spelling == Some(TypeSpelling::Serial) {
        changes.push(alter(Alteration::SetType { column: name(), ty: column.ty, spelling: column.spelling }));
    }
    if column.nullable {
        changes.push(alter(Alteration::DropNotNull { column: name() }));
    }
    changes
}

/// Whether the value depends on nothing but the statement's time.
fn is_stable(program: &CompiledExpression) -> bool {
    let steps = program.steps.iter().filter(|step| **step != Step::Now).cloned().collect();
    CompiledExpression { text: String::new(), steps }.is_constant()
}
