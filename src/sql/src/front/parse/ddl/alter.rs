//! Parses ALTER TABLE, ALTER INDEX and COMMENT.

use crate::front::parse::StatementParser;
use crate::front::parse::ddl::column::column;
use crate::front::parse::ddl::constraint::key_name;
use crate::front::parse::ddl::{
    constraint, durability, finish_multi_action_statement, finish_statement, index_columns,
};
use crate::front::statement::{AlterDraft, SchemaAction, SchemaStatement};
use crate::syntax::types::column_type;
use crate::syntax::{Name, PUBLIC_SCHEMA, fold_case};
use model::Result;
use sqlparser::ast::{
    AlterColumnOperation, AlterTableOperation, ColumnDef, ObjectName, ObjectNamePart, RenameTableNameKind,
    TableConstraint,
};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Parses what follows `ALTER`.
pub(in crate::front) fn alter_table(source: &mut StatementParser) -> Result<SchemaStatement> {
    let at = source.position();
    if !source.take_word("TABLE") {
        let what = format!("ALTER {}", source.parser.peek_token_ref().to_string().to_uppercase());
        return Err(source.unsupported(&what, at));
    }
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    source.take_word("ONLY");
    let table = source.object_name()?;
    let mut actions = Vec::new();
    loop {
        let drafts = next_drafts(source, actions.len())?;
        let action = |draft| SchemaAction::AlterTable { table: table.clone(), if_exists, alteration: Box::new(draft) };
        actions.extend(drafts.into_iter().map(action));
        if !source.parser.consume_token(&Token::Comma) {
            return finish_multi_action_statement(source, actions);
        }
    }
}

/// Parses one action of ALTER TABLE.
fn next_drafts(source: &mut StatementParser, actions_before: usize) -> Result<Vec<AlterDraft>> {
    if source.parser.parse_keywords(&[Keyword::ALTER, Keyword::CONSTRAINT]) {
        let name = source.name()?;
        let Some(characteristics) = source.parse_with(Parser::parse_constraint_characteristics)? else {
            return source.expected("DEFERRABLE, NOT DEFERRABLE or INITIALLY");
        };
        let deferral = constraint::deferral(source, Some(&characteristics))?;
        return Ok(vec![AlterDraft::AlterConstraint { name, deferral }]);
    }
    match source.parse_with(Parser::parse_alter_table_operation)? {
        AlterTableOperation::AddColumn { if_not_exists, column_def, column_position: None, .. } => {
            add_column(source, &column_def, if_not_exists)
        }
        operation => Ok(vec![draft(source, operation, actions_before)?]),
    }
}

/// Parses what follows `ALTER INDEX`.
pub(in crate::front) fn alter_index(source: &mut StatementParser) -> Result<SchemaStatement> {
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let name = source.object_name()?;
    let at = source.position();
    if !source.take_word("RENAME") {
        return Err(source.unsupported("ALTER INDEX of anything but RENAME TO", at));
    }
    source.expect_word("TO")?;
    let to = source.object_name()?;
    finish_statement(source, SchemaAction::RenameIndex { name, to, if_exists })
}

/// Parses `COMMENT ON TABLE name IS 'text'` and `COMMENT ON COLUMN table.name IS 'text'`.
pub(in crate::front) fn comment(source: &mut StatementParser) -> Result<SchemaStatement> {
    source.expect_word("COMMENT")?;
    source.expect_word("ON")?;
    let at = source.position();
    let is_column = source.take_word("COLUMN");
    if !is_column && !source.take_word("TABLE") {
        return Err(source.unsupported("COMMENT ON anything but a TABLE or a COLUMN", at));
    }
    let name = source.parse_with(|parser| parser.parse_object_name(false))?;
    let mut parts: Vec<Name> = name.0.iter().filter_map(ObjectNamePart::as_ident).map(fold_case).collect();
    let column = if is_column { parts.pop() } else { None };
    let table = match &parts[..] {
        [table] => table.clone(),
        [schema, table] if schema.text == PUBLIC_SCHEMA => table.clone(),
        _ => return source.expected("the name of a table, or a column as table.column"),
    };
    source.expect_word("IS")?;
    let comment = match source.parser.next_token().token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Some(text),
        Token::Word(word) if word.keyword == Keyword::NULL => None,
        _ => return source.expected("a string in quotes, or NULL"),
    };
    let alteration = Box::new(AlterDraft::SetComment { column, comment });
    finish_statement(source, SchemaAction::AlterTable { table, if_exists: false, alteration })
}

fn draft(source: &StatementParser, operation: AlterTableOperation, actions_before: usize) -> Result<AlterDraft> {
    use AlterTableOperation as O;
    Ok(match operation {
        O::DropColumn { column_names, if_exists, drop_behavior: _, .. } => match &column_names[..] {
            [name] => AlterDraft::DropColumn { column: fold_case(name), if_exists },
            _ => return Err(source.unsupported("DROP COLUMN of several columns", None)),
        },
        O::RenameColumn { old_column_name, new_column_name } => {
            AlterDraft::RenameColumn { from: fold_case(&old_column_name), to: fold_case(&new_column_name) }
        }
        O::RenameTable { table_name: RenameTableNameKind::To(name) | RenameTableNameKind::As(name) } => {
            AlterDraft::RenameTable { to: one_part(source, &name)? }
        }
        O::AlterColumn { column_name, op } => alter_column(source, fold_case(&column_name), op, actions_before)?,
        O::AddConstraint { constraint, not_valid } => add_constraint(source, constraint, not_valid)?,
        O::ValidateConstraint { name } => AlterDraft::ValidateConstraint { name: fold_case(&name) },
        O::DropConstraint { if_exists, name, drop_behavior: _ } => {
            AlterDraft::DropConstraint { name: fold_case(&name), if_exists }
        }
        O::SetOptionsParens { options } => AlterDraft::SetDurability { durability: durability(source, &options)? },
        other => return Err(source.unsupported(&format!("ALTER TABLE ... {other}"), None)),
    })
}

fn one_part(source: &StatementParser, name: &ObjectName) -> Result<Name> {
    source.unqualified_name(name)
}

/// Returns the alterations of ADD COLUMN: the column first, then its constraints.
fn add_column(source: &StatementParser, definition: &ColumnDef, if_not_exists: bool) -> Result<Vec<AlterDraft>> {
    let mut draft = column(source, definition)?;
    let unique = draft.unique.take().map(|name| AlterDraft::AddUnique { name, columns: vec![draft.name.clone()] });
    let key = draft.primary.take().map(key_name).transpose()?;
    let key = key.map(|name| AlterDraft::AddPrimaryKey { name, columns: vec![draft.name.clone()] });
    let checks = draft.checks.drain(..).map(|(name, condition)| AlterDraft::AddCheck { name, condition });
    let foreign = draft.foreign_keys.drain(..).map(|key| AlterDraft::AddForeignKey { key, not_valid: false });
    let constraints: Vec<AlterDraft> = checks.chain(key).chain(unique).chain(foreign).collect();
    if if_not_exists && !constraints.is_empty() {
        let error = source.unsupported("ADD COLUMN IF NOT EXISTS with a constraint", draft.name.at);
        return Err(error.with_hint("add the column first, then the constraint with ADD CONSTRAINT"));
    }
    Ok([AlterDraft::AddColumn { column: draft.finish(false), if_not_exists }].into_iter().chain(constraints).collect())
}

fn alter_column(
    source: &StatementParser,
    column: Name,
    op: AlterColumnOperation,
    actions_before: usize,
) -> Result<AlterDraft> {
    Ok(match op {
        AlterColumnOperation::SetNotNull => AlterDraft::SetNotNull { column },
        AlterColumnOperation::DropNotNull => AlterDraft::DropNotNull { column },
        AlterColumnOperation::SetDefault { value } => AlterDraft::SetDefault { column, value },
        AlterColumnOperation::DropDefault => AlterDraft::DropDefault { column },
        AlterColumnOperation::SetDataType { data_type, using, .. } => {
            AlterDraft::SetType { column, ty: column_type(&data_type)?, using, actions_before }
        }
        other => {
            let error = source.unsupported(&format!("ALTER COLUMN ... {other}"), column.at);
            return Err(error.with_hint("add another column, UPDATE it from this one, drop this one, rename"));
        }
    })
}

fn add_constraint(source: &StatementParser, constraint: TableConstraint, not_valid: bool) -> Result<AlterDraft> {
    let is_foreign = matches!(constraint, TableConstraint::ForeignKey(_));
    source.reject_if(not_valid && !is_foreign, "NOT VALID for any constraint but a foreign key")?;
    match constraint {
        TableConstraint::Check(check) => {
            Ok(AlterDraft::AddCheck { name: constraint::check(source, &check)?, condition: *check.expr })
        }
        TableConstraint::Unique(key) => {
            let name = constraint::unique(source, &key)?;
            Ok(AlterDraft::AddUnique { name, columns: index_columns(source, &key.columns)? })
        }
        TableConstraint::ForeignKey(key) => {
            Ok(AlterDraft::AddForeignKey { key: constraint::foreign_key(source, &key)?, not_valid })
        }
        TableConstraint::PrimaryKey(key) => {
            let name = key_name(constraint::primary_key(source, &key)?)?;
            Ok(AlterDraft::AddPrimaryKey { name, columns: index_columns(source, &key.columns)? })
        }
        other => Err(source.unsupported(&format!("the constraint \"{other}\""), None)),
    }
}
