//! Finds an overload for a call that PostgreSQL rejects, if the catalog is lenient. Two things are tried in turn:
//!
//! 1. The lenient entries of the name.
//! 2. All its entries, with the *lenient conversions* of `cost`, such as a `bigint` for an `integer`.

use super::polymorphism::Substitution;
use super::{
    Arguments, Candidate, Resolved, array_constructor, resolve_call, resolve_function, resolve_operator, syntax_call,
};
use crate::Binder;
use crate::coercion::is_implicit;
use crate::expressions::untyped;
use model::{Code, Result};
use scalar::table::{CastContext, Kind, Pattern};
use scalar::types::Category;
use scalar::{Base, Entry, Expr, Operation, Type, builtins};

/// A larger count than an `integer` holds means the same to these as the largest one.
const SATURATING: [&str; 8] = ["left", "right", "lpad", "rpad", "repeat", "split_part", "round", "trunc"];
/// These take the text of any value.
const PRINTING: [&str; 8] = [
    "length",
    "char_length",
    "character_length",
    "concat_ws",
    "string_agg",
    "approx_distinct",
    "reverse",
    "quote_ident",
];

pub fn is_temporal(ty: &Type) -> bool {
    matches!(ty.base(), Base::DATE | Base::TIME | Base::TIMESTAMP | Base::TIMESTAMPTZ)
}

/// Ranks the conversion of an argument for an entry; None if it is not allowed. `types` are those of all arguments.
fn cost(entry: &Entry, source: &Type, target: &Type, types: &[&Type]) -> Option<u32> {
    let name = entry.signature.name.as_str();
    let is_string = source.category() == Category::STRING;
    let is_beside = types.iter().any(|ty| ty.is_same(target));
    let takes_json = name.starts_with("->") || name.starts_with("#>") || name.starts_with("json");
    match (source.base(), target.base()) {
        (Base::INT8, Base::INT4) => Some(1),
        (from, Base::INT8) if matches!(from, Base::OID | Base::XID) || from.is_oid_alias() => Some(0),
        // The functions of the catalog have no bodies.
        (Base::INT4 | Base::INT8, Base::INT2) if entry.body.is_none() => Some(1),
        (Base::NAME | Base::BPCHAR, Base::REGCLASS) => Some(1),
        (Base::UUID | Base::JSON | Base::JSONB, Base::TEXT) => Some(4),
        (Base::JSON, Base::JSONB) | (Base::JSONB, Base::JSON) => {
            (is_beside || entry.kind != Kind::Operator).then_some(3)
        }
        (_, Base::TEXT) => PRINTING.contains(&name).then_some(4),
        _ if !is_string => None,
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
    for (pattern, ty) in candidate.patterns.iter().zip(types) {
        converted.push(match pattern {
            Pattern::Exact(target) if !is_implicit(ty, target) => {
                total += cost(candidate.overload, ty, target, types)?;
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

impl Binder<'_> {
    /// Chooses the overload of a function. It may convert arguments.
    ///
    /// Errors: as `resolve_function`.
    pub(crate) fn choose_function(&mut self, name: &str, arguments: &mut Arguments) -> Result<Resolved> {
        if self.catalog.is_lenient() {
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

    pub(super) fn choose(&mut self, name: &str, is_operator: bool, arguments: &mut Arguments) -> Result<Resolved> {
        let is_lenient = self.catalog.is_lenient();
        if is_lenient {
            self.loosen_catalog_types(name, &mut arguments.values)?;
        }
        let among_entries = |arguments: &Arguments| {
            let strict = match is_operator {
                true => resolve_operator(name, &types_of(arguments)),
                false => resolve_function(name, arguments),
            };
            if !is_lenient || !is_missing(&strict) {
                return strict;
            }
            let entries = candidates(builtins().lenient_by_name(name), is_operator, arguments);
            let lenient = resolve_call(name, entries, arguments);
            if is_missing(&lenient) { strict } else { lenient }
        };
        let resolved = among_entries(arguments);
        if !is_lenient || !is_missing(&resolved) {
            return resolved;
        }
        let entries = builtins().by_name(name).chain(builtins().lenient_by_name(name));
        let types = types_of(arguments);
        let fitting = candidates(entries, is_operator, arguments).filter_map(|it| conversions(&it, &types));
        let Some((_, targets)) = fitting.min_by_key(|(cost, _)| *cost) else { return resolved };
        let values = std::mem::take(&mut arguments.values).into_iter().zip(&targets);
        arguments.values = values.map(|(value, target)| self.convert(name, value, target)).collect::<Result<_>>()?;
        among_entries(arguments)
    }

    fn convert(&mut self, function: &str, value: Expr, target: &Type) -> Result<Expr> {
        match target.base() {
            _ if value.ty == *target => Ok(value),
            Base::INT4 if SATURATING.contains(&function) => syntax_call("saturated(int8)", vec![value], Type::INT4),
            // A cast would read escapes.
            Base::BYTEA => self.call("convert_to", [value, untyped("UTF8")]),
            _ => self.coerce(value, target, CastContext::Explicit),
        }
    }

    /// Lets a call take a regular expression that only the dialect of the `regex` crate accepts, such as `\p{L}`.
    pub(super) fn allow_either_dialect(&mut self, entry: &Entry, operands: &mut [Expr]) -> Result<()> {
        let name = entry.signature.name.as_str();
        let has_pattern = name.starts_with("regexp_")
            || matches!(name, "~" | "!~" | "~*" | "!~*")
            || entry.id == "substring(text,text)";
        let [_, pattern, rest @ ..] = operands else { return Ok(()) };
        if !has_pattern || !self.catalog.is_lenient() || !pattern.ty.is_same(&Type::TEXT) {
            return Ok(());
        }
        let flags = match rest.iter().skip(usize::from(name == "regexp_replace")).find(|it| it.ty.is_same(&Type::TEXT))
        {
            Some(flags) if !self.is_stable(flags) => return Ok(()),
            Some(flags) => self.copy(flags)?,
            None => Expr::constant(model::Value::Text(String::new()), Type::TEXT),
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
        Ok(Expr::new(Operation::Case, [has_null, Expr::constant(model::Value::Null, ty.clone()), record], ty))
    }
}
