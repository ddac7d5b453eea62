//! Parses the list of columns and constraints of CREATE TABLE, in which `LIKE table` stands for those of another one.

use super::check_text::parse_program;
use super::column::column_draft;
use super::index::default_name;
use crate::names::NameResolver;
use crate::parse::StatementParser;
use crate::parse::name_scope::NameKind;
use crate::statement::{ColumnDraft, DefaultDraft, IndexDraft, SchemaAction};
use model::index::KeyValue;
use model::table::COLUMNS_MAX;
use model::types::TypeSpelling;
use model::{Code, Column, CompiledExpression, Error, Generated, Index, Result, Sequence, Table, sqlstate};
use sql_cluster::Schema;
use sql_syntax::Name;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::parts::{quoted, quoted_text};
use sql_syntax::printing::to_sql;
use sqlparser::ast::{Expr, TableConstraint};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;

/// The words after INCLUDING. No table has anything for the last three to copy.
const PROPERTIES: [&str; 9] =
    ["COMMENTS", "CONSTRAINTS", "DEFAULTS", "GENERATED", "IDENTITY", "INDEXES", "COMPRESSION", "STATISTICS", "STORAGE"];

/// The contents of the parentheses of CREATE TABLE.
#[derive(Default)]
pub(super) struct TableElements {
    pub columns: Vec<ColumnDraft>,
    pub constraints: Vec<TableConstraint>,
    /// The actions for SEQUENCE NAME.
    pub sequence_names: Vec<SchemaAction>,
    /// The actions that create the copied indexes, other than those of constraints.
    pub indexes: Vec<SchemaAction>,
    /// The stored names of the tables after LIKE.
    pub copied_tables: Vec<String>,
    pub notices: Vec<String>,
}

/// Parses the parentheses after the name of a new table.
pub(super) fn parse_elements(source: &mut StatementParser, table: &Name) -> Result<TableElements> {
    let mut elements = TableElements::default();
    source.parse_with(|parser| parser.expect_token(&Token::LParen).map(drop))?;
    if source.parser.consume_token(&Token::RParen) {
        return Ok(elements);
    }
    // Syntax errors and the limit come before the errors of single columns, which take longer to find.
    let (mut definitions, mut copies) = (Vec::new(), Vec::new());
    loop {
        if is_like(source) {
            parse_like(source, table, &mut elements)?;
            copies.extend(elements.columns.drain(..).map(|column| (definitions.len(), column)));
        } else if let Some(constraint) = source.parse_with(Parser::parse_optional_table_constraint)? {
            elements.constraints.push(constraint);
        } else if matches!(source.parser.peek_token_ref().token, Token::Word(_)) {
            definitions.push(source.parse_with(Parser::parse_column_def)?);
        } else {
            return source
                .parse_with(|it| it.expected_ref("column name or constraint definition", it.peek_token_ref()));
        }
        if source.parser.consume_token(&Token::RParen) || copies.len() > COLUMNS_MAX {
            break;
        }
        if !source.parser.consume_token(&Token::Comma) {
            return source.parse_with(|it| it.expected_ref("',' or ')' after column definition", it.peek_token_ref()));
        }
    }
    let count = definitions.len() + copies.len();
    if count > COLUMNS_MAX {
        let message = format!("a table can have at most {COLUMNS_MAX} columns, not {count}");
        return Err(Error::new(Code::InvalidStatement, message));
    }
    // Its own foreign keys may name the table, but a LIKE means the one that it is about to hide.
    if let Some(names) = source.calls.names {
        names.record_name(NameKind::Relation, &table.text);
    }
    elements.columns = definitions.iter().map(|it| column_draft(source, it)).collect::<Result<_>>()?;
    for definition in &definitions {
        let action = |it| SchemaAction::AlterTable { table: table.clone(), if_exists: false, alteration: Box::new(it) };
        elements.sequence_names.extend(super::sequence::sequence_naming(source, definition)?.map(action));
    }
    for (earlier, (at, column)) in copies.into_iter().enumerate() {
        elements.columns.insert(at + earlier, column);
    }
    Ok(elements)
}

/// Whether LIKE comes next. Before a built-in type it is the name of a column, as it has always been here.
fn is_like(source: &StatementParser) -> bool {
    let is_type = |word: &str| sql_syntax::types::is_built_in(&word.to_lowercase());
    source.is_word("LIKE")
        && matches!(&source.parser.peek_nth_token_ref(1).token,
            Token::Word(word) if word.quote_style.is_some() || !is_type(&word.value))
}

fn parse_like(source: &mut StatementParser, new: &Name, elements: &mut TableElements) -> Result<()> {
    source.expect_word("LIKE")?;
    let name = source.object_name()?;
    let mut included = BTreeSet::new();
    while let Some(verb) = ["INCLUDING", "EXCLUDING"].into_iter().find(|verb| source.take_word(verb)) {
        let is_all = source.take_word("ALL");
        let named: Vec<&str> = match is_all {
            true => PROPERTIES.into(),
            false => Vec::from_iter(PROPERTIES.into_iter().find(|word| source.take_word(word))),
        };
        if named.is_empty() {
            return source.expected("ALL, or a property such as DEFAULTS");
        }
        included.retain(|word| !named.contains(word));
        included.extend(named.into_iter().filter(|_| verb == "INCLUDING"));
    }
    // This error has the text parsed again with the catalog.
    let unknown = || Error::precise(Code::NoSuchTable, sqlstate::UNDEFINED_OBJECT, "the table after LIKE is not known");
    let schema = source.calls.names.ok_or_else(unknown)?.schema();
    source.reject_if(schema.view(&name.text).is_some(), "LIKE of a view")?;
    let table = NameResolver { schema, text: source.text }.table(&name)?;
    let original = Original { table: &table, schema, included };
    for at in table.visible_positions() {
        elements.columns.push(original.column(&table.columns[at])?);
    }
    if let Some(first) = elements.columns.first_mut().filter(|_| original.included.contains("CONSTRAINTS")) {
        for check in &table.checks {
            first.checks.push((Some(plain_name(&check.name)), original.expression(&check.program)?));
        }
    }
    // With IF NOT EXISTS, an existing table must not get the indexes either.
    if original.included.contains("INDEXES") && !schema.has_relation(&new.text) {
        original.copy_indexes(new, source.split_name(&new.text).1, elements)?;
    }
    if original.included.contains("COMMENTS") {
        elements.notices.push("LIKE does not copy comments".to_owned());
    }
    elements.copied_tables.push(name.text);
    Ok(())
}

fn plain_name(text: &str) -> Name {
    Name { text: text.to_owned(), at: None }
}

/// The table after LIKE.
struct Original<'a> {
    table: &'a Table,
    schema: &'a dyn Schema,
    included: BTreeSet<&'static str>,
}

impl Original<'_> {
    fn expression(&self, program: &CompiledExpression) -> Result<Expr> {
        parse_program(program, self.table).ok_or_else(|| {
            Error::new(Code::Unsupported, format!("LIKE cannot copy the expression {}", program.text))
                .with_hint("write the definition out")
        })
    }

    fn column(&self, column: &Column) -> Result<ColumnDraft> {
        let expression = column.generation_expression().filter(|_| self.included.contains("GENERATED"));
        Ok(ColumnDraft {
            name: plain_name(&column.name),
            ty: column.ty,
            spelling: column.spelling.filter(|spelling| *spelling != TypeSpelling::Serial),
            domain: column.domain.clone(),
            nullable: (!column.nullable).then_some(false),
            default: self.default(column),
            default_text: column.default_text.clone(),
            expression: expression.map(|program| to_sql(self.expression(program)?)).transpose()?,
            primary: None,
            unique: None,
            checks: Vec::new(),
            foreign_keys: Vec::new(),
        })
    }

    fn default(&self, column: &Column) -> Option<DefaultDraft> {
        let generated = match &column.generated {
            Some(identity @ Generated::Identity { .. }) if column.spelling != Some(TypeSpelling::Serial) => {
                return self.included.contains("IDENTITY").then(|| DefaultDraft::Generated(identity.clone()));
            }
            _ if !self.included.contains("DEFAULTS") || !column.has_own_default() => return None,
            // As in PostgreSQL, the copy of a SERIAL column shares its sequence.
            Some(Generated::Identity { sequence, .. }) => {
                let is_same = |name: &String| self.schema.sequence(name).is_some_and(|it| it.id == sequence.id);
                let name = self.schema.sequence_names().into_iter().find(is_same)?;
                Generated::NextOf { name, sequence: Sequence::default() }
            }
            Some(other) => other.clone(),
            None => return column.default.clone().map(DefaultDraft::Constant),
        };
        Some(DefaultDraft::Generated(generated))
    }

    fn copy_indexes(&self, new: &Name, bare_name: &str, elements: &mut TableElements) -> Result<()> {
        let table = self.table;
        if !table.has_hidden_key() {
            elements.constraints.push(self.key("PRIMARY KEY", &table.primary_key)?);
        }
        let serves_foreign_key = |index: &&Index| {
            table.constraints.foreign_keys.iter().any(|key| index.name.strip_suffix("_idx") == Some(&key.name))
        };
        for index in &table.indexes {
            let unique = index.unique || table.global_unique(index).is_some();
            let is_plain = index.definition.is_none() || index.sort_keys().next().is_some();
            if let Some(columns) = index.declared_columns().filter(|_| unique && !index.is_standalone && is_plain) {
                elements.constraints.push(self.key("UNIQUE", &columns)?);
            } else if unique || !serves_foreign_key(&index) {
                let index = Box::new(self.index(index)?);
                let (name, table) = (plain_name(&default_name(bare_name, &index)), new.clone());
                let (is_named, if_not_exists) = (false, false);
                elements.indexes.push(SchemaAction::CreateIndex {
                    name,
                    is_named,
                    table,
                    index,
                    unique,
                    if_not_exists,
                });
            }
        }
        Ok(())
    }

    fn key(&self, kind: &str, positions: &[usize]) -> Result<TableConstraint> {
        let names: Vec<String> = positions.iter().map(|at| quoted_text(&self.table.columns[*at].name)).collect();
        let parser = Parser::new(&PicodataDialect).try_with_sql(&format!("{kind} ({})", names.join(", ")));
        let parsed = parser.and_then(|mut parser| parser.parse_optional_table_constraint());
        parsed.ok().flatten().ok_or_else(|| Error::internal("a generated constraint cannot be parsed"))
    }

    fn index(&self, index: &Index) -> Result<IndexDraft> {
        let (definition, name_of) = (index.to_definition(), |at: usize| self.table.columns[at].name.as_str());
        let mut keys = Vec::with_capacity(definition.keys.len());
        for key in &definition.keys {
            let value = match &key.value {
                KeyValue::Column(at) => Expr::Identifier(quoted(name_of(*at))),
                KeyValue::Expression(program, _) => self.expression(program)?,
            };
            keys.push((value, key.options.clone()));
        }
        Ok(IndexDraft {
            method: definition.method,
            keys,
            included: definition.included.iter().map(|at| plain_name(name_of(*at))).collect(),
            predicate: definition.predicate.as_ref().map(|program| self.expression(program)).transpose()?,
        })
    }
}
