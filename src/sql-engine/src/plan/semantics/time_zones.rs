//! Makes a plan obey a time zone other than UTC.
//!
//! Arrow's type of all instants has the zone UTC, in which every cast and function would compute. These rules give the
//! zone to each expression that depends on it, and keep the types of all expressions. Most run after type coercion,
//! which turns implicit conversions into casts.
//!
//! | expression                                        | becomes                                          |
//! |---------------------------------------------------|--------------------------------------------------|
//! | a cast to or from TIMESTAMPTZ, also of arrays     | the same cast of `convert_in_zone(value)`        |
//! | instant ± interval                                | `add_in_zone`                                    |
//! | `date_trunc`, `to_char`, `to_timestamp`, a series | the same with the zone as another argument       |
//! | EXTRACT, or a date or time made of an instant     | the same of the local time                       |
//! | a string or JSON made of an instant               | the same of the instant's text in the zone       |
//! | an instant within a row as text, `date_format`    | an error                                         |
//! | a RANGE frame of days over instants               | an error, if the zone can have clock changes     |

use crate::plan::replace::rewrite_expressions;
use datafusion::arrow::datatypes::{DataType, IntervalUnit};
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::expr::{Cast, ScalarFunction, TryCast, WindowFunction};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, WindowFrameBound, cast, lit};
use datafusion::scalar::ScalarValue;
use generics::{Plan, Tree};
use model::{Code, ColumnType, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::{self, dimensions_and_element_type};
use sql_functions::functions::interpreted::callee_of;
use sql_functions::functions::local_time::{add_in_zone, convert_in_zone, is_instant, zone_conversion_type};
use sql_functions::functions::{convert, json_build, series, templates, temporal};
use sql_functions::types::{arrow_type, column_type_of, parse_type};
use sql_syntax::extension_calls::UUID_OF_TIME;
use sql_syntax::set_functions::SERIES_ARRAY;
use sql_syntax::time_zone::CONVERT_IN_ZONE;
use zones::TimeZone;

/// Functions whose result does not depend on the zone of their instants.
const INDEPENDENT_FUNCTIONS: [&str; 9] = [
    CONVERT_IN_ZONE,
    UUID_OF_TIME,
    "timezone",
    "arrow_typeof",
    "get_field",
    "with_metadata",
    "num_nulls",
    "num_nonnulls",
    "overlaps",
];

/// Applies the zone to a plan that has our type rules. `coerce` adds DataFusion's implicit casts to a plan.
///
/// Errors: those of `coerce`; `Unsupported`.
pub fn apply_time_zone(
    plan: LogicalPlan,
    zone: TimeZone,
    coerce: &dyn Fn(LogicalPlan) -> DfResult<LogicalPlan>,
) -> DfResult<LogicalPlan> {
    let rules = Rules { zone };
    let plan = rewrite_expressions(plan, &|expr, schema| rules.before_coercion(expr, schema))?;
    if !has_times(&plan)? {
        return Ok(plan);
    }
    rewrite_expressions(coerce(plan)?, &|expr, schema| rules.after_coercion(expr, schema))
}

/// Whether a plan has any date or time, and so may have instants after coercion.
fn has_times(plan: &LogicalPlan) -> DfResult<bool> {
    let mut is_found = false;
    plan.apply_deep(&mut |node| {
        let schema = merge_schema(&node.inputs());
        node.apply_exprs(&mut |expr| {
            let is_temporal = |part: &Expr| type_contains(&type_of(part, &schema), DataType::is_temporal);
            is_found = is_found || expr.exists(&mut |part| Ok(is_temporal(part)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(is_found)
}

/// Whether a type, or that of an element or a field within it, passes a test.
pub fn type_contains(ty: &DataType, test: fn(&DataType) -> bool) -> bool {
    match ty {
        DataType::List(item) | DataType::Map(item, _) => type_contains(item.data_type(), test),
        DataType::Struct(fields) => fields.iter().any(|field| type_contains(field.data_type(), test)),
        ty => test(ty),
    }
}

fn type_of(expr: &Expr, schema: &DFSchema) -> DataType {
    expr.get_type(schema).unwrap_or(DataType::Null)
}

fn string_literal(expr: &Expr) -> Option<&str> {
    expr.as_literal()?.try_as_str()?
}

fn cast_if_different(expr: Expr, ty: DataType, schema: &DFSchema) -> Expr {
    if type_of(&expr, schema) == ty { expr } else { cast(expr, ty) }
}

struct Rules {
    zone: TimeZone,
}

impl Rules {
    fn refusal(&self, what: &str) -> DataFusionError {
        let message = format!("{what} is supported only if the session's time zone is UTC");
        to_datafusion_error(Error::new(Code::Unsupported, message).with_hint("convert the value with AT TIME ZONE"))
    }

    /// Converts a value as far as a conversion to the type `to` depends on the zone; None if it does not.
    fn converted(&self, value: &Expr, to: ColumnType, schema: &DFSchema) -> DfResult<Option<Expr>> {
        let from = type_of(value, schema);
        if zone_conversion_type(&from, to).is_some() {
            return Ok(Some(convert_in_zone(value.clone(), to, self.zone)));
        }
        match arrow_type(to).is_string() && type_contains(&from, is_instant) {
            true => Err(self.refusal("the text of a row with a TIMESTAMPTZ")),
            false => Ok(None),
        }
    }

    /// Converts arguments in place, and returns whether any has changed.
    fn convert_all(&self, args: &mut [Expr], to: ColumnType, schema: &DFSchema) -> DfResult<bool> {
        let mut is_changed = false;
        for arg in args {
            if let Some(converted) = self.converted(arg, to, schema)? {
                (*arg, is_changed) = (converted, true);
            }
        }
        Ok(is_changed)
    }

    /// Rewrites the calls whose coercion would lose the difference between instants and local times.
    fn before_coercion(&self, expr: &Expr, schema: &DFSchema) -> DfResult<Option<Expr>> {
        let Expr::ScalarFunction(ScalarFunction { func, args }) = expr else { return Ok(None) };
        let types: Vec<DataType> = match func.name() {
            CONVERT_IN_ZONE | temporal::TIMESTAMP_BETWEEN | SERIES_ARRAY | "date_bin" => {
                args.iter().map(|arg| type_of(arg, schema)).collect()
            }
            _ => return Ok(None),
        };
        let mut args = args.clone();
        match (func.name(), &types[..]) {
            (CONVERT_IN_ZONE, [from, _, _]) => {
                let to = string_literal(&args[1]).and_then(parse_type);
                return Ok(to.is_some_and(|to| zone_conversion_type(from, to).is_none()).then(|| args.swap_remove(0)));
            }
            (temporal::TIMESTAMP_BETWEEN, _) if types.iter().any(is_instant) => {
                self.convert_all(&mut args, ColumnType::TimestampTz, schema)?;
                let in_utc = |instant| convert_in_zone(instant, ColumnType::Timestamp, TimeZone::UTC);
                args = args.into_iter().map(in_utc).collect();
            }
            (SERIES_ARRAY, [first, last, step])
                if series::series_type(&[first, last, step]).is_some_and(|it| is_instant(&it)) =>
            {
                self.convert_all(&mut args[..2], ColumnType::TimestampTz, schema)?;
                args.push(lit(self.zone.to_string()));
            }
            ("date_bin", [_, times @ ..]) if times.iter().any(is_instant) => {
                self.convert_all(&mut args[1..], ColumnType::TimestampTz, schema)?;
            }
            _ => return Ok(None),
        }
        Ok(Some(func.call(args)))
    }

    fn after_coercion(&self, expr: &Expr, schema: &DFSchema) -> DfResult<Option<Expr>> {
        match expr {
            Expr::Cast(Cast { expr: value, field }) => {
                let converted = self.operand_of_cast(value, field.data_type(), schema)?;
                Ok(converted.map(|value| cast_if_different(value, field.data_type().clone(), schema)))
            }
            Expr::TryCast(TryCast { expr: value, field }) => {
                match self.operand_of_cast(value, field.data_type(), schema)? {
                    Some(_) => Err(self.refusal("TRY_CAST to or from TIMESTAMPTZ")),
                    None => Ok(None),
                }
            }
            Expr::BinaryExpr(BinaryExpr { left, op: op @ (Operator::Plus | Operator::Minus), right }) => {
                let (instant, interval, ty) = match (type_of(left, schema), type_of(right, schema)) {
                    (ty, DataType::Interval(_)) if is_instant(&ty) => (left, right, ty),
                    (DataType::Interval(_), ty) if is_instant(&ty) => (right, left, ty),
                    _ => return Ok(None),
                };
                let instant = cast_if_different(*instant.clone(), arrow_type(ColumnType::TimestampTz), schema);
                let by = cast_if_different(*interval.clone(), DataType::Interval(IntervalUnit::MonthDayNano), schema);
                Ok(Some(cast_if_different(add_in_zone(instant, by, *op == Operator::Minus, self.zone), ty, schema)))
            }
            Expr::ScalarFunction(call) => self.function(call, &type_of(expr, schema), schema),
            Expr::WindowFunction(call) => self.window_function(call, schema),
            _ => Ok(None),
        }
    }

    fn operand_of_cast(&self, value: &Expr, to: &DataType, schema: &DFSchema) -> DfResult<Option<Expr>> {
        match column_type_of(dimensions_and_element_type(to).1) {
            Some(to) => self.converted(value, to, schema),
            None if type_contains(to, is_instant) != type_contains(&type_of(value, schema), is_instant)
                && !type_of(value, schema).is_null() =>
            {
                Err(self.refusal("this conversion of a TIMESTAMPTZ"))
            }
            None => Ok(None),
        }
    }

    fn function(&self, call: &ScalarFunction, result: &DataType, schema: &DFSchema) -> DfResult<Option<Expr>> {
        let name = call.name();
        let has_instant = |arg: &Expr| type_contains(&type_of(arg, schema), is_instant);
        if !type_contains(result, is_instant) && !call.args.iter().any(has_instant)
            || INDEPENDENT_FUNCTIONS.contains(&name)
            || callee_of(&call.func).is_some()
        {
            return Ok(None);
        }
        let mut args = call.args.clone();
        let element = dimensions_and_element_type(result).1;
        let is_changed = match (name, &mut args[..]) {
            // `date_format` is an alias of DataFusion's own `to_char`, which cannot be given the zone.
            _ if call.func.aliases().iter().any(|alias| alias == "date_format") => {
                return Err(self.refusal("date_format of a TIMESTAMPTZ"));
            }
            ("date_trunc" | "datetrunc" | "to_char" | templates::TO_TIMESTAMP, [_, _]) => {
                args.push(lit(self.zone.to_string()));
                true
            }
            ("date_trunc", _) => false,
            ("date_part" | "datepart", [field, _]) if string_literal(field).is_some_and(temporal::is_epoch) => false,
            ("date_part" | "datepart", [_, value]) => {
                self.convert_all(std::slice::from_mut(value), ColumnType::Timestamp, schema)?
            }
            // The text of an array is split first, and then its elements are read.
            (arrays::NAME, [value, ty, _]) if is_instant(element) && type_of(value, schema).is_string() => {
                *ty = lit(ColumnType::Text.to_string());
                return Ok(Some(convert_in_zone(call.func.call(args), ColumnType::TimestampTz, self.zone)));
            }
            (convert::NAME | arrays::NAME, [value, ty, ..]) => {
                let Some(to) = string_literal(ty).and_then(parse_type) else { return Ok(None) };
                let Some(converted) = self.converted(value, to, schema)? else { return Ok(None) };
                if matches!(to, ColumnType::Date | ColumnType::Timestamp | ColumnType::TimestampTz)
                    && !result.is_nested()
                {
                    return Ok(Some(cast_if_different(converted, result.clone(), schema)));
                }
                *value = converted;
                true
            }
            _ if json_build::converts_arguments_to_json(name) => {
                self.convert_all(&mut args, ColumnType::Json, schema)?
            }
            _ if element.is_string() || element.is_binary() => self.convert_all(&mut args, ColumnType::Text, schema)?,
            _ if matches!(element, DataType::Date32 | DataType::Time64(_) | DataType::Timestamp(_, None)) => {
                self.convert_all(&mut args, ColumnType::Timestamp, schema)?
            }
            _ => false,
        };
        Ok(is_changed.then(|| call.func.call(args)))
    }

    fn window_function(&self, call: &WindowFunction, schema: &DFSchema) -> DfResult<Option<Expr>> {
        let (params, frame) = (&call.params, &call.params.window_frame);
        let has_days = |bound: &WindowFrameBound| {
            use WindowFrameBound::{Following, Preceding};
            matches!(bound, Preceding(ScalarValue::IntervalMonthDayNano(Some(by))) | Following(ScalarValue::IntervalMonthDayNano(Some(by)))
                if by.months != 0 || by.days != 0 && matches!(self.zone, TimeZone::Named(..)))
        };
        if (has_days(&frame.start_bound) || has_days(&frame.end_bound))
            && params.order_by.iter().any(|key| is_instant(&type_of(&key.expr, schema)))
        {
            return Err(self.refusal("a RANGE of days or months over a TIMESTAMPTZ"));
        }
        // `lag` and `lead` cast their default without a CAST in the plan, so apply the zone to it here.
        let ("lag" | "lead", [value, _, default]) = (call.fun.name(), &params.args[..]) else { return Ok(None) };
        let converted = self.operand_of_cast(default, &type_of(value, schema), schema)?;
        Ok(converted.map(|default| {
            let mut call = call.clone();
            call.params.args[2] = default;
            Expr::from(call)
        }))
    }
}
