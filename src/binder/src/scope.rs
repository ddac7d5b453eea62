//! The names that an expression can see. Each SELECT is a *level*, and a name means the innermost one that has it.

use crate::Binder;
use crate::errors::{AMBIGUOUS_ALIAS, at, invalid, malformed, unsupported};
use crate::expressions::{reads_any, without_parentheses};
use crate::qualification::{Meaning, address};
use crate::queries::Lockable;
use crate::relation::{AggregateCall, Computed, Output, WindowCall};
use model::error::closest_name;
use model::table::is_hidden_name;
use model::{Code, Error, Result, Value, sqlstate};
use scalar::{ColumnId, Expr, Field, Operation};
use sql_syntax::whole_rows::ROW_NUMBER_COLUMN;
use sqlparser::ast::{self, Ident};
use sqlparser::tokenizer::Span;

#[derive(Clone)]
pub struct NamedColumn {
    pub name: String,
    pub id: ColumnId,
}

/// A table, a subquery, a function or a join in FROM.
pub struct FromItem {
    pub name: Option<String>,
    /// That of a table or a view without an alias, which can also be named with its schema.
    pub stored_name: Option<String>,
    pub columns: Vec<NamedColumn>,
    /// The own names of those columns of a table or a view that have aliases. Its whole row keeps them.
    pub replaced_names: Vec<String>,
    /// Those that are neither in `*` nor in its whole row.
    pub system_columns: Vec<NamedColumn>,
    /// Whether it is part of a join. Then that has its columns, and these are only found by a qualified name.
    pub is_joined: bool,
    /// Whether it is a function of one column, whose name alone means that column and not a record.
    pub is_scalar: bool,
    /// On the nullable side of an outer join, a column that is NULL only where the join has found no row.
    pub mark: Option<ColumnId>,
    /// Its number in `Binder::notes`.
    pub noted: Option<usize>,
}

impl FromItem {
    pub fn new(name: Option<String>, columns: Vec<NamedColumn>) -> Self {
        Self {
            name,
            stored_name: None,
            columns,
            replaced_names: Vec::new(),
            system_columns: Vec::new(),
            is_joined: false,
            is_scalar: false,
            mark: None,
            noted: None,
        }
    }
}

/// The names of the fields in the whole row of a table or a view that has column aliases.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldNames {
    Own,
    /// Only for a field that is selected at once, as in `(t).a`.
    Aliases,
}

/// The columns of one use of a table.
pub struct KeyedColumns {
    pub key: Vec<ColumnId>,
    pub all: Vec<ColumnId>,
}

/// The place of an expression, which decides whether it may have aggregates, windows and set-returning calls.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Clause {
    /// The select list, ORDER BY and DISTINCT ON.
    Select,
    GroupBy,
    Having,
    WindowDefinition,
    /// Outside any query.
    #[default]
    Standalone,
    /// One that allows none of them, by its name in messages.
    Plain(&'static str),
}

impl Clause {
    pub fn name(self) -> &'static str {
        match self {
            Self::Select => "SELECT",
            Self::GroupBy => "GROUP BY",
            Self::Having => "HAVING",
            Self::WindowDefinition => "window definitions",
            Self::Standalone => "this expression",
            Self::Plain(name) => name,
        }
    }
}

#[derive(Default)]
pub struct Level<'a> {
    /// None for VALUES, a set operation or a write.
    pub select: Option<&'a ast::Select>,
    pub items: Vec<FromItem>,
    pub keyed_tables: Vec<KeyedColumns>,
    pub lockable: Lockable,
    pub clause: Clause,
    /// Whether it has GROUP BY or DISTINCT, whose keys are compared with other expressions.
    pub has_keys: bool,
    pub named_windows: &'a [ast::NamedWindowDefinition],
    /// The calls that have been taken out of expressions, which read their results as columns.
    pub aggregates: Vec<Computed<AggregateCall>>,
    pub windows: Vec<Computed<WindowCall>>,
    pub set_calls: Vec<Computed>,
    /// The items with AS, whose names a lenient catalog allows in expressions of HAVING, QUALIFY and ORDER BY.
    pub aliases: Vec<Output>,
}

#[derive(Clone, Copy)]
pub struct Reference {
    /// 0 for the outermost level.
    pub level: usize,
    pub id: ColumnId,
}

pub fn folded(name: &Ident) -> String {
    sql_syntax::fold_case(name).text
}

/// The parser takes DEFAULT for a name.
pub fn is_default_keyword(name: &Ident) -> bool {
    name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default")
}

pub fn idents(name: &ast::ObjectName) -> Result<Vec<&Ident>> {
    name.0.iter().map(|part| part.as_ident().ok_or_else(|| unsupported("a computed name"))).collect()
}

pub fn folded_parts(name: &ast::ObjectName) -> Result<Vec<String>> {
    Ok(idents(name)?.into_iter().map(folded).collect())
}

/// The columns that `*` stands for.
pub fn exposed_columns(items: &[FromItem]) -> impl Iterator<Item = &NamedColumn> {
    items.iter().filter(|item| !item.is_joined).flat_map(|item| &item.columns)
}

/// Errors: `InvalidStatement` if several columns have the name.
pub fn find_column<'c>(columns: impl IntoIterator<Item = &'c NamedColumn>, name: &str) -> Result<Option<ColumnId>> {
    let mut found = columns.into_iter().filter(|column| column.name == name);
    match (found.next(), found.next()) {
        (_, Some(_)) => Err(invalid(sqlstate::AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))),
        (first, None) => Ok(first.map(|column| column.id)),
    }
}

pub fn no_such_column<'c>(name: &str, known: impl Iterator<Item = &'c str>) -> Error {
    let error = Error::new(Code::NoSuchColumn, format!("column \"{name}\" does not exist"));
    closest_name(name, known)
        .into_iter()
        .fold(error, |error, near| error.with_hint(format!("did you mean \"{near}\"?")))
}

impl<'a> Binder<'a> {
    pub(crate) fn in_new_level<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.outer_levels.push(std::mem::take(&mut self.level));
        let result = step(self);
        self.level = self.outer_levels.pop().unwrap_or_default();
        result
    }

    pub(crate) fn in_clause<T>(&mut self, clause: Clause, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let enclosing = std::mem::replace(&mut self.level.clause, clause);
        let result = step(self);
        self.level.clause = enclosing;
        result
    }

    /// Runs a step that sees only these items of the current level.
    pub(crate) fn seeing<T>(&mut self, items: &mut Vec<FromItem>, step: impl FnOnce(&mut Self) -> T) -> T {
        std::mem::swap(&mut self.level.items, items);
        let result = step(self);
        std::mem::swap(&mut self.level.items, items);
        result
    }

    pub(crate) fn level_number(&self) -> usize {
        self.outer_levels.len()
    }

    /// The levels with their numbers, innermost first.
    fn levels(&self) -> impl Iterator<Item = (usize, &Level<'a>)> {
        [(self.level_number(), &self.level)].into_iter().chain(self.outer_levels.iter().enumerate().rev())
    }

    pub(crate) fn new_columns(&mut self, fields: impl ExactSizeIterator<Item = Field>) -> Result<Vec<NamedColumn>> {
        self.count_nodes(fields.len())?;
        Ok(fields.map(|Field { name, ty }| NamedColumn { name, id: self.new_column(ty) }).collect())
    }

    /// Notes the use of a column, and returns it as an expression.
    pub(crate) fn refer_to(&mut self, level: usize, id: ColumnId) -> Expr {
        // A query may group by the column that is cast.
        if let Some((source, cast)) = self.merged_casts.get(&id).cloned() {
            self.refer_to(level, source);
            return cast;
        }
        self.references.push(Reference { level, id });
        self.columns[id.0].is_used = true;
        self.column(id)
    }

    /// The uses of columns of this level and of enclosing ones, from a position in `references` on.
    pub(crate) fn references_since(&self, start: usize) -> impl Iterator<Item = Reference> {
        self.references[start..].iter().copied().filter(|reference| reference.level <= self.level_number())
    }

    /// Binds `column`, `[schema.]table.column`, or `table` for its whole row.
    pub(crate) fn name(&mut self, parts: &[&Ident]) -> Result<Expr> {
        let result = match parts {
            [name] => self.unqualified_name(name),
            [table @ .., column] => self.qualified_name(table, &folded(column)).map(|it| self.named_column(parts, it)),
            [] => Err(malformed("the column has no name")),
        };
        result.map_err(|error| parts.iter().take(1).fold(error, |error, first| at(first.span)(error)))
    }

    fn unqualified_name(&mut self, ident: &Ident) -> Result<Expr> {
        let name = folded(ident);
        match (self.visible_column(&name), self.item(&[ident])) {
            (Some((level, id)), _) => Ok(self.named_column(&[ident], Reference { level, id: id? })),
            (None, Ok((level, item))) if item.is_scalar => {
                Ok(self.named_column(&[ident], Reference { level, id: item.columns[0].id }))
            }
            (None, Ok(_)) => self.named_row(ident, FieldNames::Own),
            (None, Err(error)) if error.sqlstate() == AMBIGUOUS_ALIAS => Err(error),
            (None, Err(_)) if is_default_keyword(ident) => Err(malformed("DEFAULT is not allowed in this place")),
            // The parser takes this keyword for a name.
            (None, Err(_)) if name == "current_schema" && self.catalog.is_lenient() => self.call(&name, []),
            (None, Err(_)) => {
                let select = self.level.select.map(address);
                self.note(|notes| select.into_iter().for_each(|it| notes.add_name(&[ident], Meaning::Output(it))));
                self.aliased_value(&name)
            }
        }
    }

    /// Finds a column by its name alone, with its level.
    fn visible_column(&self, name: &str) -> Option<(usize, Result<ColumnId>)> {
        self.levels().find_map(|(number, level)| {
            let system = level.items.iter().flat_map(|item| &item.system_columns);
            find_column(exposed_columns(&level.items).chain(system), name).transpose().map(|id| (number, id))
        })
    }

    fn named_column(&mut self, parts: &[&Ident], Reference { level, id }: Reference) -> Expr {
        self.note(|notes| notes.add_column(parts, id));
        self.refer_to(level, id)
    }

    fn aliased_value(&mut self, name: &str) -> Result<Expr> {
        let Level { aliases, items, clause, aggregates, windows, set_calls, .. } = &self.level;
        let is_computed_yet = |value: &Expr| match clause {
            Clause::Select => true,
            Clause::Having | Clause::WindowDefinition => !reads_any(value, windows) && !reads_any(value, set_calls),
            _ => !reads_any(value, windows) && !reads_any(value, set_calls) && !reads_any(value, aggregates),
        };
        let mut named = aliases.iter().filter(|alias| alias.name == name);
        let value = match (named.next(), named.next()) {
            (Some(alias), None) if is_computed_yet(&alias.value) => alias.value.clone(),
            _ => return Err(no_such_column(name, exposed_columns(items).map(|it| it.name.as_str()))),
        };
        self.count_nodes(value.nodes().count()).map(|()| value)
    }

    fn qualified_name(&self, table: &[&Ident], name: &str) -> Result<Reference> {
        let (level, item) = self.item(table)?;
        let known = item.columns.iter().map(|column| column.name.as_str());
        let missing = || {
            let table = table.last().map(|last| folded(last)).unwrap_or_default();
            Error { message: format!("column {table}.{name} does not exist"), ..no_such_column(name, known) }
        };
        let id = find_column(item.columns.iter().chain(&item.system_columns), name)?.ok_or_else(missing)?;
        Ok(Reference { level, id })
    }

    fn item(&self, table: &[&Ident]) -> Result<(usize, &FromItem)> {
        let parts: Vec<String> = table.iter().map(|part| folded(part)).collect();
        let (name, stored) = (parts.join("."), if parts.len() > 1 { self.stored_name(&parts)? } else { None });
        let is_named = |item: &&FromItem| match parts.len() {
            1 => item.name.as_ref() == Some(&name),
            _ => stored.is_some() && item.stored_name == stored,
        };
        let found = self.levels().find_map(|(number, level)| {
            let mut named = level.items.iter().filter(is_named);
            Some((number, named.next()?, named.next()))
        });
        match found {
            Some((number, item, None)) => Ok((number, item)),
            // Tables of two schemas may have one name, and the target of ON CONFLICT may be called `excluded`.
            Some(_) => Err(invalid(AMBIGUOUS_ALIAS, format!("table reference \"{name}\" is ambiguous"))),
            None => {
                let error = Error::new(Code::NoSuchTable, format!("missing FROM-clause entry for table \"{name}\""));
                Err(self.with_iproto_code(error, Code::NoSuchColumn))
            }
        }
        .map_err(at(table.first().map_or(Span::empty(), |first| first.span)))
    }

    /// Expands `table.*`.
    pub(crate) fn star_of(&mut self, table: &ast::ObjectName) -> Result<Vec<Output>> {
        let (level, item) = self.item(&idents(table)?)?;
        let columns = self.shown(item.columns.iter());
        self.note(|notes| notes.add_star(address(table), &columns));
        self.outputs_of(level, columns)
    }

    /// Binds `table.*` as one value.
    pub(crate) fn whole_row(&mut self, table: &ast::ObjectName) -> Result<Expr> {
        self.starred_row(table, FieldNames::Own)
    }

    /// Binds the value before a dot or a subscript.
    pub(crate) fn accessed_value(&mut self, value: &'a ast::Expr) -> Result<Expr> {
        let has_aliases = |name: &Ident| self.item(&[name]).is_ok_and(|(_, item)| !item.replaced_names.is_empty());
        match without_parentheses(value) {
            ast::Expr::Identifier(name) if has_aliases(name) && self.visible_column(&folded(name)).is_none() => {
                self.named_row(name, FieldNames::Aliases)
            }
            ast::Expr::QualifiedWildcard(table, _) => self.starred_row(table, FieldNames::Aliases),
            _ => self.expr(value),
        }
    }

    fn named_row(&mut self, table: &Ident, names: FieldNames) -> Result<Expr> {
        let noted = self.item(&[table])?.1.noted;
        self.note(|notes| noted.into_iter().for_each(|item| notes.add_name(&[table], Meaning::Row(item))));
        self.row_of(&[table], names)
    }

    fn starred_row(&mut self, table: &ast::ObjectName, names: FieldNames) -> Result<Expr> {
        let parts = idents(table)?;
        let noted = self.item(&parts)?.1.noted;
        self.note(|notes| noted.into_iter().for_each(|item| notes.add_row(table, item)));
        self.row_of(&parts, names)
    }

    /// A row that an outer join has not found is NULL, and no record of NULLs.
    fn row_of(&mut self, table: &[&Ident], names: FieldNames) -> Result<Expr> {
        let (level, item) = self.item(table)?;
        let (mut columns, mark) = (item.columns.clone(), item.mark);
        if item.is_scalar && names == FieldNames::Own {
            return Ok(self.refer_to(level, columns[0].id));
        }
        if names == FieldNames::Own {
            columns.iter_mut().zip(&item.replaced_names).for_each(|(column, own)| column.name.clone_from(own));
        }
        // The front end's queries for writes add a number to each row, and also read a hidden key.
        let is_added = |at: usize, name: &str| is_hidden_name(name) || at == 0 && name == ROW_NUMBER_COLUMN;
        let fields = columns.into_iter().enumerate().filter(|(at, it)| !is_added(*at, &it.name)).map(|(_, it)| it);
        let record = self.outputs_of(level, fields.collect()).and_then(|fields| self.record(fields))?;
        let Some(mark) = mark else { return Ok(record) };
        let ty = record.ty.clone();
        Ok(Expr::new(
            Operation::Case,
            [self.refer_to(level, mark), record, Expr::constant(Value::Null, ty.clone())],
            ty,
        ))
    }

    fn shown<'c>(&self, columns: impl Iterator<Item = &'c NamedColumn>) -> Vec<NamedColumn> {
        columns.filter(|column| !self.columns[column.id.0].is_hidden).cloned().collect()
    }

    /// Expands `*`, which is implied if it is not `written`.
    pub(crate) fn star(&mut self, written: Option<&ast::SelectItem>) -> Result<Vec<Output>> {
        let columns = self.shown(exposed_columns(&self.level.items));
        self.note(|notes| written.into_iter().for_each(|item| notes.add_star(address(item), &columns)));
        self.outputs_of(self.level_number(), columns)
    }

    fn outputs_of(&mut self, level: usize, columns: Vec<NamedColumn>) -> Result<Vec<Output>> {
        self.count_nodes(columns.len())?;
        Ok(columns
            .into_iter()
            .map(|column| Output { value: self.refer_to(level, column.id), name: column.name })
            .collect())
    }
}
