//! The calls that the light executor may make.
//!
//! They run on the tx thread, so their time and the size of their result must be bounded by the size of their operands,
//! which the budget counts. An entry that is not named here runs on DataFusion. A NUMERIC operand has at most 38
//! digits, and the first result with more ends the execution.

use light::planner::unsupported;
use model::{Result, Value};
use scalar::table::{Kind, Volatility};
use scalar::{Base, Entry, Expr, Modifier, Operation};

/// The longest string that a call may build from a shorter one by padding it.
const PADDED_LENGTH_MAX: u32 = 1_024;
/// A tree is evaluated recursively, on the small stack of a fiber.
const DEPTH_MAX: usize = 5;

/// The names of entries, separated by white space.
const LINEAR: &str = "
    + - * / % @ & | # << >> <<= >>= || ^@ -> ->> #> #>> #- ? = <> < <= > >=

    abs acos acosd acosh asin asind asinh atan atan2 atan2d atand atanh cbrt ceil ceiling cos cosd cosh cot cotd degrees
    div floor gcd lcm mean min_scale mod radians round scale sign sin sind sinh sqrt tan tand tanh trim_scale trunc

    ascii bit_length char_length character_length chr concat initcap left length like_escape lower octet_length overlay
    quote_ident quote_literal quote_nullable reverse right starts_with substr to_hex upper

    bit_count convert_from convert_to decode encode get_bit get_byte md5 set_bit set_byte sha224 sha256 sha384 sha512

    age bin_of_any_stride date date_bin date_part date_trunc extract isfinite justify_days justify_hours justify_interval make_date
    make_interval make_time make_timestamp make_timestamptz overlaps timezone to_char to_date to_number to_timestamp

    json_agg json_array_length json_build_array json_build_object json_extract_path json_extract_path_text json_typeof
    jsonb_agg jsonb_array_length jsonb_build_array jsonb_build_object jsonb_extract_path jsonb_extract_path_text
    jsonb_insert jsonb_set jsonb_strip_nulls jsonb_typeof row_to_json to_json to_jsonb

    array array_append array_cat array_length array_lower array_ndims array_prepend array_upper cardinality slice
    subscript

    domain_check domain_not_null family host masklen greatest least num_nonnulls num_nulls fold_case index_key sort_key
";
/// Their time, or the size of their result, may be the product of two operands' lengths.
const QUADRATIC: &str = "
    @> <@ && ?| ?& array_position array_remove array_to_string btrim concat_ws ltrim position replace rtrim split_part
    strpos translate
";
/// Those of NUMERIC compute series.
const LINEAR_FOR_FLOATS: &str = "^ exp ln log log10 pow power";
const INFALLIBLE: &str = "fold_case gen_random_uuid index_key lower random sort_key trim_scale upper";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cost {
    Linear,
    Quadratic,
}

fn is_listed(entry: &Entry, names: &str) -> bool {
    names.split_ascii_whitespace().any(|name| name == entry.signature.name)
}

/// Whether a node is one of the calls without a body that a kernel makes by itself.
pub fn is_random(node: &Expr) -> bool {
    matches!(node.operation, Operation::Call(entry) if matches!(entry.id.as_str(), "random()" | "gen_random_uuid()"))
}

fn cost_of_call(entry: &Entry, node: &Expr) -> Option<Cost> {
    let second = node.operands.get(1);
    let second_is = |base: Base| second.is_some_and(|operand| operand.ty.base() == base);
    let is_linear = match entry.signature.name.as_str() {
        _ if is_random(node) => true,
        _ if entry.body.is_none() || entry.signature.returns_set || entry.volatility == Volatility::Volatile => false,
        _ if matches!(entry.kind, Kind::Cast(_)) => {
            let is_long = matches!(node.ty.modifier(), Modifier::Length(length) if length > PADDED_LENGTH_MAX);
            !is_long || !matches!(node.ty.base(), Base::BPCHAR | Base::BIT)
        }
        "lpad" | "rpad" => {
            matches!(second.and_then(Expr::as_constant), Some(Value::Integer(it)) if *it <= PADDED_LENGTH_MAX.into())
        }
        // With a text, they take a regular expression.
        "substring" => second_is(Base::INT4),
        "~" => second.is_none(),
        "-" if second_is(Base::TEXT_ARRAY) => return Some(Cost::Quadratic),
        _ if is_listed(entry, QUADRATIC) => return Some(Cost::Quadratic),
        _ => is_listed(entry, LINEAR) || is_listed(entry, LINEAR_FOR_FLOATS) && node.ty.base() == Base::FLOAT8,
    };
    is_linear.then_some(Cost::Linear)
}

fn cost_at(node: &Expr, depth: usize) -> Result<Cost> {
    use Operation as O;
    let refused = |what: &str| unsupported(format!("only DataFusion implements {what}"));
    let function = |entry: &Entry| refused(&format!("the function {}", entry.id));
    // A short text can spell a number of 131,072 digits, and an array can have many.
    let may_multiply = || node.ty.element().is_some_and(|element| element.base() == Base::NUMERIC);
    let own = match node.operation {
        _ if depth == DEPTH_MAX => return Err(refused("an expression of it")),
        O::Call(entry) => cost_of_call(entry, node).ok_or_else(|| function(entry))?,
        O::Any(entry) | O::All(entry) if is_listed(entry, LINEAR) => Cost::Quadratic,
        O::Any(entry) | O::All(entry) => return Err(function(entry)),
        O::CastViaText | O::ForEach if may_multiply() && node.nodes().any(|it| it.operation == O::CastViaText) => {
            return Err(refused("reading an array of NUMERIC"));
        }
        O::Constant(_) | O::Parameter(_) | O::Subject | O::CastViaText | O::ForEach | O::Record | O::Field(_) => {
            Cost::Linear
        }
        _ => return Err(refused("an expression of it")),
    };
    node.operands.iter().try_fold(own, |cost, operand| Ok(cost.max(cost_at(operand, depth + 1)?)))
}

/// Errors: `Unsupported` if the tx thread must not evaluate the tree.
pub fn of(tree: &Expr) -> Result<Cost> {
    cost_at(tree, 0)
}

pub fn may_fail(tree: &Expr) -> bool {
    tree.nodes().any(|node| match node.operation {
        Operation::Call(entry) => !is_listed(entry, INFALLIBLE),
        _ => !node.operands.is_empty(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_is_that_of_an_entry() {
        let is_known = |name: &&str| scalar::builtins().entries().iter().any(|entry| entry.signature.name == *name);
        let names =
            [LINEAR, QUADRATIC, LINEAR_FOR_FLOATS, INFALLIBLE].into_iter().flat_map(str::split_ascii_whitespace);
        assert_eq!(names.filter(|name| !is_known(name)).collect::<Vec<_>>(), [""; 0]);
    }
}
