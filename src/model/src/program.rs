//! The compiled expressions of CHECK constraints, computed defaults, column conversions and procedures.
//!
//! A program is the steps of a stack machine, so it can be replicated in the catalog and evaluated on the tx thread.
//! The `sql` crate compiles it. Since format 8, its steps push the inputs, and one `Step::Sql` computes the value with
//! the query engine. Earlier formats have a *basic step* for each operator instead. Those are implemented here, and
//! must keep their results, because stored rows were checked with them.

use crate::access::RequiredRights;
use crate::conversion::convert;
use crate::decimal::Decimal;
use crate::enums::Relabeling;
use crate::error::{Code, Error, Result};
use crate::expression::SqlExpression;
use crate::seeded::SeededExpression;
use crate::temporal::MICROS_PER_DAY;
use crate::types::ColumnType;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// The maximum number of steps in a program.
pub const STEPS_MAX: usize = 2_000;
/// The maximum total size of the strings that a program produces for one row.
pub const TEXT_BYTES_MAX: usize = 64 << 20;
/// The minimum scale of a quotient of decimals, as in queries.
const QUOTIENT_SCALE_MIN: u8 = 16;
/// DECIMAL without a precision, for messages.
const NUMERIC: ColumnType = ColumnType::Decimal { precision: 38, scale: 10 };

/// A compiled expression with its SQL text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CompiledExpression {
    pub text: String,
    pub steps: Vec<Step>,
}

/// One instruction: pops its operands, the last one first, and pushes its result.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Step {
    /// The row's column at this position.
    Column(usize),
    Constant(Value),
    /// The time when the statement began.
    Now,
    /// A random UUID.
    NewUuid,
    Cast(ColumnType),
    /// The cast of a column that changes its type: see `conversion::convert`.
    Convert {
        from: Option<ColumnType>,
        to: ColumnType,
    },
    Negate,
    Not,
    IsNull,
    /// `IS TRUE` and `IS FALSE`.
    IsTruth(bool),
    Characters,
    Octets,
    Lower,
    Upper,
    Trim,
    Absolute,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Concatenate,
    Compare(Comparison),
    IsDistinct,
    And,
    Or,
    Like,
    Coalesce,
    // The next three steps are for procedures, whose programs are never stored, so they are not part of any format.
    /// Truncates a string to this many characters.
    Cut(u32),
    /// Converts a number or a numeric string to a decimal, without rounding.
    ToDecimal,
    /// The quotient of decimals or integers, as a decimal.
    DivideDecimals,
    /// A random double, at least 0 and less than 1. Since format 8.
    Random,
    /// An expression of the query engine. Since format 8.
    Sql(Box<SqlExpression>),
    /// The value of a volatile default for an existing row. Since format 11.
    Seeded(Box<SeededExpression>),
    /// Rounds a time or a timestamp to this many digits after the seconds. Since format 11.
    RoundTime(u8),
    /// The second operand if the first is TRUE; otherwise NULL, even if the second has failed. Since format 11.
    OnlyIf,
    /// The only step of a default whose text must run as a query, with the privileges that this needs. Since format 14.
    Query(Vec<RequiredRights>),
    /// Renames a label of an enum. Since format 18.
    Relabel(Box<Relabeling>),
    /// The [sort key](crate::index_key) of a value of this type. Since format 21.
    IndexKey(ColumnType),
    /// Whether a number has its [key form](crate::numeric::column). Since format 23.
    HasKeyForm,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Comparison {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// The inputs of a running program: the row, the clock and a source of UUIDs.
pub trait EvalContext {
    /// The value of a column of the row.
    fn column(&self, position: usize) -> Result<Value>;

    /// Microseconds since 1970-01-01 UTC.
    fn now(&self) -> Result<i64> {
        Err(Error::internal("a row condition must not read the current time"))
    }

    fn new_uuid(&self) -> Result<[u8; 16]> {
        Err(Error::internal("a row condition must not generate a random UUID"))
    }
}

impl CompiledExpression {
    /// The columns that the program reads.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        self.steps.iter().filter_map(|step| match step {
            Step::Column(position) => Some(*position),
            _ => None,
        })
    }

    /// The expression of the query engine that computes the value; None for basic steps.
    pub fn sql_step(&self) -> Option<&SqlExpression> {
        self.steps.iter().find_map(|step| if let Step::Sql(sql) = step { Some(&**sql) } else { None })
    }

    /// Whether this expression has a `Convert` step, which catalog formats before `FORMAT_WITH_DDL_BATCHES` cannot
    /// store.
    pub fn has_convert_step(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Convert { .. }))
    }

    /// Whether this expression has a step that formats before 8 cannot store.
    pub fn needs_format_8(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Random | Step::Sql(_)))
    }

    /// Whether this expression only renames labels in a column's own value.
    pub fn is_relabeling(&self) -> bool {
        matches!(self.steps[..], [Step::Column(_), Step::Relabel(_), ..])
    }

    /// Whether a step names the type `jsonb`, which needs format 11.
    pub fn uses_jsonb(&self) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Cast(to) => *to == ColumnType::Jsonb,
            Step::Convert { from, to } => [*from, Some(*to)].contains(&Some(ColumnType::Jsonb)),
            Step::Sql(expression) => expression.uses_jsonb(),
            _ => false,
        })
    }

    /// Whether the value is the same for every row and at every time.
    pub fn is_constant(&self) -> bool {
        let varies = |step: &Step| matches!(step, Step::Column(_) | Step::Now | Step::NewUuid | Step::Random);
        self.query_needs().is_none() && !self.steps.iter().any(varies)
    }

    /// The privileges of a default that runs as a query; None for a program that `evaluate` can compute.
    pub fn query_needs(&self) -> Option<&[RequiredRights]> {
        if let [Step::Query(needs)] = &self.steps[..] { Some(needs.as_slice()) } else { None }
    }

    /// Evaluates the expression.
    ///
    /// Errors: those of its operators and functions; `LimitExceeded` for strings that grow too long or take too much
    /// work; `Internal` for a malformed program.
    pub fn evaluate(&self, context: &dyn EvalContext) -> Result<Value> {
        // Errors stay on the stack until an operator needs the value: `a <> 0 AND 1 / a > 2` is false for 0.
        let mut stack: Vec<Result<Value>> = Vec::with_capacity(8);
        let mut bytes_left = TEXT_BYTES_MAX;
        for step in &self.steps {
            let value = match step {
                Step::Column(position) => context.column(*position),
                Step::Constant(value) => Ok(value.clone()),
                Step::Now => context.now().map(Value::TimestampTz),
                Step::NewUuid => context.new_uuid().map(Value::Uuid),
                Step::Random => context.new_uuid().map(random_fraction),
                Step::Sql(expression) => {
                    let first = stack.len().checked_sub(expression.operand_count()).ok_or_else(malformed_program)?;
                    stack.drain(first..).collect::<Result<_>>().and_then(|operands| expression.evaluate(operands))
                }
                Step::Seeded(program) => program.evaluate(context),
                Step::Query(_) => Err(needs_statement_error(&self.text)),
                step if step.is_binary() => {
                    let (right, left) = (pop(&mut stack)?, pop(&mut stack)?);
                    binary(step, left, right)
                }
                step => pop(&mut stack)?.and_then(|operand| unary(step, operand)),
            };
            if let Ok(Value::Text(text)) = &value {
                bytes_left = bytes_left.checked_sub(text.len()).ok_or_else(too_long)?;
            }
            stack.push(value);
        }
        let value = pop(&mut stack)?;
        if stack.is_empty() { value } else { Err(malformed_program()) }
    }
}

impl Step {
    fn is_binary(&self) -> bool {
        use Step::*;
        matches!(
            self,
            Add | Subtract
                | Multiply
                | Divide
                | DivideDecimals
                | Remainder
                | Concatenate
                | Compare(_)
                | IsDistinct
                | And
                | Or
                | Like
                | Coalesce
                | OnlyIf
        )
    }
}

/// Makes a number from 0 to 1 of the last 53 bits of a random UUID, which contain neither its version nor its variant.
fn random_fraction(uuid: [u8; 16]) -> Value {
    let count = 1_u128 << f64::MANTISSA_DIGITS;
    Value::Double((u128::from_be_bytes(uuid) % count) as f64 / count as f64)
}

fn pop(stack: &mut Vec<Result<Value>>) -> Result<Result<Value>> {
    stack.pop().ok_or_else(malformed_program)
}

fn needs_statement_error(default: &str) -> Error {
    let message = format!("DEFAULT {default} calls a function that only INSERT, UPDATE, MERGE and COPY can run");
    Error::new(Code::Unsupported, message)
        .with_hint("give the rows a value; or add the column without the default, SET DEFAULT, and UPDATE the rows")
}

fn malformed_program() -> Error {
    Error::internal("a compiled expression in a table's definition is malformed")
}

fn too_long() -> Error {
    let mib = TEXT_BYTES_MAX >> 20;
    Error::new(
        Code::LimitExceeded,
        format!("an expression of the table produces more than {mib} MiB of text for a row"),
    )
}

fn unary(step: &Step, value: Value) -> Result<Value> {
    match (step, value) {
        (Step::IsNull, value) => Ok(Value::Boolean(value.is_null())),
        (Step::IsTruth(wanted), value) => Ok(Value::Boolean(value == Value::Boolean(*wanted))),
        (_, Value::Null) => Ok(Value::Null),
        (Step::Cast(ty), value) => value.coerce(*ty),
        (Step::Convert { from, to }, value) => convert(value, *from, *to),
        (Step::Relabel(label), mut value) => {
            label.apply(&mut value);
            Ok(value)
        }
        (Step::HasKeyForm, value) => Ok(Value::Boolean(crate::numeric::column::has_key_form(&value))),
        (Step::IndexKey(ty), value) => crate::index_key::encode(&value, *ty).map(Value::Bytes),
        (Step::RoundTime(digits), value) => crate::precision::round(value, *digits),
        (Step::Cut(length), Value::Text(text)) => Ok(Value::Text(text.chars().take(*length as usize).collect())),
        (Step::ToDecimal, value) => value.to_decimal(NUMERIC).map(Value::Decimal),
        (Step::Not, Value::Boolean(b)) => Ok(Value::Boolean(!b)),
        (Step::Negate, value) => arithmetic(&Step::Subtract, Value::Integer(0), value),
        (Step::Absolute, value) if is_negative(&value) => arithmetic(&Step::Subtract, Value::Integer(0), value),
        (Step::Absolute, value) => Ok(value),
        (Step::Characters, Value::Text(text)) => Ok(Value::Integer(text.chars().count() as i64)),
        (Step::Octets, Value::Text(text)) => Ok(Value::Integer(text.len() as i64)),
        (Step::Octets | Step::Characters, Value::Bytes(bytes)) => Ok(Value::Integer(bytes.len() as i64)),
        (Step::Lower, Value::Text(text)) => Ok(Value::Text(crate::letter_case::lower(&text))),
        (Step::Upper, Value::Text(text)) => Ok(Value::Text(crate::letter_case::upper(&text))),
        (Step::Trim, Value::Text(text)) => Ok(Value::Text(text.trim_matches(' ').to_owned())),
        (_, value) => Err(wrong_operand(step, &value)),
    }
}

fn binary(step: &Step, left: Result<Value>, right: Result<Value>) -> Result<Value> {
    match step {
        Step::And => logical(left, right, false),
        Step::Or => logical(left, right, true),
        Step::OnlyIf => match left? {
            Value::Boolean(true) => right,
            _ => Ok(Value::Null),
        },
        Step::Coalesce => match left? {
            Value::Null => right,
            value => Ok(value),
        },
        Step::IsDistinct => Ok(Value::Boolean(match (left?, right?) {
            (Value::Null, Value::Null) => false,
            (Value::Null, _) | (_, Value::Null) => true,
            (left, right) => compare_values(&left, &right)? != Some(Ordering::Equal),
        })),
        step => match (left?, right?) {
            (Value::Null, _) | (_, Value::Null) => Ok(Value::Null),
            (left, right) => non_null_binary(step, left, right),
        },
    }
}

/// AND (`decisive` false) and OR (`decisive` true): one decisive operand is enough, whatever the other is.
fn logical(left: Result<Value>, right: Result<Value>, decisive: bool) -> Result<Value> {
    let decides = |value: &Result<Value>| matches!(value, Ok(Value::Boolean(b)) if *b == decisive);
    if decides(&left) || decides(&right) {
        return Ok(Value::Boolean(decisive));
    }
    match (left?, right?) {
        (Value::Null, _) | (_, Value::Null) => Ok(Value::Null),
        (Value::Boolean(_), Value::Boolean(_)) => Ok(Value::Boolean(!decisive)),
        (left, _) => Err(wrong_operand(if decisive { &Step::Or } else { &Step::And }, &left)),
    }
}

fn non_null_binary(step: &Step, left: Value, right: Value) -> Result<Value> {
    match (step, left, right) {
        (Step::Compare(comparison), left, right) => {
            Ok(compare_values(&left, &right)?.map_or(Value::Null, |order| Value::Boolean(comparison.holds(order))))
        }
        (Step::Concatenate, Value::Text(left), Value::Text(right)) => Ok(Value::Text(left + &right)),
        (Step::Like, Value::Text(text), Value::Text(pattern)) => is_like(&text, &pattern).map(Value::Boolean),
        (Step::DivideDecimals, left, right) => {
            quotient(left.to_decimal(NUMERIC)?, right.to_decimal(NUMERIC)?).map(Value::Decimal)
        }
        (step, left, right) => arithmetic(step, left, right),
    }
}

impl Comparison {
    pub fn holds(self, order: Ordering) -> bool {
        match self {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }
}

/// Compares two values; None if one is NaN.
pub(crate) fn compare_values(left: &Value, right: &Value) -> Result<Option<Ordering>> {
    use Value::*;
    Ok(match (left, right) {
        (Boolean(a), Boolean(b)) => Some(a.cmp(b)),
        (Integer(a), Integer(b)) => Some(a.cmp(b)),
        (Integer(a), Decimal(b)) => Some(crate::Decimal::from(*a).cmp(b)),
        (Decimal(a), Integer(b)) => Some(a.cmp(&crate::Decimal::from(*b))),
        (Decimal(a), Decimal(b)) => Some(a.cmp(b)),
        (Double(_), Integer(_) | Decimal(_) | Double(_)) | (Integer(_) | Decimal(_), Double(_)) => {
            as_double(left).zip(as_double(right)).and_then(|(a, b)| a.partial_cmp(&b))
        }
        (Text(a), Text(b)) => Some(a.cmp(b)),
        (Bytes(a), Bytes(b)) => Some(a.cmp(b)),
        (Uuid(a), Uuid(b)) => Some(a.cmp(b)),
        (Date(a), Date(b)) | (Time(a), Time(b)) => Some(a.cmp(b)),
        (Timestamp(a) | TimestampTz(a), Timestamp(b) | TimestampTz(b)) => Some(a.cmp(b)),
        (Date(a), Timestamp(b) | TimestampTz(b)) => Some(a.saturating_mul(MICROS_PER_DAY).cmp(b)),
        (Timestamp(a) | TimestampTz(a), Date(b)) => Some(a.cmp(&b.saturating_mul(MICROS_PER_DAY))),
        _ => return Err(wrong_operand(&Step::Compare(Comparison::Equal), right)),
    })
}

fn as_double(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(i) => Some(*i as f64),
        Value::Decimal(d) => Some(d.to_f64()),
        Value::Double(d) => Some(*d),
        _ => None,
    }
}

fn is_negative(value: &Value) -> bool {
    match value {
        Value::Integer(i) => *i < 0,
        Value::Decimal(d) => d.unscaled < 0,
        Value::Double(d) => *d < 0.0,
        _ => false,
    }
}

fn arithmetic(step: &Step, left: Value, right: Value) -> Result<Value> {
    match (left, right) {
        (Value::Integer(a), Value::Integer(b)) => integers(step, a, b).map(Value::Integer),
        (Value::Date(day), Value::Integer(days)) if matches!(step, Step::Add | Step::Subtract) => {
            let moved = integers(step, day, days)?;
            Value::Text(crate::temporal::format_date(moved)).coerce(ColumnType::Date)
        }
        (Value::Date(a), Value::Date(b)) if *step == Step::Subtract => Ok(Value::Integer(a - b)),
        (Value::Integer(a), Value::Decimal(b)) => decimals(step, Decimal::from(a), b).map(Value::Decimal),
        (Value::Decimal(a), Value::Integer(b)) => decimals(step, a, Decimal::from(b)).map(Value::Decimal),
        (Value::Decimal(a), Value::Decimal(b)) => decimals(step, a, b).map(Value::Decimal),
        (left, right) => match (as_double(&left), as_double(&right)) {
            (Some(a), Some(b)) => doubles(step, a, b).map(Value::Double),
            _ => Err(wrong_operand(step, &right)),
        },
    }
}

fn integers(step: &Step, a: i64, b: i64) -> Result<i64> {
    let result = match step {
        Step::Add => a.checked_add(b),
        Step::Subtract => a.checked_sub(b),
        Step::Multiply => a.checked_mul(b),
        Step::Divide | Step::Remainder if b == 0 => return Err(division_by_zero()),
        Step::Divide => a.checked_div(b),
        // The smallest integer modulo -1 is 0, though the machine's division overflows.
        Step::Remainder => Some(a.wrapping_rem(b)),
        _ => return Err(malformed_program()),
    };
    result.ok_or_else(|| Error::new(Code::ValueOutOfRange, format!("arithmetic on {a} and {b} does not fit bigint")))
}

fn decimals(step: &Step, a: Decimal, b: Decimal) -> Result<Decimal> {
    let out_of_range =
        || Error::new(Code::ValueOutOfRange, format!("arithmetic on {a} and {b} yields too many digits for a decimal"));
    let scale = a.scale.max(b.scale);
    let same_scale = || a.rescaled(scale).zip(b.rescaled(scale)).ok_or_else(out_of_range);
    let (unscaled, scale) = match step {
        Step::Add => same_scale().map(|(a, b)| (a.unscaled.checked_add(b.unscaled), scale))?,
        Step::Subtract => same_scale().map(|(a, b)| (a.unscaled.checked_sub(b.unscaled), scale))?,
        Step::Multiply => (a.unscaled.checked_mul(b.unscaled), a.scale.saturating_add(b.scale)),
        Step::Remainder if b.unscaled == 0 => return Err(division_by_zero()),
        Step::Remainder => same_scale().map(|(a, b)| (a.unscaled.checked_rem(b.unscaled), scale))?,
        _ => return Err(wrong_operand(step, &Value::Decimal(b))),
    };
    let unscaled = unscaled.filter(|_| usize::from(scale) <= crate::decimal::DIGITS_MAX).ok_or_else(out_of_range)?;
    // Rescaling to the same scale only checks that the result does not have too many digits.
    Decimal { unscaled, scale }.rescaled(scale).ok_or_else(out_of_range)
}

/// `a / b`, rounded half away from zero.
fn quotient(a: Decimal, b: Decimal) -> Result<Decimal> {
    let divisor = b.unscaled.unsigned_abs();
    if divisor == 0 {
        return Err(division_by_zero());
    }
    let out_of_range =
        || Error::new(Code::ValueOutOfRange, format!("arithmetic on {a} and {b} yields too many digits for a decimal"));
    let scale = a.scale.max(b.scale).max(QUOTIENT_SCALE_MIN);
    let (mut digits, mut rest) = (a.unscaled.unsigned_abs() / divisor, a.unscaled.unsigned_abs() % divisor);
    // Long division. Ten times the remainder may not fit 128 bits, so it is summed modulo the divisor.
    for _ in 0..scale - a.scale + b.scale {
        let (mut digit, mut sum) = (0, 0);
        for _ in 0..10 {
            sum += rest;
            if sum >= divisor {
                (digit, sum) = (digit + 1, sum - divisor);
            }
        }
        digits = digits.checked_mul(10).and_then(|digits| digits.checked_add(digit)).ok_or_else(out_of_range)?;
        rest = sum;
    }
    let rounded = digits.saturating_add((rest >= divisor.div_ceil(2)).into());
    let unscaled = i128::try_from(rounded).map_err(|_| out_of_range())? * a.unscaled.signum() * b.unscaled.signum();
    // Rescaling to the same scale only checks that the result does not have too many digits.
    Decimal { unscaled, scale }.rescaled(scale).ok_or_else(out_of_range)
}

fn doubles(step: &Step, a: f64, b: f64) -> Result<f64> {
    Ok(match step {
        Step::Add => a + b,
        Step::Subtract => a - b,
        Step::Multiply => a * b,
        Step::Divide | Step::Remainder if b == 0.0 => return Err(division_by_zero()),
        Step::Divide => a / b,
        Step::Remainder => a % b,
        _ => return Err(malformed_program()),
    })
}

fn division_by_zero() -> Error {
    Error::new(Code::DivisionByZero, "division by zero")
}

fn wrong_operand(step: &Step, value: &Value) -> Error {
    let name = match step {
        Step::Compare(_) => "a comparison".to_owned(),
        other => format!("{other:?}").to_lowercase(),
    };
    Error::new(Code::WrongType, format!("{name} does not apply to {value}, which is {}", value.kind()))
}

/// The work limit of one `LIKE`: the string's length times the length of a pattern segment.
const LIKE_STEPS_MAX: usize = 100_000_000;

/// LIKE with `%`, `_` and the escape character `\`. Runs in linear time, except for segments with `_` between two `%`.
///
/// Errors: `LimitExceeded` if such a segment would take too long.
pub fn is_like(text: &str, pattern: &str) -> Result<bool> {
    match_like(text, pattern, LIKE_STEPS_MAX)
}

/// Like `is_like`, on a thread where the statement's budget limits the time.
pub fn is_like_within_budget(text: &str, pattern: &str) -> Result<bool> {
    match_like(text, pattern, usize::MAX)
}

fn match_like(text: &str, pattern: &str, steps_max: usize) -> Result<bool> {
    let pattern = parse_pattern(pattern);
    let mut parts: Vec<&[PatternItem]> = pattern.split(|part| *part == PatternItem::Many).collect();
    let (Some(last), first) = (parts.pop(), parts.first().copied()) else { return Ok(text.is_empty()) };
    let Some(first) = first else { return Ok(strip_segment(text, last) == Some("")) };
    let Some(mut left) = strip_segment(text, first) else { return Ok(false) };
    for part in &parts[1..] {
        match find(left, part, steps_max)? {
            Some(rest) => left = rest,
            None => return Ok(false),
        }
    }
    let end = match last.len() {
        0 => Some(left.len()),
        count => left.char_indices().rev().nth(count - 1).map(|(at, _)| at),
    };
    Ok(end.is_some_and(|at| strip_segment(&left[at..], last) == Some("")))
}

/// Matches a pattern segment at the start of a string, and returns the rest of the string.
fn strip_segment<'t>(text: &'t str, part: &[PatternItem]) -> Option<&'t str> {
    let mut chars = text.chars();
    let fits = part.iter().all(|part| match (part, chars.next()) {
        (PatternItem::Char(wanted), Some(found)) => *wanted == found,
        (_, found) => found.is_some(),
    });
    fits.then_some(chars.as_str())
}

/// Finds the first match of a pattern segment, and returns the rest of the string after it.
fn find<'t>(text: &'t str, part: &[PatternItem], steps_max: usize) -> Result<Option<&'t str>> {
    let plain: Option<String> =
        part.iter().map(|part| if let PatternItem::Char(c) = part { Some(*c) } else { None }).collect();
    if let Some(plain) = plain {
        return Ok(text.find(&plain).map(|at| &text[at + plain.len()..]));
    }
    if text.len().saturating_mul(part.len()) > steps_max {
        return Err(Error::new(Code::LimitExceeded, "the pattern of LIKE is too long for this text"));
    }
    let mut meter = budget::Meter::default();
    for (at, _) in text.char_indices() {
        meter.add(part.len())?;
        if let Some(rest) = strip_segment(&text[at..], part) {
            return Ok(Some(rest));
        }
    }
    Ok(None)
}

#[derive(Clone, Copy, PartialEq)]
enum PatternItem {
    Char(char),
    One,
    Many,
}

fn parse_pattern(pattern: &str) -> Vec<PatternItem> {
    let mut parts = Vec::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        parts.push(match c {
            '%' => PatternItem::Many,
            '_' => PatternItem::One,
            '\\' => PatternItem::Char(chars.next().unwrap_or('\\')),
            c => PatternItem::Char(c),
        });
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    struct Row(Vec<Value>);

    impl EvalContext for Row {
        fn column(&self, position: usize) -> Result<Value> {
            self.0.get(position).cloned().ok_or_else(malformed_program)
        }
    }

    fn run(steps: Vec<Step>, row: Vec<Value>) -> Result<Value, Code> {
        CompiledExpression { text: String::new(), steps }.evaluate(&Row(row)).map_err(|error| error.code)
    }

    fn constant(value: impl Into<i64>) -> Step {
        Step::Constant(Value::Integer(value.into()))
    }

    #[test]
    fn boolean_operators_follow_three_valued_logic() {
        let truth = [Value::Boolean(true), Value::Boolean(false), Value::Null];
        for a in &truth {
            for b in &truth {
                let both = |step: Step| run(vec![Step::Column(0), Step::Column(1), step], vec![a.clone(), b.clone()]);
                let either = |wanted: bool| [a, b].contains(&&Value::Boolean(wanted));
                let and = if either(false) {
                    Value::Boolean(false)
                } else if a == b {
                    a.clone()
                } else {
                    Value::Null
                };
                let or = if either(true) {
                    Value::Boolean(true)
                } else if a == b {
                    a.clone()
                } else {
                    Value::Null
                };
                assert_eq!(both(Step::And), Ok(and), "{a} AND {b}");
                assert_eq!(both(Step::Or), Ok(or), "{a} OR {b}");
            }
        }
    }

    #[test]
    fn a_false_operand_of_and_suppresses_an_error_in_the_other() {
        // a <> 0 AND 10 / a > 2
        let steps = |a: i64| {
            let not_zero = [Step::Column(0), constant(0), Step::Compare(Comparison::NotEqual)];
            let large = [constant(10), Step::Column(0), Step::Divide, constant(2), Step::Compare(Comparison::Greater)];
            let steps = not_zero.into_iter().chain(large).chain([Step::And]).collect();
            run(steps, vec![Value::Integer(a)])
        };
        assert_eq!(steps(0), Ok(Value::Boolean(false)));
        assert_eq!(steps(3), Ok(Value::Boolean(true)));
        assert_eq!(run(vec![constant(1), constant(0), Step::Divide], vec![]), Err(Code::DivisionByZero));
    }

    #[test]
    fn numbers_are_exact_and_bounded() {
        let both = |a: Value, step: Step, b: Value| run(vec![Step::Column(0), Step::Column(1), step], vec![a, b]);
        let decimal = |text: &str| Value::Decimal(text.parse().unwrap());
        assert_eq!(both(decimal("0.1"), Step::Add, decimal("0.20")).unwrap().to_string(), "0.30");
        assert_eq!(both(decimal("1.5"), Step::Multiply, Value::Integer(3)).unwrap().to_string(), "4.5");
        assert_eq!(both(Value::Integer(i64::MAX), Step::Add, Value::Integer(1)), Err(Code::ValueOutOfRange));
        assert_eq!(both(Value::Integer(i64::MIN), Step::Remainder, Value::Integer(-1)), Ok(Value::Integer(0)));
        assert_eq!(both(Value::Integer(i64::MIN), Step::Divide, Value::Integer(-1)), Err(Code::ValueOutOfRange));
        assert_eq!(
            both(Value::Integer(1), Step::Compare(Comparison::Equal), decimal("1.00")),
            Ok(Value::Boolean(true))
        );
        assert_eq!(both(Value::Date(10), Step::Add, Value::Integer(5)), Ok(Value::Date(15)));
        assert_eq!(both(Value::Text("a".into()), Step::Add, Value::Integer(5)), Err(Code::WrongType));
    }

    #[test]
    fn decimals_are_divided_as_in_queries() {
        let divided = |a: &str, b: &str| {
            let quotient = quotient(a.parse().unwrap(), b.parse().unwrap());
            quotient.map(|quotient| quotient.to_string()).map_err(|error| error.code)
        };
        assert_eq!(divided("190.00", "100").as_deref(), Ok("1.9000000000000000"));
        assert_eq!(divided("-2", "3.0").as_deref(), Ok("-0.6666666666666667"));
        assert_eq!(divided("0", "-7").as_deref(), Ok("0.0000000000000000"));
        let most = "9".repeat(38);
        assert_eq!(divided(&"3".repeat(38), &most).as_deref(), Ok("0.3333333333333333"));
        assert_eq!(divided(&most, "0.5"), Err(Code::ValueOutOfRange));
        assert_eq!(divided("1", "0.00"), Err(Code::DivisionByZero));
    }

    #[test]
    fn the_size_of_produced_strings_is_limited() {
        let long = [Step::Constant(Value::Text("x".into())), Step::Cast(ColumnType::Char { length: 1 << 20 })];
        let joined = |count: usize| {
            let more = std::iter::repeat_n(long.iter().cloned().chain([Step::Concatenate]), count).flatten();
            run(long.iter().cloned().chain(more).chain([Step::Octets]).collect(), vec![])
        };
        assert_eq!(joined(4), Ok(Value::Integer(5 << 20)));
        assert_eq!(joined(300), Err(Code::LimitExceeded));
    }

    #[test]
    fn like_matches_wildcard_patterns() {
        for (text, pattern, wanted) in [
            ("", "", true),
            ("", "%", true),
            ("abc", "abc", true),
            ("abc", "a%", true),
            ("abc", "%c", true),
            ("abc", "%b%", true),
            ("abc", "_b_", true),
            ("abc", "_b", false),
            ("aXbXc", "a%b%c", true),
            ("aab", "%ab", true),
            ("a%c", "a\\%c", true),
            ("abc", "a\\%c", false),
            ("été", "_t_", true),
        ] {
            assert_eq!(is_like(text, pattern), Ok(wanted), "{text} LIKE {pattern}");
        }
    }

    #[test]
    fn malformed_programs_are_refused() {
        for steps in [vec![], vec![Step::And], vec![constant(1), constant(2)], vec![Step::Column(3)]] {
            assert_eq!(run(steps.clone(), vec![]), Err(Code::Internal), "{steps:?}");
        }
        assert_eq!(run(vec![Step::Now], vec![]), Err(Code::Internal));
    }

    proptest! {
        #[test]
        fn like_agrees_with_its_definition(text in "[ab]{0,6}", pattern in "[ab%_]{0,6}") {
            fn slow(text: &[char], pattern: &[char]) -> bool {
                match (pattern.split_first(), text.split_first()) {
                    (None, _) => text.is_empty(),
                    (Some(('%', rest)), _) => (0..=text.len()).any(|at| slow(&text[at..], rest)),
                    (Some((p, rest)), Some((t, others))) => (*p == '_' || p == t) && slow(others, rest),
                    (Some(_), None) => false,
                }
            }
            let chars = |text: &str| text.chars().collect::<Vec<char>>();
            prop_assert_eq!(is_like(&text, &pattern).unwrap(), slow(&chars(&text), &chars(&pattern)));
        }
    }
}
