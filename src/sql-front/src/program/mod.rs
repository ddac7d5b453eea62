//! Compiles the expressions of table definitions and procedures to a `model::program`.
//!
//! `sql` leaves the expression to the query engine or to the binder (`bound`), and records the rules by which they plan
//! it: see `model::rules`. `portable` finds those that mean the same to both.
//!
//! `basic` is the compiler of formats 1 to 7. It is used while the cluster has such a format, and for expressions that
//! only it accepts, such as those that are nested too deeply for the light executor: procedures are stored as text, and
//! must keep compiling.

mod basic;
mod bound;
pub(super) mod literals;
mod portable;
pub(super) mod session_calls;
mod sql;
pub(super) mod times;
pub(super) mod user_calls;

pub use bound::BoundExpression;

use model::program::{STEPS_MAX, Step};
use model::types::TypeSpelling;
use model::{Code, ColumnType, CompiledExpression, Error, Result, Table};
use sql_cluster::Schema;
use sql_cluster::expression::reads_time_zone;
use sql_cluster::rules::Rules;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::literal;
use sql_syntax::printing::to_sql;
use sql_syntax::types::{column_type_among, data_type_of, time_rounding};
use sqlparser::ast::{self, CastKind, Expr};
use sqlparser::parser::Parser;
use user_calls::written_form;
use zones::TimeZone;

/// The columns and variables that an expression may refer to.
#[derive(Clone, Copy)]
pub(super) struct Scope<'a> {
    /// The table name that may qualify column names, as in `t.a`.
    pub table: &'a str,
    /// None in a default.
    pub columns: &'a [ScopeColumn],
    /// The types of the procedure variables that `$1`, `$2`, ... stand for; `$1` is at index 0.
    pub variables: &'a [ColumnType],
    pub context: ExprContext,
    pub form: AllowedSteps,
}

/// A column that an expression may name.
#[derive(Clone)]
pub(crate) struct ScopeColumn {
    pub name: String,
    pub position: usize,
    pub ty: ColumnType,
    pub spelling: Option<TypeSpelling>,
}

impl ScopeColumn {
    pub fn of(table: &Table, position: usize) -> Self {
        let column = &table.columns[position];
        Self { name: column.name.clone(), position, ty: column.ty, spelling: column.spelling }
    }
}

/// The steps that a program may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AllowedSteps {
    /// Only those that the builds before format 8 know.
    Basic,
    Sql(Rules),
}

impl AllowedSteps {
    /// The newest form that all instances of the cluster evaluate.
    pub fn of(schema: &dyn Schema) -> Self {
        Self::with_rules(Rules::of_definition(schema), schema)
    }

    pub fn with_rules(rules: Rules, schema: &dyn Schema) -> Self {
        if schema.supports_sql_expressions() { Self::Sql(rules) } else { Self::Basic }
    }

    /// Like `of`, for an expression over the rows of a table. Each instance evaluates those of a global table for
    /// itself, and may have other rules for a named time zone, so they compute in UTC.
    pub fn for_rows_of(table: &Table, schema: &dyn Schema) -> Self {
        let rules = Rules::of_definition(schema);
        Self::with_rules(if table.is_global() { rules.in_zone(TimeZone::UTC) } else { rules }, schema)
    }

    pub fn rules(self) -> Rules {
        if let Self::Sql(rules) = self { rules } else { Rules::old() }
    }
}

/// The rules of a stored program, which it keeps when it is compiled again.
///
/// Errors: those of `Rules::of_expression`.
pub(super) fn rules_of(program: &CompiledExpression) -> Result<Rules> {
    program.sql_step().map_or(Ok(Rules::old()), Rules::of_expression)
}

impl Scope<'_> {
    /// Whether a column's qualifier names the table, with or without its schema.
    fn is_table(&self, qualifier: &str) -> bool {
        self.table.strip_suffix(qualifier).is_some_and(|schema| schema.is_empty() || schema.ends_with('.'))
    }

    /// The position and the type of a column.
    fn column(&self, name: &str) -> Result<(usize, ColumnType)> {
        let Some(ScopeColumn { position, ty, .. }) = self.columns.iter().find(|column| column.name == name) else {
            return Err(match self.context {
                ExprContext::Default => {
                    Error::new(Code::Unsupported, format!("a default cannot read column \"{name}\""))
                }
                ExprContext::Procedure if self.columns.is_empty() => {
                    Error::new(Code::NoSuchColumn, format!("there is no variable \"{name}\""))
                }
                _ => Error::new(Code::NoSuchColumn, format!("table \"{}\" has no column \"{name}\"", self.table)),
            });
        };
        Ok((*position, *ty))
    }

    /// Errors: `InvalidStatement` unless the expression may read the time and random values.
    fn check_volatile(&self) -> Result<()> {
        if matches!(self.context, ExprContext::Default | ExprContext::Procedure) {
            return Ok(());
        }
        let message = "a condition or conversion of rows must not depend on the time or on random values: it is \
                       evaluated more than once";
        Err(Error::new(Code::InvalidStatement, message))
    }

    /// Where the expression is, for messages.
    fn place(&self) -> &'static str {
        match self.context {
            ExprContext::Condition | ExprContext::Default | ExprContext::Conversion => "in a table's definition",
            ExprContext::Procedure => "in a procedure that writes",
        }
    }
}

/// The visible columns of a table, in the form that `Scope` needs.
pub(super) fn columns_of(table: &Table) -> Vec<ScopeColumn> {
    table.visible_positions().map(|at| ScopeColumn::of(table, at)).collect()
}

/// The context in which an expression is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExprContext {
    /// A condition on rows. It must be deterministic.
    Condition,
    /// The default of a column, which reads no other columns.
    Default,
    /// The new value of a column that changes its type, or a computed one. It must be deterministic.
    Conversion,
    Procedure,
}

/// A family of types whose values can be compared with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TypeClass {
    Null,
    Boolean,
    Number,
    Text,
    Bytes,
    Uuid,
    Date,
    Time,
    Timestamp,
    Interval,
    Array,
}

/// Compiles a condition.
///
/// Errors: `Unsupported`, `NoSuchColumn`, `WrongType`, `LimitExceeded`; `InvalidStatement` if it must be deterministic
/// and is not.
pub(super) fn compile_condition(expr: &Expr, scope: Scope<'_>) -> Result<CompiledExpression> {
    let (program, class) = compile(expr, scope)?;
    match class {
        TypeClass::Boolean | TypeClass::Null => Ok(program),
        _ => Err(Error::new(Code::WrongType, format!("{} is not a boolean condition", written_form(expr)))),
    }
}

/// Compiles an expression.
///
/// Errors: as `compile_condition`.
pub(super) fn compile(expr: &Expr, scope: Scope<'_>) -> Result<(CompiledExpression, TypeClass)> {
    compile_for_column(expr, None, scope)
}

/// Like `compile`, for the value of a column. Casts may name the enum of that `target` type.
pub(super) fn compile_for_column(
    expr: &Expr,
    target: Option<ColumnType>,
    scope: Scope<'_>,
) -> Result<(CompiledExpression, TypeClass)> {
    let (steps, class) = steps_of(expr, target, scope)?;
    Ok((CompiledExpression { text: to_sql(written_form(expr).clone())?, steps }, class))
}

/// Compiles the expression of USING, and its conversion to the column's new type.
///
/// Errors: as `compile_condition`.
pub(super) fn compile_with_cast(expr: &Expr, ty: ColumnType, scope: Scope<'_>) -> Result<CompiledExpression> {
    // A cast to the new type only spells out the conversion, which rejects long strings instead of truncating them.
    // A bit string has no other way to change its length, so there the cast stays.
    let operand = operand_of_cast(expr, ty).filter(|_| !ty.scalar().is_bit_string());
    // The conversion itself reads only ISO 8601.
    let reads_dates =
        postgres::datetime::is_date_or_time(ty) && scope.form.rules().recorded.is_some_and(|rules| rules.is_postgres);
    let operand = operand.filter(|it| !(reads_dates && matches!(steps_of(it, None, scope), Ok((_, TypeClass::Text)))));
    let converted = operand.and_then(|operand| steps_of(operand, Some(ty), scope).ok());
    let (mut steps, _) = converted.map_or_else(|| steps_of(expr, Some(ty), scope), Ok)?;
    // The conversion computes in UTC, and a cast in the zone that its step records.
    let rules = scope.form.rules();
    if rules.uses_binder() && !rules.dialect.time_zone.is_utc() && steps.iter().any(converts_instants) {
        let data_type = if model::text::is_text(ty) { ast::DataType::Text } else { data_type_of(ty)? };
        let operand = Box::new(Expr::Nested(Box::new(operand.unwrap_or(expr).clone())));
        let cast = Expr::Cast { kind: CastKind::Cast, expr: operand, data_type, array: false, format: None };
        let (casting, from) = sql::compile_by_rules(&cast, Some(ty), scope, rules)?;
        steps = [casting, vec![Step::Convert { from, to: ty }]].concat();
    }
    Ok(CompiledExpression { text: format!("{expr} as {ty}"), steps })
}

/// Whether a step changes instants to other values, or others to instants.
pub(super) fn converts_instants(step: &Step) -> bool {
    let is_instant = |ty: &ColumnType| ty.scalar() == ColumnType::TimestampTz;
    matches!(step, Step::Convert { from: Some(from), to } if is_instant(from) != is_instant(to))
}

/// Compiles an expression that must give the same value for a row in every session and at every time. Returns its
/// steps, which convert the value to `to` if that is given, and the type of their result.
///
/// Errors: as `compile_condition`.
pub(super) fn compile_immutable_expression(
    expr: &Expr,
    to: Option<ColumnType>,
    scope: Scope<'_>,
) -> Result<(Vec<Step>, ColumnType)> {
    let written = written_form(expr);
    let mutable = |cause: &str| {
        let message = format!("{written} is not immutable: it depends on {cause}");
        Error::precise(Code::InvalidStatement, model::sqlstate::INVALID_OBJECT_DEFINITION, message)
    };
    let (mut steps, from) = sql::compile(expr, to, scope).map_err(|error| match scope.check_volatile() {
        Err(volatile) if volatile == error => mutable("the time or on random values"),
        _ => error,
    })?;
    let untyped =
        || Error::new(Code::Unsupported, format!("{written} has no type that a column can have")).with_hint("CAST it");
    let to = to.or(from).ok_or_else(untyped)?;
    if from != Some(to) {
        check_conversion(written, from.map_or(TypeClass::Null, type_class_of), to)
            .map_err(|error| error.with_hint("CAST it"))?;
    }
    // An expression that is immutable by the old rules stays so, and computes in UTC.
    let reads_zone = |step: &Step| {
        let Step::Sql(sql) = step else { return false };
        let (text, inputs, rules) = (sql.text(), sql.inputs(), Rules::new(sql.rules()));
        let is_immutable = || BoundExpression::new(text, inputs, rules).is_ok_and(|it| it.is_immutable());
        [rules, Rules::old()].into_iter().all(|it| reads_time_zone(text, inputs, it))
            && !(rules.uses_binder() && is_immutable())
    };
    let converts_instant =
        from.is_some_and(|from| (from == ColumnType::TimestampTz) != (to == ColumnType::TimestampTz));
    if converts_instant || steps.iter().any(reads_zone) {
        return Err(mutable("the session's time zone").with_hint("use AT TIME ZONE, and give each literal an offset"));
    }
    steps.push(Step::Convert { from, to });
    Ok((steps, to))
}

/// Adds the CAST that an assignment of a REAL to a DECIMAL implies. Its value, a double, has more digits.
pub(super) fn with_assignment_cast(expr: Expr, to: Option<ColumnType>, scope: Scope<'_>) -> Result<Expr> {
    let is_real = |expr: &Expr| {
        literal::constant_value(expr).is_none()
            && matches!(sql::compile(expr, None, scope), Ok((_, Some(ColumnType::Real))))
    };
    match to {
        Some(to @ ColumnType::Decimal { .. }) if is_real(&expr) => {
            let (expr, data_type) = (Box::new(Expr::Nested(Box::new(expr))), data_type_of(to)?);
            Ok(Expr::Cast { kind: CastKind::Cast, expr, data_type, array: false, format: None })
        }
        _ => Ok(expr),
    }
}

/// Returns the operand, if the expression is a cast to this type.
pub(super) fn operand_of_cast(expr: &Expr, ty: ColumnType) -> Option<&Expr> {
    match expr {
        Expr::Nested(inner) => operand_of_cast(inner, ty),
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, format: None, array: false } => {
            column_type_among(data_type, [ty])
                .is_ok_and(|target| target == ty && time_rounding(data_type).is_none())
                .then_some(&**expr)
        }
        _ => None,
    }
}

/// Compiles an expression, and its conversion to the `target` type if that is given.
fn steps_of(expr: &Expr, target: Option<ColumnType>, scope: Scope<'_>) -> Result<(Vec<Step>, TypeClass)> {
    // A default is converted when it is assigned.
    let to = target.filter(|_| scope.context != ExprContext::Default);
    let constant =
        if scope.form.rules().has_wide_numbers() { literal::exact_constant } else { literal::constant_value };
    if scope.form == AllowedSteps::Basic || constant(expr).is_some() {
        return basic::compile(expr, to, scope);
    }
    let planned = sql::compile(expr, target, scope).and_then(|(mut steps, from)| {
        let class = from.map_or(TypeClass::Null, type_class_of);
        let Some(to) = to else { return Ok((steps, class)) };
        check_conversion(expr, class, to)?;
        steps.push(Step::Convert { from, to });
        Ok((steps, type_class_of(to)))
    });
    planned.or_else(|error| {
        // If both compilers find the same mistake, prefer the message that has the user's names in it.
        let is_same = |basic: &Error| basic.code == error.code && basic.code != Code::Unsupported;
        basic::compile(expr, to, scope).map_err(|basic| if is_same(&basic) { basic } else { error.clone() })
    })
}

/// Parses the text of a constraint or a default. Returns None if it is not an expression.
pub(super) fn parse_text(program: &CompiledExpression) -> Option<Expr> {
    parse_expression(&program.text)
}

/// Like `parse_text`, for any stored expression.
pub(crate) fn parse_expression(text: &str) -> Option<Expr> {
    Parser::new(&PicodataDialect).try_with_sql(text).ok()?.parse_expr().ok()
}

/// Errors: `LimitExceeded` for an expression with too many parts.
fn check_size(part_count: usize) -> Result<()> {
    if part_count <= STEPS_MAX {
        return Ok(());
    }
    let message = format!("an expression of a table's definition has at most {STEPS_MAX} parts");
    Err(Error::new(Code::LimitExceeded, message))
}

/// The type class of a column type.
#[deny(clippy::wildcard_enum_match_arm)]
pub(super) fn type_class_of(ty: ColumnType) -> TypeClass {
    use ColumnType as T;
    match ty {
        T::Boolean => TypeClass::Boolean,
        T::SmallInt
        | T::Integer
        | T::BigInt
        | T::Unsigned
        | T::Real
        | T::Double
        | T::Decimal { .. }
        | T::Numeric { .. } => TypeClass::Number,
        T::Char { .. } | T::Varchar { .. } | T::Text | T::Json | T::Jsonb | model::canonical_text_types!() => {
            TypeClass::Text
        }
        T::Interval => TypeClass::Interval,
        T::Array(_) => TypeClass::Array,
        T::Varbinary => TypeClass::Bytes,
        T::Uuid => TypeClass::Uuid,
        T::Date => TypeClass::Date,
        T::Time => TypeClass::Time,
        T::Timestamp | T::TimestampTz => TypeClass::Timestamp,
    }
}

/// Whether values of this kind can be put into a column of type `ty`.
pub(super) fn is_assignable(class: TypeClass, ty: ColumnType) -> bool {
    let wanted = type_class_of(ty);
    // A timestamp can be truncated to a date. A string can be parsed as anything but a number or a boolean.
    class == wanted
        || (class == TypeClass::Timestamp && wanted == TypeClass::Date)
        || (class == TypeClass::Date && wanted == TypeClass::Timestamp)
        || (class == TypeClass::Text && wanted != TypeClass::Number && wanted != TypeClass::Boolean)
}

/// Whether `model::conversion` can convert values of this class to `ty`.
fn converts_to(class: TypeClass, ty: ColumnType) -> bool {
    match (class, type_class_of(ty)) {
        (TypeClass::Null | TypeClass::Text, _)
        | (TypeClass::Number, TypeClass::Boolean)
        | (TypeClass::Timestamp, TypeClass::Time) => true,
        (TypeClass::Boolean, TypeClass::Number) => ty.is_integer(),
        (_, TypeClass::Text) => class != TypeClass::Bytes && model::text::is_text(ty),
        _ => is_assignable(class, ty),
    }
}

/// Checks a program's casts. Compiling a procedure does not reject an impossible cast, because the procedure may be
/// stored already.
///
/// Errors: `WrongType` for an impossible cast.
pub(super) fn check_casts(program: &CompiledExpression) -> Result<()> {
    program.steps.iter().try_for_each(|step| match step {
        Step::Convert { from: Some(from), to } => check_cast(*from, *to),
        _ => Ok(()),
    })
}

/// Compiles an expression over a procedure's variables; None when it must run as a query.
pub(super) fn compile_over_variables(
    expr: &Expr,
    variables: &[ColumnType],
    form: AllowedSteps,
) -> Option<CompiledExpression> {
    let scope = Scope { table: "", columns: &[], variables, context: ExprContext::Procedure, form };
    let (program, _) = compile(expr, scope).ok()?;
    check_casts(&program).is_ok().then_some(program)
}

/// Like `compile_over_variables`, by these rules alone. Returns the steps and the type of their result.
pub(super) fn plan_over_variables(
    expr: &Expr,
    variables: &[ColumnType],
    rules: Rules,
) -> Option<(Vec<Step>, Option<ColumnType>)> {
    let scope =
        Scope { table: "", columns: &[], variables, context: ExprContext::Procedure, form: AllowedSteps::Sql(rules) };
    sql::compile_by_rules(expr, None, scope, rules).ok()
}

fn check_cast(from: ColumnType, to: ColumnType) -> Result<()> {
    if converts_to(type_class_of(from), to) {
        return Ok(());
    }
    Err(Error::new(Code::WrongType, format!("a value of type {from} cannot be cast to {to} here")))
}

/// Errors: `WrongType` if the values of this expression cannot become those of a column of type `to`.
fn check_conversion(expr: &Expr, class: TypeClass, to: ColumnType) -> Result<()> {
    if converts_to(class, to) {
        return Ok(());
    }
    let message = format!("{expr} is {}, which cannot be converted to {to}", name_of(class));
    Err(Error::new(Code::WrongType, message).with_hint("specify the conversion with USING"))
}

/// The variable that a placeholder stands for, from 0.
pub(super) fn variable_of_placeholder(expr: &Expr) -> Option<usize> {
    let Expr::Value(value) = expr else { return None };
    let ast::Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

fn name_of(class: TypeClass) -> &'static str {
    match class {
        TypeClass::Null => "null",
        TypeClass::Boolean => "boolean",
        TypeClass::Number => "a number",
        TypeClass::Text => "text",
        TypeClass::Bytes => "varbinary",
        TypeClass::Uuid => "uuid",
        TypeClass::Date => "a date",
        TypeClass::Time => "a time",
        TypeClass::Timestamp => "a timestamp",
        TypeClass::Interval => "an interval",
        TypeClass::Array => "an array",
    }
}
