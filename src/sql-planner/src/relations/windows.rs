//! Window functions. Each call gets a node of its own, and those with the same window share a sort.

use super::Rows;
use super::aggregates::{Part, Parts};
use super::partitions::{has_peers, has_varying_count};
use crate::exprs::{Lowered, Purpose, call, common_form};
use crate::forms::{Digits, general_form};
use crate::kernels::count_error;
use crate::{Planner, expected, unsupported};
use binder::relation::{AggregateCall, Computed, Frame, FrameBound, SortKey, Window, WindowCall};
use datafusion::arrow::datatypes::{DECIMAL256_MAX_PRECISION, DataType};
use datafusion::common::DFSchema;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::{NullTreatment, WindowFunction};
use datafusion::logical_expr::{
    self as df, AggregateUDF, LogicalPlan, SortExpr, WindowFrame, WindowFrameBound, WindowFrameUnits, lit,
};
use datafusion::scalar::ScalarValue;
use model::interval::Interval;
use model::{Value, sqlstate};
use scalar::errors::data_error;
use scalar::table::Kind;
use scalar::{Base, Expr, RANGE_KEY_DIGITS, Type};
use sql_engine::planning::ROUTER_WINDOW_SUFFIX;
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::infinite_times::only_finite;
use sql_functions::functions::window_lists::window_variant_name;
use sqlparser::ast::WindowFrameUnits as Units;
use std::cmp::Ordering;
use std::sync::Arc;
use zones::TimeZone;

/// Ends the name of an entry for IGNORE NULLS.
const IGNORING_NULLS: &str = "_ignoring_nulls";
const INVALID_FRAME_OFFSET: &str = "22013";

fn parts_of(plan: &LogicalPlan) -> Parts {
    Parts { input: plan.schema().clone(), order: Vec::new(), is_window: true, is_correlated: false, list: Vec::new() }
}

fn interval_of(offset: &Lowered) -> Option<Interval> {
    let Some(Value::Text(text)) = offset.as_constant() else { return None };
    text.parse().ok()
}

/// `is_of_time`: the key is a time of day, which ignores days and months.
fn check_offset(offset: &Lowered, is_of_time: bool) -> DfResult<()> {
    let is_valid = match offset.as_constant() {
        None => return Err(unsupported("an offset of a frame that is not a constant")),
        Some(Value::Null) => {
            return Err(to_datafusion_error(data_error(
                sqlstate::NULL_VALUE_NOT_ALLOWED,
                "the offset of a frame is NULL",
            )));
        }
        Some(Value::Integer(integer)) => *integer >= 0,
        Some(Value::Double(float)) => *float >= 0.0,
        Some(Value::Decimal(number)) => number.unscaled >= 0,
        Some(_) => interval_of(offset).is_some_and(|it| if is_of_time { it.micros >= 0 } else { it.length_us() >= 0 }),
    };
    is_valid.then_some(()).ok_or_else(|| {
        to_datafusion_error(data_error(INVALID_FRAME_OFFSET, "the offset of a frame is negative or not finite"))
    })
}

/// Whether the result of a part depends on the frame.
fn reads_frame(name: &str) -> bool {
    let name = name.trim_end_matches(IGNORING_NULLS);
    !name.ends_with("rank") && !matches!(name, "row_number" | "cume_dist" | "ntile" | "lag" | "lead")
}

fn may_end_before_start(frame: &Frame, offsets: &[Lowered]) -> bool {
    // Months differ in length, so intervals are compared part by part.
    let parts = |it: &Lowered| interval_of(it).map(|it| [it.months.into(), it.days.into(), it.micros]);
    if offsets.iter().filter_map(parts).flatten().any(i64::is_negative) {
        return true;
    }
    let (nearer, farther) = match (&frame.start, &frame.end, offsets) {
        (FrameBound::Preceding(_), FrameBound::Preceding(_), [start, end]) => (end, start),
        (FrameBound::Following(_), FrameBound::Following(_), [start, end]) => (start, end),
        _ => return false,
    };
    if let Some((near, far)) = parts(nearer).zip(parts(farther)) {
        return near.iter().zip(far).any(|(near, far)| *near > far);
    }
    let constants = nearer.as_constant().zip(farther.as_constant());
    constants.is_none_or(|(a, b)| !scalar::order::compare(a, b, &nearer.ty).is_ok_and(Ordering::is_le))
}

impl Planner<'_> {
    pub(super) fn window_call(&mut self, rows: Rows, call: &Computed<WindowCall>) -> DfResult<Rows> {
        let Computed { column, value: WindowCall { call, window } } = call;
        let (mut parts, ty, mut window) = (parts_of(&rows.plan), self.type_of(*column), window.clone());
        let value = match call.entry.kind {
            Kind::Window => self.window_function(call, ty, &mut parts)?,
            _ => self.split_aggregate(call, &ty, &mut parts)?,
        };
        // Without an order of its own, the function sees that of a sorted subquery, but all rows are still peers.
        let name = call.entry.signature.name.as_str();
        if let Some(frame) = window.frame.as_mut().filter(|_| call.entry.kind == Kind::Window && !reads_frame(name)) {
            frame.exclusion = None;
        }
        let counts_rows = window.frame.as_ref().is_none_or(|frame| !has_peers(frame));
        if window.order.is_empty()
            && !rows.order.is_empty()
            && counts_rows
            && !name.ends_with("rank")
            && name != "cume_dist"
        {
            window.order = rows.order.clone();
            window.frame.get_or_insert(Frame {
                units: Units::Rows,
                start: FrameBound::Unbounded,
                end: FrameBound::Unbounded,
                exclusion: None,
            });
        }
        let plan = self.window_node(rows.plan, &window, parts)?;
        Ok(Rows { plan: self.compute(plan, &[Computed { column: *column, value }])?, ..rows })
    }

    /// Adds a column with `row_number` or `rank`.
    pub(super) fn numbered(
        &mut self,
        plan: LogicalPlan,
        name: &'static str,
        window: &Window,
    ) -> DfResult<(LogicalPlan, df::Expr)> {
        let mut parts = parts_of(&plan);
        let number = self.add_part(&mut parts, Part::new(name, Vec::new(), Type::INT8));
        let plan = self.window_node(plan, window, parts)?;
        self.lower(&number, &plan.schema().clone()).map(|number| (plan, number.expr))
    }

    fn window_function(&mut self, call: &AggregateCall, ty: Type, parts: &mut Parts) -> DfResult<Expr> {
        let (name, mut values) =
            (call.entry.signature.name.as_str(), self.lower_all(&call.arguments, &parts.input.clone())?);
        if let Some(count) = values.get_mut(usize::from(name != "ntile")) {
            match (count.as_constant(), name) {
                (Some(Value::Null), _) => return Ok(Expr::constant(Value::Null, ty)),
                (Some(Value::Integer(..=0)), "ntile" | "nth_value" | "nth_value_ignoring_nulls") => {
                    return Err(count_error(name));
                }
                (None, _) if name.ends_with(IGNORING_NULLS) => {
                    return Err(unsupported("IGNORE NULLS with a count that is not a constant"));
                }
                _ => *count = Lowered::general(count.cast_to(&DataType::Int64)?, Type::INT8),
            }
        }
        // The result has no length, by which a stored array of CHAR gets its padding.
        if let Some(value) = values.first_mut().filter(|it| it.ty.base() == Base::BPCHAR_ARRAY) {
            *value = self.convert(value, &general_form(&value.ty))?;
        }
        let [value, offset, default] = &values[..] else {
            return Ok(self.add_part(parts, Part::new(name, values.into_iter().map(|it| it.expr).collect(), ty)));
        };
        // DataFusion takes only a constant as the default. A second call tells whether there is a row.
        let value = self.convert(value, &common_form([value, default], &ty))?;
        let found = self.add_part(parts, Part::new(name, vec![value.expr, offset.expr.clone()], ty.clone()));
        if name.ends_with(IGNORING_NULLS) {
            return Ok(Expr::new(scalar::Operation::Coalesce, [found, self.as_column(default.clone())], ty));
        }
        if offset.expr.is_volatile() {
            return Err(unsupported(format_args!("a default of {name} with a volatile count")));
        }
        let mut has_row = self.add_part(parts, Part::new(name, vec![lit(true), offset.expr.clone()], Type::BOOL));
        if offset.expr.as_literal().is_none() {
            // A NULL count gives NULL, and not the default.
            let is_null = Expr::predicate(scalar::Operation::IsNull, [self.as_column(offset.clone())]);
            has_row = Expr::predicate(scalar::Operation::Or, [has_row, is_null]);
        }
        Ok(Expr::new(scalar::Operation::Case, [has_row, found, self.as_column(default.clone())], ty))
    }

    pub(super) fn window_aggregate(&self, name: &str) -> Option<Arc<AggregateUDF>> {
        self.names.get_aggregate_meta(window_variant_name(name).unwrap_or(name))
    }

    fn window_node(&mut self, mut input: LogicalPlan, window: &Window, parts: Parts) -> DfResult<LogicalPlan> {
        if parts.list.is_empty() {
            return Ok(input);
        }
        let default =
            Frame { units: Units::Range, start: FrameBound::Unbounded, end: FrameBound::CurrentRow, exclusion: None };
        let (frame, mut window) = (window.frame.as_ref().unwrap_or(&default), window.clone());
        let offsets = self.frame_offsets(frame, &window.order, input.schema())?;
        let mut order_by = self.sort_exprs(&window.order, input.schema())?;
        let mut native = self.native_frame(frame, &window.order, &offsets, &mut order_by, input.schema())?;
        if !parts.list.iter().any(|part| reads_frame(part.value.name)) {
            native.get_or_insert_with(|| WindowFrame::new(None));
        }
        let mut own = None;
        if native.is_none() || parts.list.iter().any(|part| has_varying_count(&part.value)) {
            input = self.with_key_columns(input, &mut window)?;
            (order_by, native) = (self.sort_exprs(&window.order, input.schema())?, None);
            own = Some(self.partition_frame(frame, &window.order, &offsets, input.schema())?);
        }
        let partition = self.lower_all(&window.partition, input.schema())?;
        let partition_by =
            partition.iter().map(|key| self.key(key, Purpose::Equality)).collect::<DfResult<Vec<_>>>()?;
        let mut calls = Vec::new();
        for Computed { value: part, .. } in &parts.list {
            let mut call =
                own.as_ref().map_or_else(|| self.native_window_call(part), |it| self.partition_call(part, it))?;
            (call.params.partition_by, call.params.order_by) = (partition_by.clone(), order_by.clone());
            call.params.window_frame = native.clone().unwrap_or_else(|| WindowFrame::new(None));
            // Fragments support neither IGNORE NULLS nor our own frames. The suffix keeps the node on the router.
            let suffix = match call.params.null_treatment {
                Some(_) => " IGNORE NULLS",
                None if own.is_some() => ROUTER_WINDOW_SUFFIX,
                None => "",
            };
            calls.push(df::Expr::from(call).alias(self.new_name().name + suffix));
        }
        let plan = LogicalPlan::Window(df::Window::try_new(calls, Arc::new(input))?);
        self.name_parts(parts, plan.schema())?;
        Ok(plan)
    }

    fn native_window_call(&self, part: &Part) -> DfResult<WindowFunction> {
        let function: Option<df::WindowFunctionDefinition> =
            self.names.get_window_meta(part.name.trim_end_matches(IGNORING_NULLS)).map(Into::into);
        let function = function.or_else(|| self.window_aggregate(part.name).map(Into::into));
        let mut call = WindowFunction::new(expected(function, part.name)?, part.arguments.clone());
        call.params.distinct = part.is_distinct;
        call.params.null_treatment = part.name.ends_with(IGNORING_NULLS).then_some(NullTreatment::IgnoreNulls);
        Ok(call)
    }

    fn frame_offsets(&mut self, frame: &Frame, keys: &[SortKey], input: &DFSchema) -> DfResult<Vec<Lowered>> {
        let offsets = [&frame.start, &frame.end].into_iter().filter_map(|bound| match bound {
            FrameBound::Preceding(offset) | FrameBound::Following(offset) => Some(offset),
            _ => None,
        });
        let offsets = self.lower_all(offsets, input)?;
        let is_of_time = keys.first().is_some_and(|key| key.value.ty.base() == Base::TIME);
        offsets.iter().try_for_each(|offset| check_offset(offset, is_of_time)).map(|()| offsets)
    }

    /// None if DataFusion lacks this frame. May change the form of the key in `order`.
    fn native_frame(
        &mut self,
        frame: &Frame,
        keys: &[SortKey],
        offsets: &[Lowered],
        order: &mut [SortExpr],
        input: &DFSchema,
    ) -> DfResult<Option<WindowFrame>> {
        if frame.exclusion.is_some() || may_end_before_start(frame, offsets) {
            return Ok(None);
        }
        let (units, form) = match (frame.units, order) {
            (Units::Rows, _) => (WindowFrameUnits::Rows, DataType::UInt64),
            (_, []) => return Ok(Some(WindowFrame::new(None))),
            (Units::Range, [sort]) if !offsets.is_empty() => {
                let key = self.lower(&keys[0].value, input)?;
                let Some(form) = self.range_form(&key, offsets) else { return Ok(None) };
                let widened = match form {
                    DataType::Decimal256(..) if key.ty.base() == Base::NUMERIC => {
                        let text = call("range_key(numeric)", [keys[0].value.clone()], Type::TEXT)?;
                        self.lower(&text, input)?
                    }
                    // Arrow's cast would fail for an infinite date, with a message of its own.
                    _ if key.ty.base() == Base::DATE => {
                        let start = call("::timestamp(date)", [keys[0].value.clone()], Base::TIMESTAMP.into())?;
                        self.lower(&start, input)?
                    }
                    _ => Lowered { expr: sort.expr.clone(), ..key },
                };
                let widened = widened.cast_to(&form)?;
                // DataFusion would give the rows after an infinite key wrong frames.
                sort.expr = if form.is_temporal() { only_finite(widened) } else { widened };
                (WindowFrameUnits::Range, if form.is_temporal() { offsets[0].form.clone() } else { form })
            }
            // Without offsets RANGE is the same as GROUPS, which DataFusion allows for keys of any type.
            _ => (WindowFrameUnits::Groups, DataType::UInt64),
        };
        let mut offsets = offsets.iter();
        let mut bound = |bound: &FrameBound, unbounded: fn(ScalarValue) -> WindowFrameBound| {
            let mut offset =
                || expected(offsets.next().and_then(|it| it.expr.as_literal()), "an offset")?.cast_to(&form);
            match bound {
                FrameBound::Unbounded => ScalarValue::try_new_null(&form).map(unbounded),
                FrameBound::Preceding(_) => offset().map(WindowFrameBound::Preceding),
                FrameBound::CurrentRow => Ok(WindowFrameBound::CurrentRow),
                FrameBound::Following(_) => offset().map(WindowFrameBound::Following),
            }
        };
        let start = bound(&frame.start, WindowFrameBound::Preceding)?;
        Ok(Some(WindowFrame::new_bounds(units, start, bound(&frame.end, WindowFrameBound::Following)?)))
    }

    /// The form in which the offsets of RANGE are added to its key.
    fn range_form(&self, key: &Lowered, offsets: &[Lowered]) -> Option<DataType> {
        match key.ty.base() {
            Base::FLOAT4 | Base::FLOAT8 => Some(DataType::Float64),
            Base::DATE | Base::TIMESTAMP => Some(general_form(&Base::TIMESTAMP.into())),
            Base::TIMESTAMPTZ => {
                // DataFusion adds days and months in UTC.
                let zone = self.style.time_zone;
                let is_same_in_utc = |offset: &Lowered| {
                    interval_of(offset)
                        .is_some_and(|it| it.months == 0 && (it.days == 0 || matches!(zone, TimeZone::Fixed(_))))
                };
                (zone.is_utc() || offsets.iter().all(is_same_in_utc)).then(|| key.form.clone())
            }
            _ => {
                let digits =
                    offsets.iter().fold(Digits::of(&key.form), |all, it| Some(all?.max(Digits::of(&it.form)?)));
                // The sum of two such decimals has the same form, which DataFusion compares with that of the key.
                let fits = |it: &Digits| it.whole + it.scale < crate::forms::NARROW_DIGITS_MAX;
                let narrow = |it: Digits| DataType::Decimal128(crate::forms::NARROW_DIGITS_MAX, it.scale as i8);
                let is_exact =
                    |it: &Lowered| Digits::of(&it.form).is_some_and(|it| it.scale as usize <= RANGE_KEY_DIGITS);
                let wide = DataType::Decimal256(DECIMAL256_MAX_PRECISION, RANGE_KEY_DIGITS as i8);
                let is_numeric = key.ty.base() == Base::NUMERIC && offsets.iter().all(is_exact);
                digits.filter(fits).map(narrow).or(is_numeric.then_some(wide))
            }
        }
    }
}
