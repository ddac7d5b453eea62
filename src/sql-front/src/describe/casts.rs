//! Makes the parameters of a statement keep their described types when it runs.
//!
//! An execution gets only their values, and treats each as a literal. So the text gets a CAST around each parameter.
//! It is left out where a literal means the same, as in `id = $1`, so that a statement on keys is still recognised.

use crate::names::Relation;
use crate::statement::traversal::walk_statement;
use crate::statement::{Assignment, InsertSource, OnConflict, SchemaAction, Statement};
use model::user_type::UserType;
use model::{Result, Table};
use postgres::types::{NO_MODIFIER, Type};
use sql_cluster::Schema;
use sql_syntax::fold_case;
use sql_syntax::parts::quoted_text;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{self, BinaryOperator, Expr, LimitClause, Query, TableFactor, ValueWithSpan};
use sqlparser::tokenizer::Location;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Returns the index and the place of a placeholder; None for any other expression.
pub fn placeholder(expr: &Expr) -> Option<(usize, Location)> {
    match expr {
        Expr::Nested(inner) => placeholder(inner),
        Expr::Value(ValueWithSpan { value: ast::Value::Placeholder(name), span }) => {
            Some((name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)?, span.start))
        }
        _ => None,
    }
}

fn is_integer(ty: Type) -> bool {
    matches!(ty, Type::INT2 | Type::INT4 | Type::INT8)
}

fn is_float(ty: Type) -> bool {
    matches!(ty, Type::FLOAT4 | Type::FLOAT8)
}

fn is_number(ty: Type) -> bool {
    is_integer(ty) || is_float(ty) || ty == Type::NUMERIC
}

/// Whether the literal of a value of type `ty` is compared with a column as that value is.
fn is_compared_alike(ty: Type, column: Type) -> bool {
    let is_text = |ty| matches!(ty, Type::TEXT | Type::VARCHAR);
    ty == column && !ty.is_array() || is_number(ty) && is_number(column) || is_text(ty) && is_text(column)
}

/// Whether the storage converts the literal of a value as an assignment converts that value.
fn is_stored_alike(ty: Type, column: Type) -> bool {
    ty == column || ty.is_string() || is_integer(ty) && is_number(column) || is_compared_alike(ty, column)
}

/// The last part of a column's name; None for any other expression.
fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold_case(name).text),
        Expr::CompoundIdentifier(parts) => parts.last().map(|name| fold_case(name).text),
        _ => None,
    }
}

/// Returns the statement with its casts; None if it needs none.
pub(super) fn typed_text(
    text: &str,
    statement: &Statement,
    types: &[Type],
    schema: &dyn Schema,
) -> Result<Option<Arc<str>>> {
    if types.is_empty() {
        return Ok(None);
    }
    let mut uses = Uses {
        schema,
        types,
        all: BTreeMap::new(),
        plain: BTreeSet::new(),
        compared: Vec::new(),
        tables: Vec::new(),
        has_other_relations: false,
        choice_depth: 0,
    };
    uses.statement(&mut statement.clone())?;
    let casts = uses.into_casts();
    Ok((!casts.is_empty()).then(|| with_casts(text, &casts).into()))
}

fn with_casts(text: &str, casts: &BTreeMap<Location, String>) -> String {
    let (mut typed, mut copied) = (String::new(), 0);
    let mut location = Location::new(1, 1);
    for (at, character) in text.char_indices() {
        if let ('$' | '?', Some(ty)) = (character, casts.get(&location)) {
            let end = at + 1 + text[at + 1..].bytes().take_while(u8::is_ascii_digit).count();
            // Only an expression in parentheses can have subscripts.
            let [open, close] = if text[end..].trim_start().starts_with('[') { ["(", ")"] } else { [" ", ""] };
            typed += &format!("{}{open}CAST({} AS {ty}){close}", &text[copied..at], &text[at..end]);
            copied = end;
        }
        location = match character {
            '\n' => Location::new(location.line + 1, 1),
            _ => Location::new(location.line, location.column + 1),
        };
    }
    typed + &text[copied..]
}

/// Returns a type as a CAST names it; None for one that does not exist here.
fn sql_name(ty: Type, schema: &dyn Schema) -> Option<String> {
    if !ty.is_user_defined() {
        return ty.info().filter(|info| info.category != 'P').map(|_| ty.format(NO_MODIFIER));
    }
    let catalog = schema.catalog()?;
    let name = catalog.user_type_name(ty)?;
    let element = match schema.user_type(name)? {
        // Another type of this name may come first in the search path.
        UserType::Enum(_) if schema.has_plain_names() => quoted_text(name),
        UserType::Enum(_) => format!("public.{}", quoted_text(name)),
        UserType::Domain(domain) => sql_name(Type::of_spelling(domain.ty, domain.spelling).0, schema)?,
    };
    Some(element + if ty.is_enum() { "" } else { "[]" })
}

/// The places of a statement's parameters. The parser may have copied one into several parts.
struct Uses<'a> {
    schema: &'a dyn Schema,
    types: &'a [Type],
    all: BTreeMap<Location, Type>,
    /// Those that need no CAST.
    plain: BTreeSet<Location>,
    /// Those that are compared with a column, each with its name.
    compared: Vec<(Location, String)>,
    tables: Vec<Arc<Table>>,
    /// Whether a name may mean a column of something else than `tables`.
    has_other_relations: bool,
    /// The number of enclosing expressions that may skip an operand.
    choice_depth: usize,
}

impl Uses<'_> {
    fn parameter(&self, expr: &Expr) -> Option<(Location, Type)> {
        let (index, location) = placeholder(expr)?;
        Some((location, *self.types.get(index)?))
    }

    fn keep_plain(&mut self, expr: &Expr, is_alike: impl Fn(Type) -> bool) {
        let found = self.parameter(expr).filter(|(_, ty)| is_alike(*ty));
        self.plain.extend(found.map(|(location, _)| location));
    }

    fn statement(&mut self, statement: &mut Statement) -> Result<()> {
        match statement {
            Statement::Explain { statement, .. } => return self.statement(statement),
            Statement::Schema(change) => {
                if let [SchemaAction::CreateTableAs { query, .. }] = &mut change.actions[..] {
                    walk::change(query, self)?;
                }
            }
            Statement::Compound(_) => self.has_other_relations = true,
            _ => self.stored_values(statement),
        }
        walk_statement(statement, self)?.into_iter().try_for_each(|value| walk::change(value, self))
    }

    fn stored_values(&mut self, statement: &Statement) {
        let name = match statement {
            Statement::Insert(insert) => &insert.table,
            Statement::Update(update) => &update.table,
            Statement::Delete(delete) => &delete.table,
            _ => return,
        };
        let Some(table) = self.schema.table(&name.text) else {
            // The submission of a task converts its values by itself.
            if let Statement::Insert(insert) = statement
                && let InsertSource::Values(rows) = &insert.source
            {
                rows.iter().flatten().flatten().for_each(|value| self.keep_plain(value, |_| true));
            }
            return;
        };
        match statement {
            Statement::Update(update) => self.assignments(&table, &update.assignments),
            Statement::Insert(insert) => {
                let positions: Vec<Option<usize>> = match &insert.columns {
                    Some(names) => names.iter().map(|name| table.column_position(&name.text)).collect(),
                    None => table.visible_positions().map(Some).collect(),
                };
                if let InsertSource::Values(rows) = &insert.source {
                    let cells = rows.iter().flat_map(|row| row.iter().zip(&positions));
                    cells.for_each(|(value, position)| self.stored(&table, *position, value));
                }
                if let OnConflict::Update { assignments, .. } = &insert.on_conflict {
                    self.assignments(&table, assignments);
                }
            }
            _ => {}
        }
        self.tables.push(table);
    }

    fn assignments(&mut self, table: &Table, assignments: &[Assignment]) {
        assignments.iter().for_each(|(name, value)| self.stored(table, table.column_position(&name.text), value));
    }

    fn stored(&mut self, table: &Table, position: Option<usize>, value: &Option<Expr>) {
        let (Some(position), Some(value)) = (position, value) else { return };
        let column = &table.columns[position];
        let target = Type::of_declared(column).0;
        match value {
            // In `SET n = n + $1` the sum must fit the column, whatever the width of the parameter.
            Expr::BinaryOp { left, op: BinaryOperator::Plus | BinaryOperator::Minus, right }
                if is_integer(target) && column_name(left).is_some_and(|name| name == column.name) =>
            {
                self.keep_plain(right, is_integer);
            }
            // The storage would keep all digits of a float, and a cast keeps 15.
            _ if column.ty.has_wide_numbers() => {
                self.keep_plain(value, |ty| !is_float(ty) && is_stored_alike(ty, target))
            }
            _ => self.keep_plain(value, |ty| is_stored_alike(ty, target)),
        }
    }

    fn compare(&mut self, column: &Expr, value: &Expr) {
        if let Some(((location, _), name)) = self.parameter(value).zip(column_name(column)) {
            self.compared.push((location, name));
        }
    }

    fn is_plain_comparison(&self, ty: Type, name: &str) -> bool {
        let columns = self.tables.iter().filter_map(|table| Some(&table.columns[table.column_position(name)?]));
        let types: Vec<Type> = columns.map(|column| Type::of_declared(column).0).collect();
        let is_known = !self.has_other_relations && !types.is_empty();
        is_integer(ty) || is_known && types.into_iter().all(|column| is_compared_alike(ty, column))
    }

    fn into_casts(self) -> BTreeMap<Location, String> {
        let (mut needed, mut names) = (self.all.clone(), BTreeMap::new());
        needed.retain(|location, _| !self.plain.contains(location));
        for (location, name) in &self.compared {
            model::budget::checkpoint();
            if needed.get(location).is_some_and(|ty| self.is_plain_comparison(*ty, name)) {
                needed.remove(location);
            }
        }
        let named = |(location, ty): (Location, Type)| {
            Some((location, names.entry(ty.0).or_insert_with(|| sql_name(ty, self.schema)).clone()?))
        };
        needed.into_iter().filter_map(named).collect()
    }
}

impl RewritingVisitor for Uses<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        self.has_other_relations |= query.with.is_some();
        if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause {
            let counts = limit.iter().chain(offset.as_ref().map(|offset| &offset.value));
            counts.for_each(|count| self.keep_plain(count, is_integer));
        }
        // The parser takes only a value after FETCH.
        query.fetch.iter().flat_map(|fetch| &fetch.quantity).for_each(|count| self.keep_plain(count, |_| true));
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, alias, args: None, .. } = &*factor
            && alias.as_ref().is_none_or(|alias| alias.columns.is_empty())
            && let Ok(Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name)
            && let Some(table) = self.schema.table(&name.text)
        {
            self.tables.push(table);
        } else {
            self.has_other_relations = true;
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        use BinaryOperator as Op;
        self.choice_depth += usize::from(may_skip_operand(expr));
        match &*expr {
            Expr::Value(_) => {
                let found = self.parameter(expr);
                self.all.extend(found);
            }
            Expr::BinaryOp { left, op: Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq, right } => {
                self.compare(left, right);
                self.compare(right, left);
            }
            Expr::Between { expr, low, high, .. } => [low, high].into_iter().for_each(|it| self.compare(expr, it)),
            Expr::InList { expr, list, .. } => list.iter().for_each(|item| self.compare(expr, item)),
            Expr::Interval(interval) => self.keep_plain(&interval.value, |_| true),
            Expr::Cast { expr, data_type, .. } => {
                let target = sql_syntax::types::column_type(data_type).ok();
                let target = target.map(|ty| Type::of_spelling(ty, sql_syntax::types::spelling(data_type)).0);
                // A literal is read before the statement runs, so no condition could protect its cast.
                let is_certain = self.choice_depth == 0;
                self.keep_plain(expr, |ty| {
                    Some(ty) == target || matches!(ty, Type::TEXT | Type::VARCHAR) && is_certain
                });
            }
            _ => {}
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.choice_depth -= usize::from(may_skip_operand(expr));
        Ok(())
    }
}

/// Whether an expression may not evaluate an operand. An AND counts only after a test of a parameter alone, as in
/// `$1 <> '' AND day > $1::date`, so that `a = $1 AND b = $2::uuid` is still a statement on keys.
fn may_skip_operand(expr: &Expr) -> bool {
    match expr {
        Expr::BinaryOp { left, op: BinaryOperator::And, .. } => tests_parameter(left),
        other => matches!(other, Expr::Case { .. } | Expr::BinaryOp { op: BinaryOperator::Or, .. }),
    }
}

/// Whether a conjunct reads a parameter and no column.
fn tests_parameter(condition: &Expr) -> bool {
    #[derive(Default)]
    struct Reads {
        parameter: bool,
        column: bool,
    }
    impl walk::ReadingVisitor for Reads {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.parameter |= placeholder(expr).is_some();
            self.column |= column_name(expr).is_some();
            Ok(())
        }
    }
    match condition {
        Expr::Nested(inner) => tests_parameter(inner),
        Expr::BinaryOp { left, op: BinaryOperator::And, right } => tests_parameter(left) || tests_parameter(right),
        conjunct => {
            let mut reads = Reads::default();
            walk::read(conjunct, &mut reads).is_ok() && reads.parameter && !reads.column
        }
    }
}
