//! String concatenation: `||`, `concat`, `concat_ws`. DataFusion's own put no limit on the length of the result.

use crate::functions::{Function, call, each_row, is_text, nullable, text, wrong_types_error};
use crate::limits::value_size::LimitedStringBuilder;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BinaryViewArray};
use datafusion::arrow::compute::{can_cast_types, cast};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{Expr, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use std::sync::{Arc, LazyLock};

static OPERATOR: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Function::new("concatenate", operands, as_operands, concatenate).operator("||").udf());

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![
        OPERATOR.clone(),
        Function::new("concat", |types| as_texts(types, "concat", 1), text, concat).udf(),
        Function::new("concat_ws", |types| as_texts(types, "concat_ws", 2), text, concat_ws).udf(),
    ]
}

/// Builds `left || right`, for strings and values that are converted to strings. A chain becomes one call.
pub fn concatenated(left: Expr, right: Expr) -> Expr {
    let mut args = match left {
        Expr::ScalarFunction(chain) if chain.func.name() == OPERATOR.name() => chain.args,
        left => vec![left],
    };
    args.push(right);
    call(OPERATOR.clone(), args)
}

/// Coerces the operands of `||`. The first or the second must be a string, so that each later one is appended to a
/// string. The result has the string type that DataFusion would choose, since a row of VALUES gets its types before
/// this function is chosen.
fn operands(types: &[DataType]) -> DfResult<Vec<DataType>> {
    let [first, others @ ..] = types else { return wrong_types_error("||") };
    let mut all = first.clone();
    for ty in others {
        match BinaryTypeCoercer::new(&all, &Operator::StringConcat, ty).get_result_type() {
            Ok(ty) => all = ty,
            Err(_) => return wrong_types_error("||"),
        }
    }
    Ok(vec![all; types.len()])
}

fn as_operands(args: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    let ty = args.arg_fields.first().map_or(DataType::Utf8View, |field| field.data_type().clone());
    Ok(nullable(ty).with_nullable(args.arg_fields.iter().any(|field| field.is_nullable())))
}

fn as_texts(types: &[DataType], name: &str, required: usize) -> DfResult<Vec<DataType>> {
    let is_taken = |ty: &DataType| is_text(ty) || !ty.is_nested() && can_cast_types(ty, &DataType::Utf8View);
    if types.len() < required || !types.iter().all(is_taken) {
        return wrong_types_error(name);
    }
    Ok(vec![DataType::Utf8View; types.len()])
}

/// Concatenates strings; NULL if any of them is.
fn concatenate(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    if call.return_field.data_type().is_binary() {
        return concatenate_bytes(args, call);
    }
    let args = args.iter().map(|arg| cast(arg, &DataType::Utf8View)).collect::<Result<Vec<_>, _>>()?;
    let parts: Vec<_> = args.iter().map(|arg| arg.as_string_view()).collect();
    let mut buffer = String::new();
    let all = each_row(&args, |row, texts| {
        buffer.clear();
        buffer.extend(parts.iter().map(|part| part.value(row)));
        texts.builder.append_value(&buffer);
        Ok(())
    })?;
    Ok(cast(&all, call.return_field.data_type())?)
}

fn concatenate_bytes(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let args = args.iter().map(|arg| cast(arg, &DataType::BinaryView)).collect::<Result<Vec<_>, _>>()?;
    let parts: Vec<_> = args.iter().map(|arg| arg.as_binary_view()).collect();
    let all = (0..args[0].len()).map(|row| {
        let is_valid = parts.iter().all(|part| part.is_valid(row));
        is_valid.then(|| parts.iter().map(|part| part.value(row)).collect::<Vec<&[u8]>>().concat())
    });
    Ok(cast(&all.collect::<BinaryViewArray>(), call.return_field.data_type())?)
}

/// Concatenates strings, ignoring NULLs.
fn concat(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let parts: Vec<_> = args.iter().map(|arg| arg.as_string_view()).collect();
    let (mut texts, mut buffer) = (LimitedStringBuilder::new(args[0].len()), String::new());
    for row in 0..args[0].len() {
        buffer.clear();
        buffer.extend(parts.iter().filter(|part| part.is_valid(row)).map(|part| part.value(row)));
        texts.builder.append_value(&buffer);
    }
    Ok(texts.finish())
}

/// Joins strings with the first argument as the separator. NULLs are skipped, but a NULL separator gives NULL.
fn concat_ws(args: &[ArrayRef], _: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let (separators, parts) = (args[0].as_string_view(), &args[1..]);
    let parts: Vec<_> = parts.iter().map(|part| part.as_string_view()).collect();
    let mut buffer = String::new();
    each_row(&args[..1], |row, texts| {
        buffer.clear();
        for (at, part) in parts.iter().filter(|part| part.is_valid(row)).enumerate() {
            let separator = if at > 0 { separators.value(row) } else { "" };
            texts.reserve(separator.len())?;
            buffer.push_str(separator);
            buffer.push_str(part.value(row));
        }
        texts.builder.append_value(&buffer);
        Ok(())
    })
}
