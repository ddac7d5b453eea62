//! CAST to and from arrays. Each element is converted as by its own CAST, and strings use PostgreSQL's array syntax,
//! `{1,2}`.

use crate::errors::to_datafusion_error;
use crate::functions::convert::{cast_array, convert_array, to_text};
use crate::functions::{Function, call, nullable, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use crate::types::{arrow_type, parse_type, stored_type_of};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, ListArray, StringViewArray, StringViewBuilder, UInt32Array,
};
use datafusion::arrow::buffer::{NullBuffer, OffsetBuffer};
use datafusion::arrow::compute::kernels::cmp::distinct;
use datafusion::arrow::compute::{cast, filter, take};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::functions_nested::expr_fn::array_has_any;
use datafusion::logical_expr::planner::RawBinaryExpr;
use datafusion::logical_expr::type_coercion::binary::type_union_coercion;
use datafusion::logical_expr::{ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use datafusion::scalar::ScalarValue;
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Decimal, Error, sqlstate};
use sqlparser::ast::BinaryOperator;
use std::iter::repeat_n;
use std::sync::{Arc, LazyLock};

pub const NAME: &str = "convert_to_array";
/// The maximum number of array dimensions.
pub const DEPTH_MAX: usize = 6;

static CONVERT: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [value, _, _] if value.is_string() => Ok(vec![DataType::Utf8View, DataType::Utf8, DataType::Int64]),
        [value, _, _] if value.is_nested() => Ok(vec![value.clone(), DataType::Utf8, DataType::Int64]),
        _ => wrong_types_error(NAME),
    };
    Function::new(NAME, coerce, returns, run).passing_times().udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![CONVERT.clone(), removal()]
}

fn removal() -> Arc<ScalarUDF> {
    let same = |args: &ReturnFieldArgs<'_>| Ok(nullable(args.arg_fields[0].data_type().clone()));
    Function::new("array_remove_all", list_and_element, same, array_remove).udf()
}

/// Removes the NULL elements of an array, because DataFusion's searches find NULL equal to NULL, and PostgreSQL's
/// operators do not.
pub fn without_nulls(array: Expr) -> Expr {
    removal().call(vec![array, lit(ScalarValue::Null)])
}

/// Plans `&&` of arrays.
pub fn plan_overlap(expr: &RawBinaryExpr, left: &DataType, right: &DataType) -> Option<Expr> {
    let (array, other) = if left.is_nested() { (&expr.left, &expr.right) } else { (&expr.right, &expr.left) };
    (expr.op == BinaryOperator::PGOverlap && (left.is_nested() || right.is_nested()))
        .then(|| array_has_any(without_nulls(array.clone()), other.clone()))
}

fn list_and_element(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [DataType::List(item), element] = types else { return wrong_types_error("array_remove") };
    match type_union_coercion(item.data_type(), element) {
        Some(ty) if !ty.is_nested() => Ok(vec![DataType::new_list(ty.clone(), true), ty]),
        _ => wrong_types_error("array_remove"),
    }
}

/// Implements `array_remove`: removes the elements that equal a value, which may be NULL.
fn array_remove(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let list = args[0].as_list::<i32>();
    let rows: UInt32Array =
        list.offsets().lengths().enumerate().flat_map(|(row, length)| repeat_n(row as u32, length)).collect();
    let first = list.value_offsets()[0] as usize;
    let values = list.values().slice(first, rows.len());
    let stays = distinct(&values, &take(&args[1], &rows, None)?)?;
    let mut at = 0;
    let lengths = list.offsets().lengths().map(|length| {
        at += length;
        stays.slice(at - length, length).true_count()
    });
    let offsets = OffsetBuffer::from_lengths(lengths);
    Ok(Arc::new(build_list_array(filter(&values, &stays)?, offsets, list.nulls().cloned())?))
}

/// Returns the type of an array of `element` with `depth` dimensions.
pub fn array_of(element: DataType, depth: usize) -> DataType {
    (0..depth).fold(element, |inner, _| DataType::new_list(inner, true))
}

/// Rewrites a CAST to an array as a call of our function; None if DataFusion's own is correct. The number of dimensions
/// is not part of the type: an array keeps its dimensions, and a string is parsed with those written in the CAST.
pub fn rewrite_cast(value: &Expr, from: &DataType, to: &DataType) -> Option<Expr> {
    let ((from_depth, wanted), (depth, element)) = (dimensions_and_element_type(from), dimensions_and_element_type(to));
    if from_depth > 0 && from_depth != depth && wanted == element {
        // Only the number of dimensions differs, so drop the cast: DataFusion would convert the inner arrays to
        // strings.
        return Some(value.clone());
    }
    if from_depth == depth && *element == DataType::Utf8 && (wanted.is_string() || wanted.is_null()) {
        // The planner has added this cast for VALUES, and needs exactly its type.
        return None;
    }
    let is_array = matches!(from, DataType::List(_)) && wanted != element;
    if !is_array && !from.is_string() {
        return None;
    }
    let ty = stored_type_of(element)?;
    Some(call(CONVERT.clone(), vec![value.clone(), lit(ty.to_string()), lit(depth as i64)]))
}

/// Returns the number of array dimensions of a type, and its element type.
pub fn dimensions_and_element_type(ty: &DataType) -> (usize, &DataType) {
    match ty {
        DataType::List(item) => {
            let (depth, leaf) = dimensions_and_element_type(item.data_type());
            (depth + 1, leaf)
        }
        leaf => (0, leaf),
    }
}

fn target_type(scalars: [Option<&ScalarValue>; 2]) -> DfResult<(ColumnType, usize)> {
    match scalars {
        [Some(ScalarValue::Utf8(Some(name))), Some(ScalarValue::Int64(Some(depth)))] => {
            match (parse_type(name), usize::try_from(*depth)) {
                (Some(ty), Ok(depth)) => Ok((ty, depth)),
                _ => wrong_types_error(NAME),
            }
        }
        _ => wrong_types_error(NAME),
    }
}

fn returns(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let scalar = |at: usize| args.scalar_arguments.get(at).copied().flatten();
    let (ty, written) = target_type([scalar(1), scalar(2)])?;
    let depth = match args.arg_fields.first().map(|field| dimensions_and_element_type(field.data_type()).0) {
        Some(0) | None => written,
        Some(depth) => depth,
    };
    Ok(nullable(array_of(arrow_type(ty), depth)))
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let [_, ColumnarValue::Scalar(name), ColumnarValue::Scalar(depth)] = &call.args[..] else {
        return wrong_types_error(NAME);
    };
    let (ty, depth) = target_type([Some(name), Some(depth)])?;
    match args[0].as_string_view_opt() {
        Some(texts) => parse_array_texts(texts, ty, depth),
        None => convert_elements(&args[0], ty),
    }
}

/// Converts the elements of arrays to another type. CHAR(n) values have no padding in arrays, as in `ARRAY[column]`.
pub(super) fn convert_elements(array: &ArrayRef, ty: ColumnType) -> DfResult<ArrayRef> {
    let Some(list) = array.as_list_opt::<i32>() else {
        let values = cast_array(array, ty)?;
        return match ty {
            ColumnType::Char { .. } => convert_array(&values, ColumnType::Text, Some(ty)),
            _ => Ok(values),
        };
    };
    Ok(Arc::new(build_list_array(convert_elements(list.values(), ty)?, list.offsets().clone(), list.nulls().cloned())?))
}

pub fn build_list_array(
    values: ArrayRef,
    offsets: OffsetBuffer<i32>,
    nulls: Option<NullBuffer>,
) -> DfResult<ListArray> {
    let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
    Ok(ListArray::try_new(item, offsets, values, nulls)?)
}

pub(super) fn parse_array_texts(texts: &StringViewArray, ty: ColumnType, depth: usize) -> DfResult<ArrayRef> {
    if depth > DEPTH_MAX {
        let message = format!("an array can have at most {DEPTH_MAX} dimensions");
        return Err(to_datafusion_error(Error::new(Code::LimitExceeded, message)));
    }
    let mut parser = Parser { elements: StringViewBuilder::new(), lengths: vec![Vec::new(); depth], rest: "" };
    for text in texts {
        parser.rest = text.unwrap_or("{}").trim_matches(is_space);
        if parser.array(0).is_none() || !parser.rest.is_empty() {
            let text: String = text.unwrap_or_default().chars().take(60).collect();
            let message = format!("\"{text}\" is not a valid array of this type");
            let error = Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, message);
            return Err(to_datafusion_error(error.with_hint("write {1,2} for INT[], and {{1,2},{3,4}} for INT[][]")));
        }
    }
    let elements: ArrayRef = Arc::new(parser.elements.finish());
    let mut values = convert_elements(&elements, ty)?;
    for (level, lengths) in parser.lengths.into_iter().enumerate().rev() {
        let nulls = if level == 0 { texts.nulls().cloned() } else { None };
        values = Arc::new(build_list_array(values, OffsetBuffer::from_lengths(lengths), nulls)?);
    }
    Ok(values)
}

/// Returns the number of dimensions of an array literal.
pub fn depth_of_literal(text: &str) -> usize {
    text.chars().take_while(|c| *c == '{' || is_space(*c)).filter(|c| *c == '{').count()
}

/// Returns the elements of an array literal with any number of dimensions, as strings.
///
/// Errors: `WrongType`.
pub fn parse_elements(text: &str) -> DfResult<StringViewArray> {
    let depth = depth_of_literal(text);
    let mut values = parse_array_texts(&StringViewArray::from(vec![text]), ColumnType::Text, depth.max(1))?;
    while let Some(list) = values.as_list_opt::<i32>() {
        values = list.values().clone();
    }
    Ok(values.as_string_view().clone())
}

/// Converts a string literal that is compared with an array to the type of that array.
pub fn coerce_literal(expr: &mut RawBinaryExpr, left: &DataType, right: &DataType) -> Option<()> {
    use BinaryOperator as O;
    let is_comparison = matches!(expr.op, O::Eq | O::NotEq | O::Lt | O::LtEq | O::Gt | O::GtEq);
    // Beside `||`, convert only a literal that spells an array: `|| 'a'` appends an element.
    let is_literal_array = |side: &Expr| {
        side.as_literal().and_then(|it| it.try_as_str()?).is_some_and(|text| model::array::parse_strings(text).is_ok())
    };
    let extends_column = |(column, other): (&Expr, &Expr)| column.try_as_col().is_some() && is_literal_array(other);
    let is_concatenation = expr.op == O::StringConcat
        && [(&expr.left, &expr.right), (&expr.right, &expr.left)].into_iter().any(extends_column);
    if !is_comparison && !is_concatenation && !matches!(expr.op, O::AtArrow | O::ArrowAt | O::PGOverlap) {
        return None;
    }
    let (literal, ty) = match (left, right) {
        (DataType::List(_), text) if text.is_string() => (&mut expr.right, left),
        (text, DataType::List(_)) if text.is_string() => (&mut expr.left, right),
        _ => return None,
    };
    let text = literal.as_literal()?.try_as_str().flatten();
    let wider = text.filter(|_| !is_concatenation).and_then(|text| with_scale_of_literal(ty, text));
    *literal = rewrite_cast(literal, &DataType::Utf8, wider.as_ref().unwrap_or(ty))?;
    Some(())
}

/// Returns the type that holds a literal without rounding, if an array of decimals has too few digits for it.
fn with_scale_of_literal(array: &DataType, literal: &str) -> Option<DataType> {
    let (depth, DataType::Decimal128(_, scale)) = dimensions_and_element_type(array) else { return None };
    let elements = parse_elements(literal).ok()?;
    let scales = elements.iter().flatten().filter_map(|text| Some(text.trim().parse::<Decimal>().ok()?.scale));
    let needed = i8::try_from(scales.max()?).ok().filter(|needed| needed > scale)?;
    Some(array_of(DataType::Decimal128(DECIMAL_PRECISION_MAX, needed), depth))
}

/// The white space of the array syntax. Other spaces of Unicode are part of an element.
fn is_space(c: char) -> bool {
    c.is_ascii_whitespace() || c == '\x0b'
}

/// Reads `{a,"b c",NULL}`.
struct Parser<'a> {
    elements: StringViewBuilder,
    /// The lengths of the arrays at each depth.
    lengths: Vec<Vec<usize>>,
    rest: &'a str,
}

impl Parser<'_> {
    fn take(&mut self, sign: char) -> bool {
        let found = self.rest.strip_prefix(sign);
        self.rest = found.unwrap_or(self.rest).trim_start_matches(is_space);
        found.is_some()
    }

    fn array(&mut self, depth: usize) -> Option<()> {
        if !self.take('{') {
            return None;
        }
        let mut length = 0;
        while !self.take('}') {
            model::budget::checkpoint();
            if length > 0 && !self.take(',') {
                return None;
            }
            match depth + 1 < self.lengths.len() {
                true => self.array(depth + 1)?,
                false => self.element()?,
            }
            length += 1;
        }
        self.lengths[depth].push(length);
        Some(())
    }

    fn element(&mut self) -> Option<()> {
        if let Some(quoted) = self.rest.strip_prefix('"') {
            let (mut element, mut chars) = (String::new(), quoted.char_indices());
            let end = loop {
                match chars.next()? {
                    (at, '"') => break at,
                    (_, '\\') => element.push(chars.next()?.1),
                    (_, c) => element.push(c),
                }
            };
            self.elements.append_value(element);
            self.rest = quoted[end + 1..].trim_start_matches(is_space);
            return Some(());
        }
        let end = self.rest.find([',', '{', '}', '"', '\\'])?;
        let (element, rest) = self.rest.split_at(end);
        self.rest = rest;
        match element.trim_end_matches(is_space) {
            "" => return None,
            null if null.eq_ignore_ascii_case("null") => self.elements.append_null(),
            element => self.elements.append_value(element),
        }
        Some(())
    }
}

/// Formats arrays as PostgreSQL prints them.
pub fn format_arrays(array: &ArrayRef) -> DfResult<ArrayRef> {
    let Some(list) = array.as_list_opt::<i32>() else { return to_text(array) };
    let is_array = matches!(list.value_type(), DataType::List(_));
    let elements = match list.values().as_boolean_opt() {
        Some(booleans) => format_booleans(booleans),
        None => cast(&format_arrays(list.values())?, &DataType::Utf8View)?,
    };
    let (elements, mut meter) = (elements.as_string_view(), model::budget::Meter::default());
    let mut texts = LimitedStringBuilder::new(list.len());
    for row in 0..list.len() {
        if list.is_null(row) {
            texts.builder.append_null();
            continue;
        }
        let (first, end) = (list.value_offsets()[row] as usize, list.value_offsets()[row + 1] as usize);
        let mut text = String::from("{");
        for at in first..end {
            meter.add(elements.value(at).len() + 1).map_err(crate::limits::budget_error)?;
            if at > first {
                text.push(',');
            }
            match elements.is_valid(at).then(|| elements.value(at)) {
                None => text.push_str("NULL"),
                Some(element) if is_array || !needs_quotes(element) => text.push_str(element),
                Some(element) => {
                    text.push('"');
                    text.push_str(&element.replace('\\', "\\\\").replace('"', "\\\""));
                    text.push('"');
                }
            }
        }
        text.push('}');
        texts.reserve(text.len())?;
        texts.builder.append_value(text);
    }
    Ok(texts.finish())
}

/// Formats booleans as `t` and `f`, as in arrays and rows.
pub fn format_booleans(booleans: &BooleanArray) -> ArrayRef {
    let letter = |boolean: Option<bool>| boolean.map(|boolean| if boolean { "t" } else { "f" });
    Arc::new(booleans.iter().map(letter).collect::<StringViewArray>())
}

fn needs_quotes(element: &str) -> bool {
    element.is_empty()
        || element.eq_ignore_ascii_case("null")
        || element.contains(|c: char| is_space(c) || matches!(c, '{' | '}' | ',' | '"' | '\\'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str, depth: usize) -> Option<String> {
        let arrays = parse_array_texts(&StringViewArray::from(vec![text]), ColumnType::Text, depth).ok()?;
        Some(format_arrays(&arrays).unwrap().as_string_view().value(0).to_owned())
    }

    #[test]
    fn array_literals_round_trip() {
        for text in ["{}", "{a,b}", "{\"a b\",\"\",NULL,\"null\",\"x\\\"y\\\\\"}"] {
            assert_eq!(read(text, 1).as_deref(), Some(text));
        }
        assert_eq!(read(" { a , \"b\" , d e , Null } ", 1).as_deref(), Some("{a,b,\"d e\",NULL}"));
        assert_eq!(read("{{1,2},{3}}", 2).as_deref(), Some("{{1,2},{3}}"));
        for text in ["", "a", "{a", "{a,}", "{,a}", "{a}b", "{{a}}", "{\"a}", "{a\"b\"}"] {
            assert_eq!(read(text, 1), None, "{text}");
        }
    }
}
