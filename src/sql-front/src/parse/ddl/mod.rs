//! Parses DDL statements: CREATE and DROP of tables, indexes, views and sequences, ALTER TABLE and TRUNCATE.
//!
//! sqlparser reads names, columns and constraints. Our own clauses (USING, DISTRIBUTED, IN TIER, WITH, WAIT APPLIED,
//! OPTION) are read here from its tokens; they may come in any order, each at most once. CREATE TABLE yields a
//! complete, validated `model::Table`. Names that need the schema, such as the table and columns of an index, stay
//! unresolved.

mod aggregate;
pub(crate) mod alter;
mod calls;
pub(crate) mod check_text;
pub(crate) mod column;
pub(super) mod comment;
pub(crate) mod constraint;
mod extension;
pub(crate) mod index;
mod like;
pub(crate) mod namespace;
pub(super) mod options;
pub(crate) mod placement;
pub(crate) mod routine;
pub(crate) mod routine_attributes;
pub(crate) mod sequence;
mod signature;
pub(crate) mod standard_body;
pub(crate) mod table_as;
pub(crate) mod temporary;
mod trigger;
mod tuning;
pub(crate) mod user_type;
pub(crate) mod view;

use crate::parse::StatementParser;
use crate::parse::ddl::alter::{alter_index, alter_table};
use crate::parse::ddl::column::hidden_key;
use crate::parse::ddl::index::{create_index, index_columns};
use crate::parse::ddl::like::{TableElements, parse_elements};
use crate::parse::ddl::routine::{ROUTINE_KEYWORDS, alter_routine, create_routine, routine_kind};
use crate::parse::ddl::sequence::{alter_sequence, create_sequence};
use crate::parse::ddl::table_as::{create_table_as, is_table_as};
use crate::parse::ddl::view::create_view;
use crate::parse::name_scope::NameKind;
use crate::program::ScopeColumn;
use crate::program::literals::{Place, with_fixed_times};
use crate::statement::{
    ColumnDraft, DEFAULT_TIER, DefaultDraft, DistributionDraft, RoutineName, SchemaAction, SchemaStatement,
    TableClauses, UNLOGGED,
};
use model::error::closest_name;
use model::table::CHECKS_MAX;
use model::{Check, Code, Column, Distribution, Engine, GlobalUnique, Index, Result, Table, TableState};
use sql_syntax::position::{error_at, syntax_error};
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{IndexColumn, TableConstraint};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;
use std::collections::BTreeSet;

/// The maximum value of OPTION (TIMEOUT = ...): one day.
const TIMEOUT_SECONDS_MAX: f64 = 86_400.0;

/// Parses a statement that begins with CREATE, ALTER, DROP or TRUNCATE.
pub(super) fn schema_statement(source: &mut StatementParser) -> Result<SchemaStatement> {
    let at = source.position();
    if let Some(statement) = trigger::parse_trigger_statement(source)? {
        return Ok(statement);
    }
    if source.take_word("TRUNCATE") {
        return truncate(source);
    }
    if source.take_word("DROP") {
        return if source.take_word("EXTENSION") { extension::drop_extension(source) } else { drop(source) };
    }
    if source.take_word("ALTER") {
        if let Some(kind) = ROUTINE_KEYWORDS.into_iter().find(|kind| source.take_word(kind)) {
            return alter_routine(source, kind);
        }
        if source.take_word("INDEX") {
            return alter_index(source);
        }
        if source.take_word("SEQUENCE") {
            return alter_sequence(source);
        }
        if source.take_word("VIEW") {
            return view::alter_view(source);
        }
        return alter_table(source);
    }
    if source.is_word("COMMENT") {
        return comment::parse_comment(source);
    }
    source.expect_word("CREATE")?;
    let replace = source.parser.parse_keywords(&[Keyword::OR, Keyword::REPLACE]);
    if source.take_word("AGGREGATE") {
        return aggregate::create_aggregate(source, replace);
    }
    if replace {
        if let Some(kind) = routine_kind(source) {
            return create_routine(source, kind, replace);
        }
        let others = ["LANGUAGE", "RULE", "TRANSFORM"];
        if let Some(kind) = others.into_iter().find(|kind| source.is_word(kind)) {
            return Err(source.unsupported(&format!("CREATE OR REPLACE {kind}"), at));
        }
        let is_temporary = temporary::take_keywords(source);
        return create_view(source, replace, is_temporary);
    }
    if temporary::take_keywords(source) {
        return temporary::create_temporary(source);
    }
    if source.is_word("VIEW") || source.is_word("RECURSIVE") {
        return create_view(source, replace, false);
    }
    if let Some(kind) = routine_kind(source) {
        return create_routine(source, kind, replace);
    }
    if source.take_word("EXTENSION") {
        return extension::create_extension(source);
    }
    if source.take_word("SEQUENCE") {
        return create_sequence(source, false);
    }
    if source.take_word("TABLE") {
        return create_table(source, false);
    }
    if source.take_word(UNLOGGED) {
        return create_unlogged(source);
    }
    let unique = source.take_word("UNIQUE");
    if unique {
        source.expect_word("INDEX")?;
    }
    if unique || source.take_word("INDEX") {
        return create_index(source, unique);
    }
    let what = format!("CREATE {}", source.parser.peek_token_ref().to_string().to_uppercase());
    Err(source.unsupported(&what, at))
}

/// Parses what follows `CREATE UNLOGGED`.
fn create_unlogged(source: &mut StatementParser) -> Result<SchemaStatement> {
    let mut statement = if source.take_word("SEQUENCE") {
        create_sequence(source, false)?
    } else {
        source.expect_word("TABLE")?;
        create_table(source, false)?
    };
    statement.storage_parameters.push(UNLOGGED.to_owned());
    Ok(statement)
}

fn truncate(source: &mut StatementParser) -> Result<SchemaStatement> {
    source.take_word("TABLE");
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let mut tables = Vec::new();
    loop {
        // ONLY has no effect, because there is no table inheritance. If no name follows it, it is the table's name.
        if matches!(source.parser.peek_nth_token_ref(1).token, Token::Word(_)) {
            source.take_word("ONLY");
        }
        tables.push(source.object_name()?);
        if !source.parser.consume_token(&Token::Comma) {
            break;
        }
    }
    let restarts = source.take_word("RESTART");
    if restarts || source.take_word("CONTINUE") {
        source.expect_word("IDENTITY")?;
    }
    let cascade = source.take_word("CASCADE");
    if !cascade {
        source.take_word("RESTRICT");
    }
    let restarted = if restarts { tables.clone() } else { Vec::new() };
    let restarted = restarted.into_iter().map(|table| SchemaAction::RestartSequences { table, if_exists, cascade });
    let truncated = tables.into_iter().map(|table| SchemaAction::Truncate { table, if_exists, cascade });
    let actions = truncated.chain(restarted).collect();
    finish_multi_action_statement(source, actions)
}

fn drop(source: &mut StatementParser) -> Result<SchemaStatement> {
    let at = source.position();
    let kinds = ["TABLE", "INDEX", "VIEW", "SEQUENCE"];
    let Some(kind) = kinds.into_iter().chain(ROUTINE_KEYWORDS).find(|kind| source.take_word(kind)) else {
        let what = format!("DROP {}", source.parser.peek_token_ref().to_string().to_uppercase());
        return Err(source.unsupported(&what, at));
    };
    if kind == "INDEX" {
        source.take_word("CONCURRENTLY");
    }
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let is_routine = ROUTINE_KEYWORDS.contains(&kind);
    let (mut names, mut routines) = (Vec::new(), Vec::new());
    loop {
        let name = source.existing_name(match kind {
            "INDEX" => NameKind::Index,
            _ if is_routine => NameKind::Routine,
            _ => NameKind::Relation,
        })?;
        match is_routine {
            true => routines.push(RoutineName::parse(source, kind, name.text)?),
            false => names.push(name),
        }
        if !source.parser.consume_token(&Token::Comma) {
            break;
        }
    }
    let table = if kind == "INDEX" && source.take_word("ON") { Some(source.object_name()?) } else { None };
    let cascade = source.take_word("CASCADE");
    if !cascade {
        source.take_word("RESTRICT");
    }
    let action = |name| match kind {
        "INDEX" => SchemaAction::DropIndex { name, table: table.clone(), if_exists, cascade },
        "VIEW" => SchemaAction::DropView { name, if_exists, cascade },
        "SEQUENCE" => SchemaAction::DropSequence { name, if_exists, cascade },
        _ => SchemaAction::DropTable { table: name, if_exists, cascade },
    };
    let routines = routines.into_iter().map(|name| SchemaAction::DropRoutine { name, if_exists, cascade });
    let actions = routines.chain(names.into_iter().map(action)).collect();
    Ok(SchemaStatement { is_one_drop: true, ..finish_multi_action_statement(source, actions)? })
}

/// Parses the trailing clauses that any DDL statement may have, and builds the statement.
pub(super) fn finish_statement(source: &mut StatementParser, action: SchemaAction) -> Result<SchemaStatement> {
    finish_multi_action_statement(source, vec![action])
}

pub(super) fn finish_multi_action_statement(
    source: &mut StatementParser,
    actions: Vec<SchemaAction>,
) -> Result<SchemaStatement> {
    let mut clauses = TableClauses::default();
    while take_wait_or_timeout_clause(source, &mut clauses)? {}
    if let Some(names) = source.calls.names {
        actions.iter().for_each(|action| names.record(action));
    }
    Ok(SchemaStatement { actions, timeout_ms: clauses.timeout_ms, ..SchemaStatement::default() })
}

/// `WAIT APPLIED GLOBALLY | LOCALLY` or `OPTION (TIMEOUT = s)`; false when neither is next.
pub(super) fn take_wait_or_timeout_clause(source: &mut StatementParser, clauses: &mut TableClauses) -> Result<bool> {
    if source.take_word("WAIT") {
        source.expect_word("APPLIED")?;
        // Every schema change waits for all online instances, which satisfies both GLOBALLY and LOCALLY.
        clauses.waits_globally = source.take_word("GLOBALLY");
        if !clauses.waits_globally {
            source.expect_word("LOCALLY")?;
        }
        return Ok(true);
    }
    let at = source.position();
    if !source.take_word("OPTION") {
        return Ok(false);
    }
    source.parse_with(|p| p.expect_token(&Token::LParen).map(|_| ()))?;
    source.expect_word("TIMEOUT")?;
    source.parse_with(|p| p.expect_token(&Token::Eq).map(|_| ()))?;
    let number = source.parse_with(Parser::parse_number_value)?.to_string();
    source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
    let seconds = number.parse::<f64>().ok().filter(|s| *s > 0.0 && *s <= TIMEOUT_SECONDS_MAX);
    let seconds = seconds.ok_or_else(|| {
        let message =
            format!("TIMEOUT = {number}: the timeout must be above 0 and at most {TIMEOUT_SECONDS_MAX} seconds");
        error_at(Code::InvalidStatement, message, source.text, at)
    })?;
    set_once(source, &mut clauses.timeout_ms, (seconds * 1000.0).ceil() as u64, "OPTION")?;
    Ok(true)
}

fn set_once<T>(source: &StatementParser, slot: &mut Option<T>, value: T, clause: &str) -> Result<()> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(syntax_error(format!("{clause} was written twice"), source.text, source.position())),
    }
}

fn create_table(source: &mut StatementParser, is_temporary: bool) -> Result<SchemaStatement> {
    let if_not_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let written = source.parse_with(|parser| parser.parse_object_name(false))?;
    let name = source.new_relation_name(&written, is_temporary)?;
    if is_table_as(source) {
        return create_table_as(source, name, if_not_exists);
    }
    if source.parser.peek_token_ref().token != Token::LParen {
        return source.expected("the table's columns in parentheses, or AS and a query");
    }
    let TableElements { mut columns, constraints, sequence_names, indexes, copied_tables, notices } =
        parse_elements(source, &name)?;
    let mut foreign_keys: Vec<_> = columns.iter_mut().flat_map(|column| column.foreign_keys.drain(..)).collect();
    for constraint in &constraints {
        if let TableConstraint::ForeignKey(key) = constraint {
            foreign_keys.push(constraint::foreign_key_draft(source, key)?);
        }
    }
    let clauses = table_clauses(source)?;
    let (timeout_ms, storage_parameters) = (clauses.timeout_ms, clauses.storage_parameters.clone().unwrap_or_default());
    let on_commit = temporary::on_commit_of(&name, clauses.on_commit)?;
    let table = CreateTableBuilder { source, name, columns }.table(&constraints, clauses)?;
    let created = SchemaAction::CreateTable { table: Box::new(table), foreign_keys, if_not_exists };
    Ok(SchemaStatement {
        actions: std::iter::once(created).chain(sequence_names).chain(indexes).collect(),
        copied_tables,
        notices,
        timeout_ms,
        storage_parameters,
        on_commit,
        ..SchemaStatement::default()
    })
}

fn table_clauses(source: &mut StatementParser) -> Result<TableClauses> {
    let mut clauses = TableClauses::default();
    loop {
        if source.take_word("USING") {
            let engine = match (source.take_word("MEMTX"), source.take_word("VINYL")) {
                (true, _) => Engine::Memtx,
                (_, true) => Engine::Vinyl,
                _ => return source.expected("memtx or vinyl"),
            };
            set_once(source, &mut clauses.engine, engine, "USING")?;
        } else if source.take_word("DISTRIBUTED") {
            let distribution = distribution(source)?;
            set_once(source, &mut clauses.distribution, distribution, "DISTRIBUTED")?;
        } else if source.take_word("WITHOUT") {
            // No table has OIDs.
            source.expect_word("OIDS")?;
        } else if source.is_word("WITH") {
            let options = options::parse_with_options(source)?;
            set_once(source, &mut clauses.storage_parameters, options.storage_parameters, "WITH")?;
            clauses.durability = options.durability;
        } else if source.is_word("ON") {
            let action = temporary::parse_on_commit(source)?;
            set_once(source, &mut clauses.on_commit, action, "ON COMMIT")?;
        } else if !options::take_tablespace(source)? && !take_wait_or_timeout_clause(source, &mut clauses)? {
            return Ok(clauses);
        }
    }
}

fn distribution(source: &mut StatementParser) -> Result<DistributionDraft> {
    if source.take_word("GLOBALLY") {
        return Ok(DistributionDraft::Globally);
    }
    if !source.take_word("BY") {
        return source.expected("BY (columns) or GLOBALLY");
    }
    source.parse_with(|p| p.expect_token(&Token::LParen).map(|_| ()))?;
    let key = source.parse_with(|p| p.parse_comma_separated(Parser::parse_identifier))?.iter().map(fold_case).collect();
    source.parse_with(|p| p.expect_token(&Token::RParen).map(|_| ()))?;
    let tier = if source.take_word("IN") {
        source.expect_word("TIER")?;
        Some(source.name()?)
    } else {
        None
    };
    Ok(DistributionDraft::By { key, tier })
}

/// Builds a `Table` from the parts of a CREATE TABLE.
struct CreateTableBuilder<'s, 't> {
    source: &'s StatementParser<'t>,
    name: Name,
    columns: Vec<ColumnDraft>,
}

impl CreateTableBuilder<'_, '_> {
    fn table(mut self, constraints: &[TableConstraint], clauses: TableClauses) -> Result<Table> {
        let (own_key, key_name) = self.primary_key(constraints)?.unzip();
        let has_own_key = own_key.is_some();
        let indexes = self.unique_indexes(constraints)?;
        let distribution = match clauses.distribution {
            Some(draft) => Some(draft.resolve(|name| self.position(name))?),
            None if own_key.is_none() => by_unique_columns(&indexes, &self.columns),
            None => None,
        };
        let primary_key = match own_key {
            Some(key) => key,
            None => self.add_hidden_key(distribution.as_ref()),
        };
        let by_key = || Distribution::Sharded { key: primary_key.clone(), tier: DEFAULT_TIER.into() };
        let mut table = Table {
            id: 0,
            name: self.name.text.clone(),
            version: 0,
            engine: clauses.engine.unwrap_or(Engine::Memtx),
            distribution: distribution.unwrap_or_else(by_key),
            columns: Vec::with_capacity(self.columns.len()),
            indexes,
            primary_key,
            primary_key_name: constraint::stored_key_name(key_name.flatten())?,
            state: TableState::Preparing,
            checks: self.checks(constraints)?,
            rewrites: Default::default(),
            location: Default::default(),
            constraints: Default::default(),
            durability: clauses.durability.unwrap_or_default(),
            triggers: Vec::new(),
        };
        for (position, draft) in self.columns.into_iter().enumerate() {
            let in_key = table.primary_key.contains(&position);
            // A PRIMARY KEY silently overrides an explicit NULL, as in PostgreSQL. Users would not expect that of
            // DISTRIBUTED BY, so reject it.
            if in_key && !has_own_key && draft.nullable == Some(true) {
                let message = format!("column \"{}\" is part of the sharding key and cannot be NULL", draft.name.text);
                return Err(error_at(Code::InvalidStatement, message, self.source.text, draft.name.at));
            }
            table.columns.push(draft.finish(in_key));
        }
        for index in std::mem::take(&mut table.indexes) {
            table.add_index(index.with_sort_keys(&table));
        }
        // A new table has no rows whose key columns would have to be filled.
        table.rewrites.derived.clear();
        for at in 0..table.indexes.len() {
            if !table.is_sharding_key_within(&table.indexes[at].columns) {
                table.indexes[at].unique = false;
                table.constraints.global_unique.push(GlobalUnique { index: table.indexes[at].id, is_valid: true });
            }
        }
        table.validate()?;
        Ok(table)
    }

    /// Adds a hidden row id column to a table without a primary key. Returns the key: the sharding key, then that
    /// column.
    fn add_hidden_key(&mut self, distribution: Option<&Distribution>) -> Vec<usize> {
        let mut key = match distribution {
            Some(Distribution::Sharded { key, .. }) => key.clone(),
            _ => Vec::new(),
        };
        key.push(self.columns.len());
        self.columns.push(hidden_key());
        key
    }

    fn checks(&self, constraints: &[TableConstraint]) -> Result<Vec<Check>> {
        let of_columns =
            self.columns.iter().flat_map(|column| column.checks.iter().map(|(name, expr)| (name.clone(), expr)));
        let mut of_table = Vec::new();
        for constraint in constraints {
            if let TableConstraint::Check(check) = constraint {
                of_table.push((constraint::check_constraint_name(self.source, check)?, &*check.expr));
            }
        }
        let columns = self.columns.iter().enumerate();
        let columns: Vec<_> = columns
            .map(|(position, it)| ScopeColumn {
                name: it.name.text.clone(),
                position,
                ty: it.ty,
                spelling: it.spelling,
            })
            .collect();
        let mut checks: Vec<Check> = Vec::new();
        // Stop at one over the limit, which `validate` rejects: naming each check scans all earlier ones.
        for (name, expr) in of_columns.chain(of_table).take(CHECKS_MAX + 1) {
            let place = Place { table: self.bare_name(), columns: &columns, target: None };
            let program = check_text::compile_or_postpone(
                &with_fixed_times(&calls::resolve_calls(self.source, expr)?, place, self.source.rules)?,
                &self.name.text,
                &columns,
                self.source.rules,
            )?;
            let name = match name {
                Some(name) => name.text,
                None => {
                    let read: Vec<&str> = program.columns().map(|at| columns[at].name.as_str()).collect();
                    default_check_constraint_name(self.bare_name(), &read, |name| {
                        checks.iter().any(|check| check.name == name)
                    })
                }
            };
            checks.push(Check { name, program });
        }
        Ok(checks)
    }

    /// The table's name without its schema, with which the default names of constraints begin.
    fn bare_name(&self) -> &str {
        self.source.split_name(&self.name.text).1
    }

    fn position(&self, name: &Name) -> Result<usize> {
        self.columns.iter().position(|column| column.name.text == name.text).ok_or_else(|| {
            let message = format!("table \"{}\" has no column \"{}\"", self.name.text, name.text);
            let error = error_at(Code::NoSuchColumn, message, self.source.text, name.at);
            match closest_name(&name.text, self.columns.iter().map(|column| column.name.text.as_str())) {
                Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
                None => error,
            }
        })
    }

    fn positions(&self, columns: &[IndexColumn]) -> Result<Vec<usize>> {
        index_columns(self.source, columns)?.iter().map(|name| self.position(name)).collect()
    }

    /// The primary key and its name; None when there is none.
    fn primary_key(&self, constraints: &[TableConstraint]) -> Result<Option<(Vec<usize>, Option<Name>)>> {
        let of_columns = self.columns.iter().enumerate();
        let mut keys: Vec<_> =
            of_columns.filter_map(|(at, column)| Some((vec![at], column.primary.clone()?))).collect();
        for constraint in constraints {
            if let TableConstraint::PrimaryKey(key) = constraint {
                keys.push((self.positions(&key.columns)?, constraint::primary_key_constraint_name(self.source, key)?));
            }
        }
        if keys.len() > 1 {
            let message = format!("table \"{}\" has more than one primary key", self.name.text);
            return Err(error_at(Code::InvalidStatement, message, self.source.text, self.name.at));
        }
        Ok(keys.pop())
    }

    /// UNIQUE constraints are unique indexes. Equal ones without a name count once.
    fn unique_indexes(&self, constraints: &[TableConstraint]) -> Result<Vec<Index>> {
        let mut keys: Vec<(Option<String>, Vec<usize>)> = Vec::new();
        for (position, column) in self.columns.iter().enumerate() {
            keys.extend(column.unique.clone().map(|name| (name.map(|name| name.text), vec![position])));
        }
        for constraint in constraints {
            match constraint {
                TableConstraint::PrimaryKey(_) | TableConstraint::Check(_) | TableConstraint::ForeignKey(_) => {}
                TableConstraint::Unique(unique) => {
                    let name = constraint::unique_constraint_name(self.source, unique)?;
                    keys.push((name.map(|name| name.text), self.positions(&unique.columns)?));
                }
                other => return Err(self.source.unsupported(&format!("the constraint \"{other}\""), None)),
            }
        }
        let mut taken: BTreeSet<String> = keys.iter().filter_map(|(name, _)| name.clone()).collect();
        let mut unnamed = BTreeSet::new();
        keys.retain(|(name, columns)| name.is_some() || unnamed.insert(columns.clone()));
        let index = |(at, (name, columns)): (usize, (Option<String>, Vec<usize>))| {
            let name = name.unwrap_or_else(|| {
                let names: Vec<&str> = columns.iter().map(|at| self.columns[*at].name.text.as_str()).collect();
                numbered_if_taken(format!("{}_{}_key", self.bare_name(), names.join("_")), |name| taken.contains(name))
            });
            taken.insert(name.clone());
            Index { id: at as u32 + 1, name, columns, unique: true, is_standalone: false, definition: None }
        };
        Ok(keys.into_iter().enumerate().map(index).collect())
    }
}

/// Chooses the distribution of a table that has unique keys but no primary key: by the NOT NULL columns common to all
/// unique keys, so that each replicaset can enforce uniqueness by itself. A sharding key cannot be NULL.
fn by_unique_columns(indexes: &[Index], columns: &[ColumnDraft]) -> Option<Distribution> {
    let (first, others) = indexes.split_first()?;
    let is_in_all = |column: &&usize| others.iter().all(|index| index.columns.contains(column));
    let can_shard = |at: &&usize| {
        let column = &columns[**at];
        column.nullable == Some(false) && column.expression.is_none() && column.ty.can_be_in_key()
    };
    let key: Vec<usize> = first.columns.iter().filter(is_in_all).filter(can_shard).copied().collect();
    (!key.is_empty()).then(|| Distribution::Sharded { key, tier: DEFAULT_TIER.into() })
}

/// Generates the name of an unnamed CHECK constraint, as PostgreSQL does.
pub(crate) fn default_check_constraint_name(table: &str, read: &[&str], is_taken: impl Fn(&str) -> bool) -> String {
    let base = match read.split_first() {
        Some((first, others)) if others.iter().all(|other| other == first) => format!("{table}_{first}_check"),
        _ => format!("{table}_check"),
    };
    numbered_if_taken(base, is_taken)
}

fn numbered_if_taken(base: String, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (1..).map(|number| format!("{base}{number}"));
    std::iter::once(base.clone()).chain(numbered).find(|name| !is_taken(name)).unwrap_or_default()
}

impl ColumnDraft {
    pub(super) fn finish(self, in_key: bool) -> Column {
        let nullable = self.nullable.unwrap_or(true) && !in_key;
        let mut column = Column::new(self.name.text, self.ty, nullable);
        column.spelling = self.spelling;
        // `ddl::generated_columns` compiles the steps. NOT NULL can be checked only after they have run.
        column.expression = self.expression.map(|text| Box::new(model::CompiledExpression { text, steps: Vec::new() }));
        column.loose = column.expression.is_some();
        if self.default.is_none() {
            column.set_domain(self.domain)
        } else {
            column.domain = self.domain
        }
        column.default_text = self.default_text.filter(|_| matches!(self.default, Some(DefaultDraft::Constant(_))));
        column.hidden = column.name == model::table::ROW_ID;
        match self.default {
            Some(DefaultDraft::Constant(value)) => column.default = Some(value).filter(|value| !value.is_null()),
            Some(DefaultDraft::Generated(generated)) => column.generated = Some(generated),
            None => {}
        }
        column
    }
}
