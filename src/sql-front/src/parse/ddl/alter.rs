//! Parses ALTER TABLE and ALTER INDEX.

use crate::parse::StatementParser;
use crate::parse::ddl::calls::{resolve_calls, with_plain_operators};
use crate::parse::ddl::column::column_draft;
use crate::parse::ddl::constraint::stored_key_name;
use crate::parse::ddl::options::{TableOptions, table_options};
use crate::parse::ddl::sequence::alter_identity;
use crate::parse::ddl::{constraint, finish_multi_action_statement, finish_statement, index_columns};
use crate::parse::name_scope::NameKind;
use crate::statement::{LOGGED, NOT_VALID, SchemaAction, SchemaStatement, TableAlterationDraft, UNLOGGED};

use model::Result;
use sql_syntax::collation::check_collation;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, ColumnDef, DropBehavior, ObjectName, RenameTableNameKind,
    TableConstraint,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Parses what follows `ALTER`.
pub(crate) fn alter_table(source: &mut StatementParser) -> Result<SchemaStatement> {
    let at = source.position();
    if !source.take_word("TABLE") {
        let what = format!("ALTER {}", source.parser.peek_token_ref().to_string().to_uppercase());
        return Err(source.unsupported(&what, at));
    }
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    source.take_word("ONLY");
    let table = source.object_name()?;
    let (mut actions, mut storage_parameters) = (Vec::new(), Vec::new());
    loop {
        let mut drafts = next_drafts(source, actions.len())?;
        if let Some(TableAlterationDraft::RenameTable { to }) = drafts.last_mut() {
            *to = source.renamed(&table.text, to.clone())?;
        }
        if let Some(TableAlterationDraft::SetStorageParameters { names }) = drafts.last() {
            storage_parameters.extend_from_slice(names);
        }
        let action = |draft| SchemaAction::AlterTable { table: table.clone(), if_exists, alteration: Box::new(draft) };
        actions.extend(drafts.into_iter().map(action));
        if !source.parser.consume_token(&Token::Comma) {
            return Ok(SchemaStatement { storage_parameters, ..finish_multi_action_statement(source, actions)? });
        }
    }
}

/// Parses one action of ALTER TABLE.
fn next_drafts(source: &mut StatementParser, actions_before: usize) -> Result<Vec<TableAlterationDraft>> {
    if source.is_word_at(1, "PARTITION") && (source.is_word("ATTACH") || source.is_word("DETACH")) {
        let error = source.unsupported("partitioning", source.position());
        return Err(error.with_hint("use one table: its rows are sharded already"));
    }
    if source.parser.parse_keywords(&[Keyword::ALTER, Keyword::CONSTRAINT]) {
        let name = source.name()?;
        let Some(characteristics) = source.parse_with(Parser::parse_constraint_characteristics)? else {
            return source.expected("DEFERRABLE, NOT DEFERRABLE or INITIALLY");
        };
        let deferral = constraint::deferral(source, Some(&characteristics))?;
        return Ok(vec![TableAlterationDraft::AlterConstraint { name, deferral }]);
    }
    if source.is_word("SET")
        && let Some(word) = [LOGGED, UNLOGGED].into_iter().find(|word| source.is_word_at(1, word))
    {
        source.expect_word("SET")?;
        source.expect_word(word)?;
        return Ok(vec![TableAlterationDraft::SetStorageParameters { names: vec![word.to_owned()] }]);
    }
    let after_column = 2 + usize::from(source.is_word_at(1, "COLUMN"));
    if source.is_word("ALTER") && source.is_word_at(after_column + 1, "EXPRESSION") {
        let error = source.unsupported("changing or dropping the expression of a generated column", source.position());
        return Err(error.with_hint("add another column, and drop this one"));
    }
    if let Some(draft) = alter_identity(source)? {
        return Ok(vec![draft]);
    }
    if let Some(change) = super::trigger::parse_trigger_switch(source)? {
        return Ok(vec![TableAlterationDraft::Trigger(change)]);
    }
    if let Some(name) = super::tuning::parse_tuning_action(source)? {
        return Ok(vec![TableAlterationDraft::SetStorageParameters { names: vec![name.to_owned()] }]);
    }
    match parse_operation(source)? {
        AlterTableOperation::AddColumn { if_not_exists, column_def, column_position: None, .. } => {
            add_column(source, &column_def, if_not_exists)
        }
        AlterTableOperation::SetOptionsParens { options } => {
            let TableOptions { durability, storage_parameters: names } = table_options(source, &options)?;
            let ignored = (!names.is_empty()).then_some(TableAlterationDraft::SetStorageParameters { names });
            Ok(durability
                .map(|durability| TableAlterationDraft::SetDurability { durability })
                .into_iter()
                .chain(ignored)
                .collect())
        }
        AlterTableOperation::AddConstraint { constraint: check @ TableConstraint::Check(_), not_valid: true } => {
            let ignored = TableAlterationDraft::SetStorageParameters { names: vec![NOT_VALID.to_owned()] };
            Ok(vec![add_constraint(source, check, false)?, ignored])
        }
        operation => Ok(vec![draft(source, operation, actions_before)?]),
    }
}

/// The parser stops at a COLLATE after the new type of a column.
fn parse_operation(source: &mut StatementParser) -> Result<AlterTableOperation> {
    let mut operation = source.parse_with(Parser::parse_alter_table_operation)?;
    if let AlterTableOperation::AlterColumn { op: AlterColumnOperation::SetDataType { using, .. }, .. } = &mut operation
        && source.take_word("COLLATE")
    {
        check_collation(&source.parse_with(|parser| parser.parse_object_name(false))?)?;
        if source.take_word("USING") {
            *using = Some(source.parse_with(Parser::parse_expr)?);
        }
    }
    Ok(operation)
}

/// Parses what follows `ALTER INDEX`.
pub(crate) fn alter_index(source: &mut StatementParser) -> Result<SchemaStatement> {
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.existing_name(NameKind::Index)?;
    let at = source.position();
    if !source.take_word("RENAME") {
        return Err(source.unsupported("ALTER INDEX of anything but RENAME TO", at));
    }
    source.expect_word("TO")?;
    let to = source.bare_name()?;
    finish_statement(source, SchemaAction::RenameIndex { name, to, if_exists })
}

fn draft(
    source: &StatementParser,
    operation: AlterTableOperation,
    actions_before: usize,
) -> Result<TableAlterationDraft> {
    use AlterTableOperation as O;
    let cascades = |behavior: Option<DropBehavior>| behavior == Some(DropBehavior::Cascade);
    Ok(match operation {
        O::DropColumn { column_names, if_exists, drop_behavior, .. } => match &column_names[..] {
            [name] => TableAlterationDraft::DropColumn {
                column: fold_case(name),
                if_exists,
                cascade: cascades(drop_behavior),
            },
            _ => return Err(source.unsupported("DROP COLUMN of several columns", None)),
        },
        O::RenameColumn { old_column_name, new_column_name } => {
            TableAlterationDraft::RenameColumn { from: fold_case(&old_column_name), to: fold_case(&new_column_name) }
        }
        O::RenameTable { table_name: RenameTableNameKind::To(name) | RenameTableNameKind::As(name) } => {
            TableAlterationDraft::RenameTable { to: one_part(source, &name)? }
        }
        O::RenameConstraint { old_name, new_name } => {
            TableAlterationDraft::RenameConstraint { from: fold_case(&old_name), to: fold_case(&new_name) }
        }
        O::AlterColumn { column_name, op } => alter_column(source, fold_case(&column_name), op, actions_before)?,
        O::AddConstraint { constraint, not_valid } => add_constraint(source, constraint, not_valid)?,
        O::ValidateConstraint { name } => TableAlterationDraft::ValidateConstraint { name: fold_case(&name) },
        O::DropConstraint { if_exists, name, drop_behavior } => {
            TableAlterationDraft::DropConstraint { name: fold_case(&name), if_exists, cascade: cascades(drop_behavior) }
        }
        other => return Err(source.unsupported(&format!("ALTER TABLE ... {other}"), None)),
    })
}

fn one_part(source: &StatementParser, name: &ObjectName) -> Result<Name> {
    source.unqualified_name(name)
}

/// Returns the alterations of ADD COLUMN: the column first, then its constraints.
fn add_column(
    source: &StatementParser,
    definition: &ColumnDef,
    if_not_exists: bool,
) -> Result<Vec<TableAlterationDraft>> {
    let mut draft = column_draft(source, definition)?;
    let unique =
        draft.unique.take().map(|name| TableAlterationDraft::AddUnique { name, columns: vec![draft.name.clone()] });
    let key = draft.primary.take().map(stored_key_name).transpose()?;
    let key = key.map(|name| TableAlterationDraft::AddPrimaryKey { name, columns: vec![draft.name.clone()] });
    let checks = draft.checks.drain(..).map(|(name, condition)| TableAlterationDraft::AddCheck { name, condition });
    let foreign = draft.foreign_keys.drain(..).map(|key| TableAlterationDraft::AddForeignKey { key, not_valid: false });
    let naming = super::sequence::sequence_naming(source, definition)?;
    let constraints: Vec<TableAlterationDraft> = checks.chain(key).chain(unique).chain(foreign).chain(naming).collect();
    let added = TableAlterationDraft::AddColumn {
        column: draft.finish(false),
        if_not_exists,
        constraints_after: constraints.len(),
    };
    Ok([added].into_iter().chain(constraints).collect())
}

fn alter_column(
    source: &StatementParser,
    column: Name,
    op: AlterColumnOperation,
    actions_before: usize,
) -> Result<TableAlterationDraft> {
    Ok(match op {
        AlterColumnOperation::SetNotNull => TableAlterationDraft::SetNotNull { column },
        AlterColumnOperation::DropNotNull => TableAlterationDraft::DropNotNull { column },
        AlterColumnOperation::SetDefault { value } => {
            TableAlterationDraft::SetDefault { column, value: resolve_calls(source, &value)? }
        }
        AlterColumnOperation::DropDefault => TableAlterationDraft::DropDefault { column },
        AlterColumnOperation::SetDataType { data_type, using, .. } => {
            let using = using.as_ref().map(with_plain_operators).transpose()?;
            TableAlterationDraft::SetType { column, to: source.declared_type(&data_type)?, using, actions_before }
        }
        other => {
            let error = source.unsupported(&format!("ALTER COLUMN ... {other}"), column.at);
            return Err(error.with_hint("add another column, UPDATE it from this one, drop this one, rename"));
        }
    })
}

fn add_constraint(
    source: &StatementParser,
    constraint: TableConstraint,
    not_valid: bool,
) -> Result<TableAlterationDraft> {
    let is_foreign = matches!(constraint, TableConstraint::ForeignKey(_));
    source.reject_if(not_valid && !is_foreign, "NOT VALID for a unique or primary key")?;
    match constraint {
        TableConstraint::Check(check) => Ok(TableAlterationDraft::AddCheck {
            name: constraint::check_constraint_name(source, &check)?,
            condition: resolve_calls(source, &check.expr)?,
        }),
        TableConstraint::Unique(key) => {
            let name = constraint::unique_constraint_name(source, &key)?;
            Ok(TableAlterationDraft::AddUnique { name, columns: index_columns(source, &key.columns)? })
        }
        TableConstraint::ForeignKey(key) => {
            Ok(TableAlterationDraft::AddForeignKey { key: constraint::foreign_key_draft(source, &key)?, not_valid })
        }
        TableConstraint::PrimaryKey(key) => {
            let name = stored_key_name(constraint::primary_key_constraint_name(source, &key)?)?;
            Ok(TableAlterationDraft::AddPrimaryKey { name, columns: index_columns(source, &key.columns)? })
        }
        TableConstraint::PrimaryKeyUsingIndex(key) => constraint::key_using_index(source, &key, true),
        TableConstraint::UniqueUsingIndex(key) => constraint::key_using_index(source, &key, false),
        other => Err(source.unsupported(&format!("the constraint \"{other}\""), None)),
    }
}
