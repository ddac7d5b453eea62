//! Finds an overload for a call that PostgreSQL rejects, if the catalog is lenient. These are tried in turn:
//!
//! 1. The lenient entries of the name.
//! 2. All its entries, with the *lenient conversions* of `cost`, such as a `bigint` for an `integer`.
//! 3. Both again, with text for UUIDs, JSON and enums, with the type of an array's elements for the values beside it,
//!    and with the common type of two arrays.
//!
//! Arguments without a type that leave a call ambiguous, as in `-$1`, get the first of `ASSUMED_TYPES` that fits.

use super::polymorphism::Substitution;
use super::{
    Arguments, Candidate, Resolved, array_constructor, resolve_call, resolve_function, resolve_operator, syntax_call,
};
use crate::Binder;
use crate::coercion::{can_coerce, implicit_common_type, is_implicit};
use crate::expressions::untyped;
use model::{Code, Result, Value, sqlstate};
use scalar::table::{CastContext, Kind, Pattern, Volatility};
use scalar::types::Category;
use scalar::{Base, Entry, Expr, Operation, Type, builtins};

/// A larger count than an `integer` holds means the same to these as the largest one.
const SATURATING: [&str; 8] = ["left", "right", "lpad", "rpad", "repeat", "split_part", "round", "trunc"];
/// These drop the fraction of a number.
const BIT_OPERATORS: [&str; 6] = ["&", "|", "#", "<<", ">>", "~"];
/// These take the text of any value.
const PRINTING: &str = "
    approx_distinct array_to_string char_length character_length concat_ws date_format find_in_set format left length
    json_extract_path json_extract_path_text jsonb_extract_path jsonb_extract_path_text quote_ident regexp_like reverse
    right string_agg substr_index translate
";
/// These take any value as JSON.
const CONVERTING_TO_JSON: &str = "
    json_array_length json_extract_path json_extract_path_text json_typeof jsonb_array_length jsonb_extract_path
    jsonb_extract_path_text jsonb_typeof
";
const ASSUMED_TYPES: [Base; 6] = [Base::TEXT, Base::INT4, Base::JSONB, Base::TEXT_ARRAY, Base::TIMESTAMP, Base::VARBIT];
/// Only so many are each tried alone.
const UNTYPED_ARGUMENTS_MAX: usize = 4;

pub fn is_listed(name: &str, names: &str) -> bool {
    names.split_whitespace().any(|listed| listed == name)
}

/// Whether the engine's own passes hold the values of a type as strings, and so take them wherever they take text.
pub fn is_stored_as_text(ty: &Type) -> bool {
    matches!(ty.base(), Base::UUID | Base::JSON | Base::JSONB)
}

/// Whether a string that is compared with a value of this type is read as one. Elsewhere such a value serves as text.
pub fn is_read_from_strings(ty: &Type) -> bool {
    matches!(ty, Type::Enum(_)) || matches!(ty.base(), Base::INET | Base::BIT | Base::VARBIT)
}

pub fn is_temporal(ty: &Type) -> bool {
    matches!(ty.base(), Base::DATE | Base::TIME | Base::TIMESTAMP | Base::TIMESTAMPTZ)
}

/// Ranks the conversion of an argument for an entry; None if it is not allowed. `types` are those of all arguments.
fn cost(entry: &Entry, position: usize, target: &Type, types: &[&Type]) -> Option<u32> {
    let (name, source) = (entry.signature.name.as_str(), types[position]);
    let is_number = source.category() == Type::INT8.category();
    let reads_catalog = entry.body.is_none() && entry.volatility == Volatility::Stable && !entry.is_lenient;
    let is_pattern = position == 1 && (matches!(name, "~" | "!~" | "~*" | "!~*") || name.starts_with("regexp_"));
    let is_string = source.category() == Category::STRING;
    let is_beside = types.iter().any(|ty| ty.is_same(target));
    let takes_json = name.starts_with("->") || name.starts_with("#>") || name.starts_with("json");
    match (source.base(), target.base()) {
        (Base::INT8, Base::INT4) => Some(1),
        (Base::INT8_ARRAY, Base::INT4_ARRAY) if entry.kind == Kind::Function => Some(1),
        (from, Base::INT8) if matches!(from, Base::OID | Base::XID) || from.is_oid_alias() => Some(0),
        // The functions of the catalog have no bodies.
        (Base::INT4 | Base::INT8, Base::INT2) if entry.body.is_none() => Some(1),
        (Base::NAME | Base::BPCHAR, Base::REGCLASS) => Some(1),
        (Base::UUID | Base::JSON | Base::JSONB, Base::TEXT) => Some(4),
        (Base::JSON, Base::JSONB) | (Base::JSONB, Base::JSON) => {
            (is_beside || entry.kind != Kind::Operator).then_some(3)
        }
        (_, Base::TEXT) => (is_listed(name, PRINTING) || is_pattern || reads_catalog).then_some(4),
        (_, Base::OID | Base::INT4 | Base::NAME | Base::BOOL | Base::REGCLASS)
            if reads_catalog && (is_number || is_string) =>
        {
            Some(7)
        }
        (_, Base::INT8 | Base::INT4) if is_number && BIT_OPERATORS.contains(&name) => {
            Some(if target.base() == Base::INT8 { 7 } else { 8 })
        }
        (_, Base::TEXT_ARRAY) if source.element().is_some() => name.starts_with("#>").then_some(4),
        (_, Base::JSON | Base::JSONB) if !is_string => is_listed(name, CONVERTING_TO_JSON).then_some(7),
        _ if !is_string => None,
        (_, Base::INT4 | Base::INT8 | Base::FLOAT8)
            if name == "make_time" || name == "generate_series" && is_beside =>
        {
            Some(7)
        }
        (_, Base::JSONPATH) => Some(5),
        (_, Base::JSONB) if is_beside && matches!(name, "@>" | "<@") => Some(6),
        _ if is_temporal(target) && is_beside => Some(2),
        (_, Base::TIMESTAMP) => (entry.kind == Kind::Function && name != "generate_series").then_some(5),
        (_, Base::JSON) => takes_json.then_some(5),
        (_, Base::JSONB) => takes_json.then_some(6),
        (_, Base::BYTEA) => Some(5),
        _ => None,
    }
}

/// The types to which the arguments must first be converted to fit an overload, and the cost of that.
fn conversions(candidate: &Candidate<&'static Entry>, types: &[&Type]) -> Option<(u32, Vec<Type>)> {
    let (mut total, mut converted) = (0, Vec::new());
    for (position, (pattern, ty)) in candidate.patterns.iter().zip(types).enumerate() {
        converted.push(match pattern {
            Pattern::Exact(target) if !is_implicit(ty, target) => {
                total += cost(candidate.overload, position, target, types)?;
                target.clone()
            }
            _ => (*ty).clone(),
        });
    }
    Substitution::find(&candidate.patterns, &converted.iter().collect::<Vec<_>>())?;
    Some((total, converted))
}

fn candidates<'e>(
    entries: impl Iterator<Item = &'static Entry> + 'e,
    is_operator: bool,
    arguments: &'e Arguments,
) -> impl Iterator<Item = Candidate<&'static Entry>> + 'e {
    let entries = entries.filter(move |entry| (entry.kind == Kind::Operator) == is_operator);
    entries.filter_map(|entry| arguments.candidate(entry, &entry.signature))
}

fn is_missing(resolved: &Result<Resolved>) -> bool {
    resolved.as_ref().is_err_and(|error| error.code == Code::NoSuchFunction)
}

fn types_of(arguments: &Arguments) -> Vec<&Type> {
    arguments.values.iter().map(|value| &value.ty).collect()
}

fn among_strict_entries(name: &str, is_operator: bool, arguments: &Arguments) -> Result<Resolved> {
    if is_operator { resolve_operator(name, &types_of(arguments)) } else { resolve_function(name, arguments) }
}

fn among_entries(name: &str, is_operator: bool, arguments: &Arguments) -> Result<Resolved> {
    let strict = among_strict_entries(name, is_operator, arguments);
    if !is_missing(&strict) {
        return strict;
    }
    let lenient = resolve_call(name, candidates(builtins().lenient_by_name(name), is_operator, arguments), arguments);
    if is_missing(&lenient) { strict } else { lenient }
}

pub fn in_rust_dialect(pattern: Expr) -> Result<Expr> {
    syntax_call("in_rust_dialect(text)", vec![pattern], Type::TEXT)
}

fn is_comparison(name: &str) -> bool {
    matches!(name, "=" | "<>" | "<" | "<=" | ">" | ">=")
}

/// Gives a CHAR that reads no row the type of the value that it is compared with. That is a variable of a routine,
/// which earlier releases took for a quoted literal.
fn with_variable_as_literal(name: &str, values: &[Expr]) -> Option<Vec<Type>> {
    let reads_row = |node: &Expr| matches!(node.operation, Operation::Column(_) | Operation::Subquery(_));
    let is_variable = |value: &Expr| value.ty.base() == Base::BPCHAR && !value.nodes().any(reads_row);
    match values {
        _ if !is_comparison(name) => None,
        [variable, other] | [other, variable] if is_variable(variable) => Some(vec![other.ty.without_modifier(); 2]),
        _ => None,
    }
}

fn with_texts_or_elements(name: &str, types: &[&Type]) -> Vec<Type> {
    if let [first, second] = types
        && first.element().and(second.element()).is_some()
        && let Some(common) = implicit_common_type(types.iter().copied())
    {
        return vec![common; 2];
    }
    let element = types.first().and_then(|array| array.element()).filter(|_| name == "array_remove");
    let is_comparison = is_comparison(name);
    let readable = types.iter().find(|ty| is_read_from_strings(ty));
    let changed = |ty: &&Type| match (element, readable) {
        (Some(element), _) if ty.element().is_none() => element.without_modifier(),
        (_, Some(compared)) if is_comparison && ty.category() == Category::STRING => compared.without_modifier(),
        (_, Some(_)) if !is_comparison && is_read_from_strings(ty) => Type::TEXT,
        (_, None) if is_stored_as_text(ty) && !matches!(name, "+" | "-" | "*" | "/" | "%") => Type::TEXT,
        _ => (*ty).clone(),
    };
    types.iter().map(changed).collect()
}

/// The lists of types to try: each assumed type for all untyped arguments, and for each one alone.
fn with_assumed_types(name: &str, values: &[Expr]) -> Vec<Vec<Type>> {
    let is_open = |value: &Expr| value.ty.is_unknown() && value.as_constant() != Some(&Value::Null);
    let is_arithmetic = matches!(name, "+" | "-" | "*" | "/" | "%");
    if is_arithmetic && values.len() == 2 && values.iter().all(is_open) {
        return Vec::new();
    }
    let untyped: Vec<usize> = (0..values.len()).filter(|at| values[*at].ty.is_unknown()).collect();
    let assumed = (is_arithmetic && values.len() == 1).then_some(Base::FLOAT8).into_iter().chain(ASSUMED_TYPES);
    let with = |base: Base, changed: &[usize]| {
        let ty = |(at, value): (usize, &Expr)| if changed.contains(&at) { base.into() } else { value.ty.clone() };
        values.iter().enumerate().map(ty).collect()
    };
    let choices = || std::iter::once(&untyped[..]).chain(untyped.chunks(1).take(UNTYPED_ARGUMENTS_MAX));
    assumed.flat_map(|base| choices().map(move |changed| with(base, changed))).collect()
}

impl Binder<'_> {
    /// Chooses the overload of a function. It may convert arguments.
    ///
    /// Errors: as `resolve_function`.
    pub(crate) fn choose_function(&mut self, name: &str, arguments: &mut Arguments) -> Result<Resolved> {
        if self.catalog.is_lenient() && !arguments.is_variadic {
            self.adapt_arguments(name, &mut arguments.values)?;
        }
        self.choose(name, false, arguments)
    }

    /// Rewrites the arguments that PostgreSQL rejects and that no signature can describe.
    fn adapt_arguments(&mut self, name: &str, values: &mut Vec<Expr>) -> Result<()> {
        match (name, &values[..]) {
            ("count", [_, _, ..]) => *values = vec![self.record_unless_null(std::mem::take(values))?],
            // The weight is written as a direct argument, but belongs to each row.
            ("approx_percentile_cont_with_weight", [weight, _, .., value]) => {
                let float = Type::from(Base::FLOAT8);
                let mut pair = vec![self.copy(value)?, self.copy(weight)?];
                pair.iter_mut().try_for_each(|it| self.coerce_in_place(it, &float))?;
                *values = vec![values.remove(1), array_constructor(pair, float)?];
            }
            ("json_build_object" | "jsonb_build_object" | "json_object_agg" | "jsonb_object_agg", _) => {
                let has_parts =
                    |ty: &Type| ty.element().is_some() || matches!(ty.base(), Base::RECORD | Base::JSON | Base::JSONB);
                for key in values.iter_mut().step_by(2).filter(|key| has_parts(&key.ty)) {
                    let value = std::mem::replace(key, Expr::boolean(false));
                    *key = self.coerce(value, &Type::TEXT, CastContext::Explicit)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// It may convert arguments.
    pub(crate) fn choose(&mut self, name: &str, is_operator: bool, arguments: &mut Arguments) -> Result<Resolved> {
        if !self.catalog.is_lenient() {
            return among_strict_entries(name, is_operator, arguments);
        }
        self.loosen_catalog_types(name, &mut arguments.values)?;
        let error = match self.with_conversions(name, is_operator, arguments) {
            Ok(resolved) => return Ok(resolved),
            Err(error) => error,
        };
        let other_types = match error.sqlstate() {
            sqlstate::UNDEFINED_FUNCTION => {
                let usual = with_texts_or_elements(name, &types_of(arguments));
                let retyped = self.types_for_untyped_text(name, &arguments.values);
                [usual].into_iter().chain(with_variable_as_literal(name, &arguments.values)).chain(retyped).collect()
            }
            sqlstate::AMBIGUOUS_FUNCTION | sqlstate::DATATYPE_MISMATCH => with_assumed_types(name, &arguments.values),
            _ => Vec::new(),
        };
        for types in other_types {
            // Only the types matter to the choice, and a conversion may give a parameter its type.
            let values = types.iter().map(|ty| Expr::constant(Value::Null, ty.clone())).collect();
            let mut probe = Arguments { values, names: arguments.names.clone(), is_variadic: arguments.is_variadic };
            let fits = match error.code {
                Code::NoSuchFunction => self.with_conversions(name, is_operator, &mut probe).is_ok(),
                _ => among_entries(name, is_operator, &probe).is_ok(),
            };
            if fits {
                let values = std::mem::take(&mut arguments.values).into_iter().zip(&types);
                arguments.values = values.map(|(value, ty)| self.convert_freely(value, ty)).collect::<Result<_>>()?;
                return self.with_conversions(name, is_operator, arguments);
            }
        }
        let is_known = is_operator || builtins().by_name(name).chain(builtins().lenient_by_name(name)).next().is_some();
        let has_wrong_types = is_known && error.code == Code::NoSuchFunction;
        Err(if has_wrong_types { self.with_iproto_code(error, Code::WrongType) } else { error })
    }

    fn with_conversions(&mut self, name: &str, is_operator: bool, arguments: &mut Arguments) -> Result<Resolved> {
        let resolved = among_entries(name, is_operator, arguments);
        if !is_missing(&resolved) {
            return resolved;
        }
        let entries = builtins().by_name(name).chain(builtins().lenient_by_name(name));
        let types = types_of(arguments);
        let fitting = candidates(entries, is_operator, arguments).filter_map(|it| conversions(&it, &types));
        let Some((_, targets)) = fitting.min_by_key(|(cost, _)| *cost) else { return resolved };
        let values = std::mem::take(&mut arguments.values).into_iter().zip(&targets);
        arguments.values = values.map(|(value, target)| self.convert(name, value, target)).collect::<Result<_>>()?;
        among_entries(name, is_operator, arguments)
    }

    /// Converts a value by a cast, or else by way of its text.
    pub(crate) fn convert_freely(&mut self, value: Expr, target: &Type) -> Result<Expr> {
        let is_string = value.ty.category() == Category::STRING;
        let value = match target.base() {
            _ if value.ty == *target => return Ok(value),
            // A cast would add the mask to the address of a host.
            Base::TEXT if value.ty.base() == Base::INET => return self.call("abbrev", [value]),
            // A cast would read escapes.
            Base::BYTEA if is_string => return self.call("convert_to", [value, untyped("UTF8")]),
            Base::JSONB if !is_string && !can_coerce(&value.ty, target, CastContext::Explicit) => {
                self.call("to_jsonb", [value])?
            }
            _ => self.made_castable(value, target)?,
        };
        let has_cast = *target == Type::TEXT || can_coerce(&value.ty, target, CastContext::Explicit);
        let value = if has_cast { value } else { self.convert_freely(value, &Type::TEXT)? };
        self.coerce(value, target, CastContext::Explicit)
    }

    fn convert(&mut self, function: &str, value: Expr, target: &Type) -> Result<Expr> {
        let has_fraction = matches!(value.ty.base(), Base::NUMERIC | Base::FLOAT4 | Base::FLOAT8);
        match target.base() {
            _ if value.ty == *target => Ok(value),
            Base::INT4 | Base::INT8 if has_fraction && BIT_OPERATORS.contains(&function) => {
                self.call("trunc", [value]).and_then(|whole| self.coerce(whole, target, CastContext::Explicit))
            }
            Base::INT4 if SATURATING.contains(&function) => syntax_call("saturated(int8)", vec![value], Type::INT4),
            _ => self.convert_freely(value, target),
        }
    }

    /// Lets a call take a regular expression that only the dialect of the `regex` crate accepts, such as `\p{L}`. Over
    /// IPROTO, that dialect comes first.
    pub(super) fn allow_either_dialect(&mut self, entry: &Entry, operands: &mut [Expr]) -> Result<()> {
        let name = entry.signature.name.as_str();
        let has_pattern = name.starts_with("regexp_")
            || matches!(name, "~" | "!~" | "~*" | "!~*")
            || entry.id == "substring(text,text)";
        let [_, pattern, rest @ ..] = operands else { return Ok(()) };
        if !has_pattern || !self.catalog.is_lenient() || !pattern.ty.is_same(&Type::TEXT) {
            return Ok(());
        }
        if self.catalog.uses_iproto_dialect() {
            *pattern = in_rust_dialect(std::mem::replace(pattern, Expr::boolean(false)))?;
            return Ok(());
        }
        let flags = match rest.iter().skip(usize::from(name == "regexp_replace")).find(|it| it.ty.is_same(&Type::TEXT))
        {
            Some(flags) if !self.is_stable(flags) => return Ok(()),
            Some(flags) => self.copy(flags)?,
            None => Expr::constant(Value::Text(String::new()), Type::TEXT),
        };
        let written = std::mem::replace(pattern, Expr::boolean(false));
        *pattern = syntax_call("in_either_dialect(text,text)", vec![written, flags], Type::TEXT)?;
        Ok(())
    }

    /// `count(a, b)` counts the rows in which neither is NULL.
    fn record_unless_null(&mut self, values: Vec<Expr>) -> Result<Expr> {
        let fields = values.into_iter().map(|value| crate::relation::Output { name: String::new(), value });
        let record = self.record(fields.collect())?;
        let tests = record.operands.iter().map(|it| Ok(Expr::predicate(Operation::IsNull, [self.copy(it)?])));
        let has_null = Expr::predicate(Operation::Or, tests.collect::<Result<Vec<_>>>()?);
        let ty = record.ty.clone();
        Ok(Expr::new(Operation::Case, [has_null, Expr::constant(Value::Null, ty.clone()), record], ty))
    }
}
