//! Parses a column definition of CREATE TABLE or ALTER TABLE ... ADD COLUMN, including its default.

use crate::parse::StatementParser;
use crate::parse::ddl::calls::resolve_calls;
use crate::parse::ddl::constraint;
use crate::parse::ddl::sequence::identity_sequence;
use crate::parse::tokens::identity_options::moved_sequence_name;
use crate::program::literals::{Place, with_fixed_times};
use crate::program::times::with_now_for_clock;
use crate::program::user_calls::{inlined_form, postponed, written_form};
use crate::program::{AllowedSteps, ExprContext, Scope, TypeClass, compile_for_column, is_assignable, type_class_of};
use crate::queries::cast_to;
use crate::statement::{ColumnDraft, DeclaredType, DefaultDraft, ForeignKeyDraft};
use postgres::local_time::convert_for_assignment;
use sql_syntax::collation::check_collation;
use sql_syntax::literal::{constant_value, default_value};
use sql_syntax::nextval::nextval_of;
use sql_syntax::position::error_at;
use sql_syntax::printing::to_sql;
use sql_syntax::time_zone::defer_instant_literal;

use model::numeric::Numeric;
use model::program::EvalContext;
use model::sequence::CACHE_DEFAULT;
use model::table::ROW_ID;
use model::types::TypeSpelling;
use model::{Code, ColumnType, Error, Generated, Result, Sequence, Value, text};
use postgres::datetime::{DateContext, is_date_or_time};
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{ColumnDef, ColumnOption, DataType, ExactNumberInfo, Expr, GeneratedAs};

/// The number of hidden key values that an instance reserves at a time.
const HIDDEN_KEYS_CACHE: u32 = 100 * CACHE_DEFAULT;

pub(crate) fn column_draft(source: &StatementParser, definition: &ColumnDef) -> Result<ColumnDraft> {
    let name = fold_case(&definition.name);
    if name.text == ROW_ID {
        return Err(source.unsupported(&format!("a column named \"{ROW_ID}\""), name.at));
    }
    let in_column = |mut error: Error| {
        error.message = format!("column \"{}\": {}", name.text, error.message);
        error
    };
    let DeclaredType { ty, spelling, domain } = match serial_type(&definition.data_type) {
        Some(ty) => DeclaredType { ty, spelling: Some(TypeSpelling::Serial), domain: None },
        None => source.declared_type(&definition.data_type).map_err(in_column)?,
    };
    let mut draft = ColumnDraft {
        name: name.clone(),
        ty,
        spelling,
        domain,
        nullable: None,
        default: None,
        default_text: None,
        expression: None,
        primary: None,
        unique: None,
        checks: Vec::new(),
        foreign_keys: Vec::new(),
    };
    if spelling == Some(TypeSpelling::Serial) {
        let generated = Generated::Identity { sequence: identity_sequence(ty, &[])?, always: false };
        (draft.default, draft.nullable) = (Some(DefaultDraft::Generated(generated)), Some(false));
    }
    let says = |wanted: ColumnOption| definition.options.iter().any(|option| option.option == wanted);
    if says(ColumnOption::Null) && says(ColumnOption::NotNull) {
        let what = format!("column \"{}\" is declared both NULL and NOT NULL", name.text);
        return Err(error_at(Code::InvalidStatement, what, source.text, name.at));
    }
    for option in &definition.options {
        let constraint = option.name.as_ref().map(fold_case);
        match &option.option {
            ColumnOption::Null => draft.nullable = Some(true),
            ColumnOption::NotNull => draft.nullable = Some(false),
            ColumnOption::PrimaryKey(key) => {
                draft.primary = Some(constraint::primary_key_constraint_name(source, key)?.or(constraint))
            }
            ColumnOption::Unique(key) => {
                draft.unique = Some(constraint::unique_constraint_name(source, key)?.or(constraint))
            }
            ColumnOption::Check(check) => {
                draft.checks.push((
                    constraint::check_constraint_name(source, check)?.or(constraint),
                    resolve_calls(source, &check.expr)?,
                ));
            }
            ColumnOption::ForeignKey(key) => {
                let key = constraint::foreign_key_draft(source, key)?;
                draft.foreign_keys.push(ForeignKeyDraft { name: constraint, columns: vec![name.clone()], ..key });
            }
            ColumnOption::Default(expr) => {
                check_no_default(source, &draft)?;
                let place = Place { target: Some(ty), ..Place::default() };
                let expr = with_fixed_times(&resolve_calls(source, expr)?, place, source.rules)?;
                let default = compile_or_postpone_default(&expr, ty, AllowedSteps::Sql(source.rules))
                    .and_then(|default| default.rounded(draft.spelling));
                let default = default.map_err(in_column)?;
                draft.default_text = default.text(&expr, ty)?;
                draft.default = Some(default);
            }
            ColumnOption::Generated { generated_as, sequence_options, generation_expr: None, .. } => {
                check_no_default(source, &draft)?;
                draft.default = Some(identity(ty, *generated_as, sequence_options.as_deref())?);
                draft.nullable = Some(false);
            }
            named if moved_sequence_name(named).is_some() => {}
            ColumnOption::Collation(collation) => check_collation(collation).map_err(in_column)?,
            ColumnOption::Generated { generated_as: GeneratedAs::ExpStored, generation_expr: Some(expr), .. } => {
                check_no_default(source, &draft)?;
                draft.expression = Some(to_sql(resolve_calls(source, expr)?)?);
            }
            ColumnOption::Generated { .. } => {
                return Err(source.unsupported("a virtual generated column", name.at).with_hint("add STORED"));
            }
            other => return Err(source.unsupported(&format!("\"{other}\" on column \"{}\"", name.text), name.at)),
        }
    }
    Ok(draft)
}

fn check_no_default(source: &StatementParser, draft: &ColumnDraft) -> Result<()> {
    let what = format!("column \"{}\" has more than one default or generation expression", draft.name.text);
    match (&draft.default, &draft.expression) {
        (None, None) => Ok(()),
        _ => Err(error_at(Code::InvalidStatement, what, source.text, draft.name.at)),
    }
}

fn identity(
    ty: ColumnType,
    generated_as: GeneratedAs,
    options: Option<&[sqlparser::ast::SequenceOptions]>,
) -> Result<DefaultDraft> {
    if !ty.is_integer() {
        return Err(Error::new(Code::WrongType, format!("an identity column must have an integer type, not {ty}")));
    }
    let sequence = identity_sequence(ty, options.unwrap_or(&[]))?;
    let always = generated_as == GeneratedAs::Always;
    Ok(DefaultDraft::Generated(Generated::Identity { sequence, always }))
}

/// Returns the integer type of SERIAL, BIGSERIAL or SMALLSERIAL.
fn serial_type(ty: &DataType) -> Option<ColumnType> {
    let DataType::Custom(name, modifiers) = ty else { return None };
    let ty = match name.to_string().to_lowercase().as_str() {
        "serial" | "serial4" => ColumnType::Integer,
        "bigserial" | "serial8" => ColumnType::BigInt,
        "smallserial" | "serial2" => ColumnType::SmallInt,
        _ => return None,
    };
    modifiers.is_empty().then_some(ty)
}

/// The column that numbers the rows of a table without a primary key.
pub(crate) fn hidden_key() -> ColumnDraft {
    let sequence = Sequence { cache: HIDDEN_KEYS_CACHE, ..Sequence::default() };
    ColumnDraft {
        name: Name { text: ROW_ID.to_owned(), at: None },
        ty: ColumnType::BigInt,
        spelling: None,
        domain: None,
        nullable: Some(false),
        default: Some(DefaultDraft::Generated(Generated::Identity { sequence, always: true })),
        default_text: None,
        expression: None,
        primary: None,
        unique: None,
        checks: Vec::new(),
        foreign_keys: Vec::new(),
    }
}

fn default_scope(form: AllowedSteps) -> Scope<'static> {
    Scope { table: "", columns: &[], variables: &[], context: ExprContext::Default, form }
}

/// Like `compile_default`, for the parser, which must postpone a default that calls users' functions.
pub(super) fn compile_or_postpone_default(expr: &Expr, ty: ColumnType, form: AllowedSteps) -> Result<DefaultDraft> {
    if nextval_of(expr).is_none()
        && let Some(program) = postponed(expr, default_scope(form))?
    {
        return Ok(DefaultDraft::Generated(Generated::Computed(program)));
    }
    compile_default(expr, ty, form)
}

/// Compiles the DEFAULT expression of a column of this type.
///
/// Errors: those of the expression; `WrongType` and `ValueOutOfRange` when its value does not fit the column.
pub(crate) fn compile_default(expr: &Expr, ty: ColumnType, form: AllowedSteps) -> Result<DefaultDraft> {
    let mut expr = expr.clone();
    if ty != ColumnType::TimestampTz && matches!(constant_value(&expr), Some(Ok(Value::TimestampTz(_)))) {
        defer_instant_literal(&mut expr, form.rules().dialect.time_zone);
    }
    let expr = &expr;
    if let (ColumnType::TimestampTz, Some(Ok(local @ (Value::Date(_) | Value::Timestamp(_))))) =
        (ty, constant_value(expr))
        && form.rules().uses_binder()
    {
        let instant = convert_for_assignment(local, ty, form.rules().dialect.time_zone)?;
        return text::assignment_cast(instant, ty).map(DefaultDraft::Constant);
    }
    if let Some(value) = default_value(expr, ty) {
        return value.or_else(|error| time_in_other_form(expr, ty).ok_or(error)).map(DefaultDraft::Constant);
    }
    if let Some(name) = nextval_of(expr) {
        if !ty.is_integer() {
            return Err(Error::new(Code::WrongType, format!("nextval returns bigint, but the column's type is {ty}")));
        }
        return Ok(DefaultDraft::Generated(Generated::NextOf { name, sequence: Sequence::default() }));
    }
    // The text would not show a call within a user's function, so such a default runs as a query instead.
    let with_now = with_now_for_clock(expr, ty, default_scope(form)).filter(|_| inlined_form(expr).is_none());
    let computed = with_now.as_ref().unwrap_or(expr);
    let (mut program, mut class) = compile_for_column(computed, Some(ty), default_scope(form))?;
    // A call of a user's function keeps its text, which records the dependency.
    if program.is_constant() && inlined_form(expr).is_none() {
        let mut value = program.evaluate(&NoRow)?;
        // A cast keeps only the digits that every value of the float's type has.
        if let (Value::Double(_), ColumnType::Decimal { .. } | ColumnType::Numeric { .. }) = (&value, ty)
            && form.rules().uses_binder()
        {
            let exact = cast_to(Expr::Nested(Box::new(computed.clone())), DataType::Numeric(ExactNumberInfo::None));
            value = compile_for_column(&exact, Some(ty), default_scope(form))?.0.evaluate(&NoRow)?;
        }
        let value = convert_for_assignment(value, ty, form.rules().dialect.time_zone)?;
        return text::assignment_cast(value, ty).map(DefaultDraft::Constant);
    }
    // A string column takes any value as its text, such as that of `gen_random_uuid()`.
    if text::is_text(ty) && !matches!(class, TypeClass::Null | TypeClass::Text) && inlined_form(expr).is_none() {
        let printed = cast_to(computed.clone(), DataType::Text);
        (program, class) = compile_for_column(&printed, Some(ty), default_scope(form))?;
    }
    program.text = to_sql(written_form(expr).clone())?;
    if class != TypeClass::Null && !is_assignable(class, ty) {
        return Err(Error::new(Code::WrongType, format!("DEFAULT {} does not fit the type {ty}", written_form(expr))));
    }
    Ok(DefaultDraft::Generated(Generated::Computed(program)))
}

/// Reads a literal such as `'2024-01-01 00:00 UTC'` or `'epoch'::date`, which is not in ISO 8601.
fn time_in_other_form(literal: &Expr, ty: ColumnType) -> Option<Value> {
    let is_own = |data_type: &DataType| sql_syntax::types::column_type(data_type).is_ok_and(|own| own == ty);
    let mut value = match literal {
        Expr::Cast { expr, data_type, .. } if is_own(data_type) => constant_value(expr),
        Expr::TypedString(typed) if is_own(&typed.data_type) => constant_value(&Expr::Value(typed.value.clone())),
        _ => constant_value(literal),
    }?
    .ok()
    .filter(|value| is_date_or_time(ty) && matches!(value, Value::Text(_)))?;
    DateContext::default().prepare_assignment(&mut value, ty).ok()?;
    value.coerce(ty).ok()
}

/// The digits that the catalog shows of a number in a column of this type; None for any other value.
pub(crate) fn stored_number(value: &Value, ty: ColumnType) -> Option<Numeric> {
    match (value, ty) {
        (Value::Decimal(number), ColumnType::Decimal { .. }) => Some(number.normalized().into()),
        _ if type_class_of(ty) == TypeClass::Number => value.to_string().parse().ok(),
        _ => None,
    }
}

impl DefaultDraft {
    /// The SQL text of a constant default whose value does not show it: a computation, or a number that its column has
    /// converted. The catalog shows that text, and a change of the column's type reads it again.
    pub(crate) fn text(&self, written: &Expr, ty: ColumnType) -> Result<Option<String>> {
        let Self::Constant(value) = self else { return Ok(None) };
        let mut core = written;
        while let Expr::Nested(inner) | Expr::Cast { expr: inner, .. } = core {
            core = inner;
        }
        let is_computed = matches!(core, Expr::BinaryOp { .. } | Expr::Function(_) | Expr::Case { .. });
        let exact: Option<Numeric> = match constant_value(core).and_then(Result::ok) {
            Some(Value::Decimal(number)) => Some(number.into()),
            // A quoted number is read as the column's type, but without its scale.
            Some(Value::Text(text)) if core != written || matches!(ty, ColumnType::Decimal { .. }) => text.parse().ok(),
            _ => None,
        };
        // A float prints like the number that it has rounded.
        let is_float = matches!(ty, ColumnType::Real | ColumnType::Double);
        let is_rounded = exact.zip(stored_number(value, ty)).is_some_and(|(exact, stored)| {
            if is_float { core == written } else { exact.to_string() != stored.to_string() }
        });
        let is_real = |ty: &DataType| matches!(sql_syntax::types::column_type(ty), Ok(ColumnType::Real));
        let is_widened =
            matches!(written, Expr::Cast { data_type, .. } if is_real(data_type)) && ty != ColumnType::Real;
        (is_computed || is_rounded || is_widened).then(|| to_sql(written.clone())).transpose()
    }

    /// Rounds a constant to the precision of its column. A computed value is rounded when it is written.
    ///
    /// Errors: `ValueOutOfRange`.
    pub(crate) fn rounded(self, spelling: Option<TypeSpelling>) -> Result<Self> {
        match self {
            Self::Constant(value) => model::precision::fit(value, spelling).map(Self::Constant),
            generated @ Self::Generated(_) => Ok(generated),
        }
    }
}

/// The evaluation context of a constant expression, which has no row.
struct NoRow;

impl EvalContext for NoRow {
    fn column(&self, _: usize) -> Result<Value> {
        Err(Error::internal("a DEFAULT expression cannot read a column"))
    }
}
