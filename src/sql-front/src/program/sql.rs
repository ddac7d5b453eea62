//! Compiles an expression to a `Step::Sql`, after the steps that push its operands.
//!
//! Columns and variables become inputs. So do random values, because a procedure's script may run twice and must
//! compute the same both times.

use super::user_calls::{column_inputs, inlined_form, written_form};
use super::{ExprContext, Scope, check_size, variable_of_placeholder};
use crate::plain_numeric::PLAIN_NUMERIC;
use model::expression::SqlExpression;
use model::program::Step;
use model::temporal::MICROS_PER_DAY;
use model::types::TypeSpelling;
use model::{Code, ColumnType, Error, Result, Value, text};
use postgres::datetime::{DateOrder, is_date_or_time};
use sql_cluster::expression;
use sql_cluster::rules::Rules;
use sql_syntax::call::{AS_NUMERIC, TRIM_PADDING, builtin_call};
use sql_syntax::extension_calls::{self, ExtensionCall, function_name_in_public_schema};
use sql_syntax::fold_case;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::jsonb::needs_jsonb;
use sql_syntax::printing::to_sql;
use sql_syntax::types::{column_type_among, data_type_of};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{
    self, BinaryOperator, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident,
    ObjectNamePart, Query, ValueWithSpan,
};
use zones::TimeZone;

/// Returns the steps of an expression and its type, unless that is an untyped NULL.
///
/// Errors: as `super::compile_condition`.
pub(super) fn compile(
    expr: &Expr,
    target: Option<ColumnType>,
    scope: Scope<'_>,
) -> Result<(Vec<Step>, Option<ColumnType>)> {
    let rules = scope.form.rules();
    compile_by_rules(expr, target, scope, rules)
        .or_else(|error| rules.fallbacks().find_map(|it| compile_by_rules(expr, target, scope, it).ok()).ok_or(error))
}

/// Like `compile`, by these rules alone.
pub(super) fn compile_by_rules(
    expr: &Expr,
    target: Option<ColumnType>,
    scope: Scope<'_>,
    rules: Rules,
) -> Result<(Vec<Step>, Option<ColumnType>)> {
    let (written, inlined) = (written_form(expr), inlined_form(expr));
    let explained = |error: Error| match error.code {
        Code::Unsupported => {
            let message = format!("\"{written}\" is not supported {}: {}", scope.place(), error.message);
            Error { message, ..error }
        }
        _ => error,
    };
    // The steps must read the columns in the order of the text, which a function's body need not follow.
    let inputs = if inlined.is_some() { column_inputs(written, scope)? } else { Vec::new() };
    let (written_count, is_expanded) = (inputs.len(), inlined.is_some() || scope.context == ExprContext::Procedure);
    let mut bound = inlined.unwrap_or(expr).clone();
    let mut binder = Binder { scope, rules, is_expanded, inputs, node_count: 0, target, named_types: Vec::new() };
    if !is_expanded {
        walk::change(&mut bound, &mut ExtensionLowering).map_err(explained)?;
    }
    walk::change(&mut bound, &mut binder).map_err(explained)?;
    if inlined.is_some() && binder.inputs[written_count..].iter().any(|(step, _)| matches!(step, Step::Column(_))) {
        return Err(explained(unsupported("a function reads a name that is not one of its parameters")));
    }
    let (mut steps, mut types): (Vec<Step>, Vec<ColumnType>) = binder.inputs.into_iter().unzip();
    // The binder removes the padding, which a NUMERIC of any size would keep.
    let loses_padding =
        |ty: &ColumnType| ty.scalar() == PLAIN_NUMERIC && target.is_some_and(ColumnType::has_wide_numbers);
    if let (Expr::Identifier(_), [ty]) = (&bound, &types[..])
        && !loses_padding(ty)
    {
        return Ok((steps, Some(*ty)));
    }
    if rules.uses_binder() {
        spell_input_types(&mut bound, &steps, &types, scope)?;
    }
    // An expression is planned without the catalog, and knows only the types of its inputs: see also
    // `SqlExpression::uses_jsonb`.
    for ty in binder.named_types {
        if !types.contains(&ty) {
            steps.push(Step::Constant(Value::Null));
            types.push(ty);
        }
    }
    // The length of a VARCHAR does not affect any expression, so widening the column leaves the steps as they are.
    let unlimited = |ty| if matches!(ty, ColumnType::Varchar { .. }) { ColumnType::Text } else { ty };
    let (text, types) = (to_sql(bound)?, types.into_iter().map(unlimited).collect::<Vec<_>>());
    let is_stored = scope.context != ExprContext::Procedure;
    let planned = expression::plan(&text, &types, if is_stored { Rules::new(rules.recorded) } else { rules })
        .map_err(explained)?;
    let time =
        if planned.reads_time() { scope.check_volatile().map(|()| Step::Now)? } else { Step::Constant(Value::Null) };
    steps.insert(0, time);
    // A default that varies is computed for each statement, in the zone of its session.
    let varies = steps.iter().any(|step| matches!(step, Step::Now | Step::Random | Step::NewUuid));
    let zone = if is_stored && !varies { zone_to_record(&text, &types, rules) } else { None };
    let reads_dates = scope.context == ExprContext::Conversion
        && rules.uses_binder()
        && target.is_some_and(is_date_or_time)
        && types.iter().any(|ty| text::is_text(ty.scalar()));
    let mut sql = SqlExpression::new(text, types, rules.recorded, zone.map(|it| it.to_string()));
    let order = rules.dialect.date_order.filter(|order| reads_dates && *order != DateOrder::Mdy);
    sql.date_order = order.map(|order| order.name().to_owned());
    let is_wide = scope.context == ExprContext::Conversion && rules.has_wide_numbers() && planned.may_exceed_scale();
    let ty = if is_wide { Some(ColumnType::NUMERIC) } else { planned.result_type() };
    steps.push(Step::Sql(Box::new(if is_stored { sql } else { sql.with_evaluator(planned) })));
    Ok((steps, ty))
}

/// Casts the inputs whose stored types would mean other types to the binder than their columns have in a query.
fn spell_input_types(expr: &mut Expr, steps: &[Step], types: &[ColumnType], scope: Scope<'_>) -> Result<()> {
    struct Casts(Vec<(String, DataType)>);
    impl RewritingVisitor for Casts {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Expr::Identifier(name) = &*expr
                && let Some((_, ty)) = self.0.iter().find(|(input, _)| *input == name.value)
            {
                *expr = cast(expr.clone(), ty.clone());
            }
            Ok(())
        }
    }
    // VARCHAR and TEXT differ only beside CHAR. Elsewhere a change from one to the other leaves the steps as they are.
    let has_char = types.iter().any(|ty| matches!(ty.scalar(), ColumnType::Char { .. }))
        || ["AS CHAR", "::CHAR", "BPCHAR"].iter().any(|cast| expr.to_string().to_uppercase().contains(cast));
    let mut casts = Casts(Vec::new());
    for (at, step) in steps.iter().enumerate() {
        let Some(column) = scope.columns.iter().find(|it| *step == Step::Column(it.position)) else { continue };
        let ty = match (column.ty, column.spelling) {
            (ColumnType::Varchar { .. }, _) | (ColumnType::Text, Some(TypeSpelling::Varchar)) if has_char => {
                DataType::Varchar(None)
            }
            (ColumnType::Json, Some(TypeSpelling::Jsonb)) => DataType::JSONB,
            (ty, None) if ty.scalar() == PLAIN_NUMERIC => data_type_of(ty)?,
            _ => continue,
        };
        casts.0.push((SqlExpression::input_name(at), ty));
    }
    walk::change(expr, &mut casts)
}

fn cast(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
}

/// The standard SQL for the engine's own calls, with which an inlined function converts its arguments.
fn standard_form(call: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &call.args else { return None };
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = list.args.first()? else { return None };
    match fold_case(call.name.0.last()?.as_ident()?).text.as_str() {
        AS_NUMERIC => Some(cast(value.clone(), DataType::Numeric(ast::ExactNumberInfo::None))),
        TRIM_PADDING => Some(builtin_call("rtrim", [value.clone()])),
        _ => None,
    }
}

/// The session's time zone, if it affects the expression.
fn zone_to_record(text: &str, inputs: &[ColumnType], rules: Rules) -> Option<TimeZone> {
    let zone = Some(rules.dialect.time_zone).filter(|zone| !zone.is_utc())?;
    let own = expression::plan(text, inputs, rules).ok()?;
    // The zones of `reads_time_zone` are a whole day apart, so a constant has the same time of day in both.
    let differs_at = |hours: i64| {
        let other = expression::plan(text, inputs, rules.in_zone(TimeZone::Fixed(hours * MICROS_PER_DAY / 24)));
        other.is_ok_and(|other| other.plan() != own.plan())
    };
    (expression::reads_time_zone(text, inputs, rules) || differs_at(12) || differs_at(1)).then_some(zone)
}

/// Lowers the calls of extensions' functions. `ddl::extensions` checks later that these are installed.
struct ExtensionLowering;

impl RewritingVisitor for ExtensionLowering {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Function(function) = &*expr
            && function_name_in_public_schema(&function.name)
                .is_some_and(|(name, _)| extension_calls::INTERNAL_FUNCTIONS.contains(&&*name))
        {
            return Err(unsupported(format!("{} is not a built-in function", function.name)));
        }
        if let Some(lowered) = ExtensionCall::of(expr).map(|call| call.lower()) {
            *expr = lowered?;
        }
        Ok(())
    }
}

/// Replaces the inputs of an expression with their names, and rejects what a query needs a catalog for.
struct Binder<'a> {
    scope: Scope<'a>,
    rules: Rules,
    /// Whether the calls of users' functions and of extensions have been expanded with the help of the schema.
    is_expanded: bool,
    /// The step that pushes each input, and its type, in the order of their first occurrence.
    inputs: Vec<(Step, ColumnType)>,
    node_count: usize,
    target: Option<ColumnType>,
    /// The types of format 11 that casts and functions need.
    named_types: Vec<ColumnType>,
}

fn unsupported(reason: impl Into<String>) -> Error {
    Error::new(Code::Unsupported, reason)
}

impl Binder<'_> {
    /// Returns the input that a call stands for, if any.
    fn call(&self, function: &Function) -> Result<Option<(Step, ColumnType)>> {
        let not_built_in = || unsupported(format!("{} is not a built-in function", function.name));
        // The manual of the engine's functions lacks these, so they look like those of users, which are inlined by now.
        let is_unlisted =
            |name: &str| !is_callable_by_users(name) && scalar::builtins().by_name(name).any(|it| it.body.is_some());
        if self.rules.uses_binder()
            && function_name_in_public_schema(&function.name).is_some_and(|(name, _)| is_unlisted(&name))
        {
            return Ok(None);
        }
        let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return Err(not_built_in()) };
        let is_plain = function.filter.is_none()
            && function.over.is_none()
            && matches!(&function.args, FunctionArguments::List(list) if list.args.is_empty());
        let input = match fold_case(name).text.as_str() {
            "gen_random_uuid" | "uuid" if is_plain => (Step::NewUuid, ColumnType::Uuid),
            "random" | "rand" if is_plain => (Step::Random, ColumnType::Double),
            name @ ("nextval" | "setval" | "currval" | "lastval" | "pg_trigger_depth") => {
                return Err(unsupported(format!("{name} cannot be used in this place")));
            }
            // Every instance checks the rows of a global table, and all must agree during an upgrade too.
            "version" if matches!(self.scope.context, ExprContext::Condition | ExprContext::Conversion) => {
                return Err(unsupported("the version may differ between instances"));
            }
            // Inlining a user's function generates these calls.
            AS_NUMERIC | TRIM_PADDING if self.is_expanded => return Ok(None),
            name if is_callable_by_users(name) || extension_calls::INTERNAL_FUNCTIONS.contains(&name) => {
                return Ok(None);
            }
            _ => return Err(not_built_in()),
        };
        self.scope.check_volatile().map(|()| Some(input))
    }

    fn column(&self, name: &Ident) -> Result<(Step, ColumnType)> {
        self.scope.column(&fold_case(name).text).map(|(position, ty)| (Step::Column(position), ty))
    }

    /// Returns the type of format 11 or later that this node of an expression needs.
    fn named_type(&self, expr: &Expr) -> Option<ColumnType> {
        if needs_jsonb(expr) {
            return Some(ColumnType::Jsonb);
        }
        if let Expr::Function(function) = expr {
            let (name, _) = function_name_in_public_schema(&function.name)?;
            return ["bit_count", "get_bit", "set_bit"].contains(&name.as_str()).then_some(model::bits::VARBIT);
        }
        let Expr::Cast { data_type, .. } = expr else { return None };
        let known =
            self.scope.columns.iter().map(|column| &column.ty).chain(self.scope.variables).copied().chain(self.target);
        let ty = column_type_among(data_type, known).ok()?.scalar();
        ty.is_canonical_text().then_some(ty)
    }

    /// The type of a plain column or variable.
    fn type_of(&self, expr: &Expr) -> Option<ColumnType> {
        match expr {
            Expr::Nested(inner) => self.type_of(inner),
            Expr::Identifier(name) => Some(self.column(name).ok()?.1),
            Expr::CompoundIdentifier(parts) => Some(self.column(parts.last()?).ok()?.1),
            _ => self.scope.variables.get(variable_of_placeholder(expr)?).copied(),
        }
    }

    /// In the queries of a procedure, a string variable is a literal, and so is read as a UUID if it is compared with
    /// one. As an input it would be compared as it is spelled.
    fn cast_strings_compared_with_uuid(&self, expr: &mut Expr) {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        let operands: Vec<&mut Expr> = match expr {
            Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right }
            | Expr::IsDistinctFrom(left, right)
            | Expr::IsNotDistinctFrom(left, right) => vec![left, right],
            Expr::Between { expr, low, high, .. } => vec![expr, low, high],
            Expr::InList { expr, list, .. } => list.iter_mut().chain([&mut **expr]).collect(),
            _ => return,
        };
        if !operands.iter().any(|operand| self.type_of(operand) == Some(ColumnType::Uuid)) {
            return;
        }
        for operand in operands {
            if variable_of_placeholder(operand).is_some() && self.type_of(operand).is_some_and(text::is_text) {
                *operand = cast(operand.clone(), DataType::Uuid);
            }
        }
    }
}

impl RewritingVisitor for Binder<'_> {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        Err(unsupported("it has a subquery"))
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.cast_strings_compared_with_uuid(expr);
        self.named_types.extend(self.named_type(expr));
        self.node_count += 1;
        check_size(self.node_count)
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let input = match &*expr {
            Expr::Identifier(name) => self.column(name)?,
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [table, name] if self.scope.is_table(&fold_case(table).text) => self.column(name)?,
                _ => return Err(unsupported(format!("it reads {expr}"))),
            },
            Expr::Value(ValueWithSpan { value: ast::Value::Placeholder(_), .. }) => variable_of_placeholder(expr)
                .and_then(|at| Some((Step::Column(at), *self.scope.variables.get(at)?)))
                .ok_or_else(|| unsupported("it has a parameter"))?,
            Expr::Function(function) => match self.call(function)? {
                Some(input) => input,
                None => {
                    if let Some(standard) = standard_form(function).filter(|_| self.rules.uses_binder()) {
                        *expr = standard;
                    }
                    return Ok(());
                }
            },
            _ => return Ok(()),
        };
        let known = self.inputs.iter().position(|known| *known == input && matches!(input.0, Step::Column(_)));
        *expr = Expr::Identifier(Ident::new(SqlExpression::input_name(known.unwrap_or(self.inputs.len()))));
        self.inputs.extend(known.is_none().then_some(input));
        Ok(())
    }
}
