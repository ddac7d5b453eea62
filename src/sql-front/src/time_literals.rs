//! Finds the dates and times in a new definition that another session would read differently, and rewrites them.
//!
//! Those are a TIMESTAMPTZ without an offset, a date in the order of `DateStyle`, and words such as `today`. Each is
//! rewritten in ISO 8601. As for the labels of enums, a string gets the type that a parameter in its place would.

use model::{ColumnType, Result, Value, array};
use postgres::datetime::{DateContext, is_date_or_time};
use postgres::local_time::format_instant;
use postgres::types::Type;
use sql_syntax::position::Position;
use sql_syntax::types::column_type;
use sql_syntax::walk::RewritingVisitor;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    self, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, TimezoneInfo,
    ValueWithSpan,
};
use sqlparser::tokenizer::Location;
use std::collections::{BTreeMap, BTreeSet};
use zones::TimeZone;

const TYPES: [ColumnType; 4] = [ColumnType::TimestampTz, ColumnType::Timestamp, ColumnType::Date, ColumnType::Time];
/// A text that means the same in both of these zones has an offset of its own.
const PROBED_ZONES: [TimeZone; 2] = [TimeZone::UTC, TimeZone::Fixed(3_600_000_000)];

/// A string by its place in the text, and its value. The parser may have copied it.
pub(crate) type Key = (Location, String);

/// The replacement for a string.
pub(crate) struct Fixed {
    pub text: String,
    /// Whether it is an instant that is passed to a function, which might otherwise convert it to a TIMESTAMP in UTC.
    pub needs_cast: bool,
}

pub(crate) fn may_depend(session: DateContext, text: &str) -> bool {
    let is_array = text.trim_start().starts_with('{');
    TYPES.into_iter().any(|ty| iso_text(session, text, if is_array { ty.array() } else { ty }).is_some())
}

/// Returns a text that means in every session what `text` means in this one. Returns None if it does so already, or if
/// it is not a value of the type.
fn iso_text(session: DateContext, text: &str, ty: ColumnType) -> Option<String> {
    if !is_date_or_time(ty) {
        return None;
    }
    if ty.element().is_some() {
        let old = array::parse_strings(text).ok()?;
        let mut new = old.clone();
        fix_elements(session, &mut new, ty.scalar());
        return (new != old).then(|| array::to_text(&new, false));
    }
    let ty = Type::of_column(ty).0;
    let value = session.read(text, ty).ok()?;
    let is_same = |zone| DateContext { zone, ..DateContext::default() }.read(text, ty).is_ok_and(|it| it == value);
    match value {
        _ if PROBED_ZONES.into_iter().all(is_same) => None,
        // With the local time, the text also stays right where it is converted to a type that ignores the offset.
        Value::TimestampTz(instant) => format_instant(instant, session.zone, false).ok(),
        _ => Some(value.to_string()),
    }
}

fn fix_elements(session: DateContext, items: &mut [Value], ty: ColumnType) {
    for item in items {
        match item {
            Value::Array(inner) => fix_elements(session, inner, ty),
            Value::Text(text) => *text = iso_text(session, text, ty).unwrap_or_else(|| text.clone()),
            _ => {}
        }
    }
}

fn key_of(value: &ValueWithSpan) -> Option<Key> {
    let Some(Ok(Value::Text(text))) = literal::constant_value(&Expr::Value(value.clone())) else { return None };
    Position::of(value.span.start).map(|_| (value.span.start, text))
}

/// The names of the parameters that are rows and of their fields, each pair with the number of a placeholder.
pub(crate) type Fields = Vec<([String; 2], usize)>;

/// Collects the strings that may depend on the session, and puts placeholders in place of those without a cast.
#[derive(Default)]
pub(crate) struct Finder {
    session: DateContext,
    fields: Fields,
    declared_count: usize,
    typed: BTreeMap<Key, ColumnType>,
    /// The numbers of the new placeholders.
    untyped: BTreeMap<Key, usize>,
    /// The strings that are whole arguments of functions.
    arguments: BTreeSet<Key>,
    /// The string of `INTERVAL '...'` must stay one.
    interval_depth: usize,
}

impl Finder {
    /// The new placeholders follow the `declared_count` that a statement has.
    pub fn new(session: DateContext, fields: Fields, declared_count: usize) -> Self {
        Self { session, fields, declared_count, ..Self::default() }
    }

    /// The strings that have become placeholders.
    pub fn untyped(&self) -> impl ExactSizeIterator<Item = &str> {
        self.untyped.keys().map(|(_, text)| text.as_str())
    }

    /// `type_of` gives the type of a placeholder by its position from 0, if that is known.
    pub fn into_replacements(self, type_of: impl Fn(usize) -> Option<ColumnType>) -> BTreeMap<Key, Fixed> {
        let Self { session, mut typed, untyped, arguments, .. } = self;
        typed.extend(untyped.into_iter().filter_map(|(key, number)| Some((key, type_of(number - 1)?))));
        let fix = |(key, ty): (Key, ColumnType)| {
            let needs_cast = ty == ColumnType::TimestampTz && arguments.contains(&key);
            iso_text(session, &key.1, ty).map(|text| (key, Fixed { text, needs_cast }))
        };
        typed.into_iter().filter_map(fix).collect()
    }

    fn add_typed(&mut self, value: &ValueWithSpan, written: &DataType) {
        self.typed.extend(key_of(value).zip(column_type(written).ok()));
    }

    fn placeholder_for(&mut self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Value(value) if self.interval_depth == 0 => {
                let key = key_of(value).filter(|it| !self.typed.contains_key(it) && may_depend(self.session, &it.1))?;
                let next = self.declared_count + self.untyped.len() + 1;
                Some(*self.untyped.entry(key).or_insert(next))
            }
            Expr::CompoundIdentifier(parts) if !self.fields.is_empty() => {
                let names: Vec<String> = parts.iter().map(|part| fold_case(part).text).collect();
                self.fields.iter().find(|(field, _)| names.ends_with(field)).map(|(_, number)| *number)
            }
            _ => None,
        }
    }
}

impl RewritingVisitor for Finder {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match &*expr {
            Expr::Interval(_) => self.interval_depth += 1,
            Expr::Function(Function { args: FunctionArguments::List(list), .. }) => {
                self.arguments.extend(list.args.iter().filter_map(|argument| match argument {
                    FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(value))) => key_of(value),
                    _ => None,
                }));
            }
            Expr::TypedString(typed) => self.add_typed(&typed.value, &typed.data_type),
            Expr::Cast { expr: operand, data_type, .. } => {
                if let Expr::Value(value) = &**operand {
                    self.add_typed(value, data_type);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Interval(_) = expr {
            self.interval_depth -= 1;
        } else if let Some(number) = self.placeholder_for(expr) {
            *expr = Expr::value(ast::Value::Placeholder(format!("${number}")));
        }
        Ok(())
    }
}

pub(crate) struct Replacer<'a>(pub &'a BTreeMap<Key, Fixed>);

impl RewritingVisitor for Replacer<'_> {
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        if let Some(new) = key_of(value).and_then(|key| self.0.get(&key)) {
            value.value = ast::Value::SingleQuotedString(new.text.clone());
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Value(value) = &*expr
            && let Some(new) = key_of(value).and_then(|key| self.0.get(&key)).filter(|new| new.needs_cast)
        {
            let operand = Box::new(literal::expression(&Value::Text(new.text.clone())));
            let data_type = DataType::Timestamp(None, TimezoneInfo::WithTimeZone);
            *expr = Expr::Cast { kind: CastKind::Cast, expr: operand, data_type, array: false, format: None };
        }
        Ok(())
    }
}
