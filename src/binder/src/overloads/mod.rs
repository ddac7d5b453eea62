//! Finds the overload that a call or an operator means, and converts the arguments for it.

mod lenient;
mod polymorphism;
mod ranking;
mod routines;

pub use lenient::{in_rust_dialect, is_listed, is_read_from_strings, is_stored_as_text, is_temporal};
pub use polymorphism::array_of;
pub use routines::{ResultShape, RoutineDescription, RoutineParameter};

use crate::Binder;
use crate::coercion::{array_of_vector, check_same_fields, with_printed_names};
use crate::errors::{invalid, unsupported};
use model::{Code, Error, Result, Value, sqlstate};
use polymorphism::Substitution;
use scalar::table::{CastContext, Kind, Pattern, Signature};
use scalar::{Entry, Expr, Operation, Type, builtins};

/// The arguments of a call, as it is written.
#[derive(Default)]
pub struct Arguments {
    pub values: Vec<Expr>,
    /// The names of the last values.
    pub names: Vec<String>,
    /// Whether the last value has VARIADIC.
    pub is_variadic: bool,
}

impl Arguments {
    fn candidate<T>(&self, overload: T, signature: &Signature) -> Option<Candidate<T>> {
        Candidate::new(overload, signature, self.values.len(), &self.names, self.is_variadic)
    }
}

/// An overload that has a parameter for each argument.
struct Candidate<T> {
    overload: T,
    result: Pattern,
    /// For each argument, the position of its parameter and what it must match.
    positions: Vec<usize>,
    patterns: Vec<Pattern>,
}

impl<T> Candidate<T> {
    fn new(overload: T, signature: &Signature, count: usize, names: &[String], has_array: bool) -> Option<Self> {
        let parameters = &signature.parameters;
        let repeated = (signature.is_variadic && !has_array).then(|| parameters.len() - 1);
        let unnamed = count - names.len();
        let mut positions: Vec<usize> = (0..unnamed).map(|at| repeated.map_or(at, |last| at.min(last))).collect();
        for name in names {
            let position = parameters.iter().position(|parameter| parameter.name.as_ref() == Some(name));
            positions.push(position.filter(|position| *position >= unnamed && repeated.is_none())?);
        }
        let is_given = |at: usize| at < unnamed || positions.contains(&at) || parameters[at].default.is_some();
        (0..parameters.len()).all(is_given).then_some(())?;
        let pattern = |at: &usize| {
            parameters.get(*at).map(|it| if repeated == Some(*at) { it.pattern.element() } else { it.pattern.clone() })
        };
        let patterns = positions.iter().map(pattern).collect::<Option<_>>()?;
        Some(Self { overload, result: signature.result.clone(), positions, patterns })
    }
}

/// A chosen overload, with the types of this call.
pub struct Resolved<T = &'static Entry> {
    pub entry: T,
    positions: Vec<usize>,
    /// For each argument.
    pub targets: Vec<Type>,
    pub result: Type,
}

fn is_exact(entry: &Entry, types: &[&Type]) -> bool {
    let parameters = &entry.signature.parameters;
    parameters.len() == types.len()
        && !entry.signature.is_variadic
        && parameters.iter().zip(types).all(|(it, ty)| it.pattern.exact().is_some_and(|declared| declared.is_same(ty)))
}

fn resolve<T>(
    candidates: impl Iterator<Item = Candidate<T>>,
    types: &[&Type],
    call: &dyn Fn() -> String,
) -> Result<Resolved<T>> {
    const HINT: &str = "check the arguments, or add explicit casts";
    let missing = || Error::new(Code::NoSuchFunction, format!("{} does not exist", call())).with_hint(HINT);
    let (fitting, others): (Vec<_>, Vec<_>) =
        candidates.partition(|it| Substitution::find(&it.patterns, types).is_some());
    // `int2vector` and `oidvector` stand for arrays where no overload takes them as they are.
    if fitting.is_empty() && types.iter().any(|ty| ty.base().is_vector()) {
        let arrays: Vec<Type> = types.iter().map(|ty| array_of_vector(ty).unwrap_or_else(|| (*ty).clone())).collect();
        return resolve(others.into_iter(), &arrays.iter().collect::<Vec<_>>(), call);
    }
    if fitting.is_empty() {
        return Err(missing());
    }
    let Candidate { overload, result, positions, patterns } = ranking::choose(fitting, types)
        .ok_or_else(|| invalid(sqlstate::AMBIGUOUS_FUNCTION, format!("{} is not unique", call())).with_hint(HINT))?;
    let substitution = Substitution::find(&patterns, types).ok_or_else(missing)?;
    let targets =
        patterns.iter().zip(types).map(|(pattern, ty)| substitution.apply(pattern, ty)).collect::<Result<_>>()?;
    Ok(Resolved { entry: overload, positions, targets, result: substitution.apply(&result, &Type::UNKNOWN)? })
}

/// Errors: `NoSuchFunction`; `InvalidStatement` if several overloads fit equally well.
pub fn resolve_operator(name: &str, types: &[&Type]) -> Result<Resolved> {
    let overloads = || builtins().by_name(name).filter(|entry| entry.kind == Kind::Operator);
    // A literal beside a typed operand is first taken to have the same type.
    let assumed = match *types {
        [literal, known] | [known, literal] if literal.is_unknown() => &[known, known],
        [left, right] => check_same_fields(left, right).map(|()| types)?,
        _ => types,
    };
    let exact = overloads().find(|entry| is_exact(entry, assumed));
    let entries = exact.into_iter().chain(overloads().take_while(|_| exact.is_none()));
    let candidates = entries.filter_map(|entry| Candidate::new(entry, &entry.signature, types.len(), &[], false));
    resolve(candidates, types, &|| match types {
        [left, right] => format!("operator {left} {name} {right}"),
        _ => format!("operator {name} {}", type_list(types)),
    })
}

/// Errors: as `resolve_operator`.
pub fn resolve_function(name: &str, arguments: &Arguments) -> Result<Resolved> {
    let entries = builtins().by_name(name).filter(|entry| entry.kind != Kind::Operator);
    resolve_call(name, entries.filter_map(|entry| arguments.candidate(entry, &entry.signature)), arguments)
}

fn resolve_call<T>(
    name: &str,
    candidates: impl Iterator<Item = Candidate<T>>,
    arguments: &Arguments,
) -> Result<Resolved<T>> {
    let types: Vec<&Type> = arguments.values.iter().map(|value| &value.ty).collect();
    resolve(candidates, &types, &|| format!("function {name}({})", type_list(&types)))
}

fn type_list(types: &[&Type]) -> String {
    types.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Finds an entry that implements a syntax.
pub fn syntax_entry(id: &str) -> Result<&'static Entry> {
    builtins().by_id(id).ok_or_else(|| Error::internal(format!("the table of functions lacks {id}")))
}

pub fn syntax_call(id: &str, operands: Vec<Expr>, ty: Type) -> Result<Expr> {
    Ok(Expr::new(Operation::Call(syntax_entry(id)?), operands, ty))
}

pub fn array_constructor(items: Vec<Expr>, ty: Type) -> Result<Expr> {
    syntax_call("array(any)", items, ty.array())
}

impl Binder<'_> {
    pub(crate) fn operator<const N: usize>(&mut self, name: &str, operands: [Expr; N]) -> Result<Expr> {
        let mut arguments = Arguments { values: operands.into(), ..Arguments::default() };
        let is_time = |it: &Expr| is_temporal(&it.ty) || it.ty.base() == scalar::Base::INTERVAL;
        if name == "+" && N == 1 && self.catalog.is_lenient() && is_time(&arguments.values[0]) {
            return Ok(arguments.values.remove(0));
        }
        if name == "||" && self.catalog.is_lenient() {
            self.read_appended_string(&mut arguments.values)?;
        }
        let resolved = self.choose(name, true, &mut arguments)?;
        // PostgreSQL inlines these, so that `text || integer` is immutable.
        if matches!(resolved.entry.id.as_str(), "||(text,anynonarray)" | "||(anynonarray,text)") {
            let values = arguments.values.into_iter().map(|it| self.coerce(it, &Type::TEXT, CastContext::Explicit));
            return syntax_call("||(text,text)", values.collect::<Result<_>>()?, Type::TEXT);
        }
        self.apply(resolved, arguments)
    }

    /// Builds the call of a scalar function that a syntax stands for.
    pub(crate) fn call(&mut self, name: &str, values: impl Into<Vec<Expr>>) -> Result<Expr> {
        let mut arguments = Arguments { values: values.into(), ..Arguments::default() };
        let resolved = self.choose_function(name, &mut arguments)?;
        self.apply(resolved, arguments)
    }

    pub(crate) fn apply(&mut self, resolved: Resolved, arguments: Arguments) -> Result<Expr> {
        let signature = &resolved.entry.signature;
        let default = |position: usize| {
            let text = signature.parameters[position].default.clone();
            Ok(Expr::constant(text.map_or(Value::Null, Value::Text), Type::UNKNOWN))
        };
        let spreads = arguments.is_variadic && signature.parameters.last().is_some_and(|it| it.pattern == Pattern::Any);
        let mut operands = self.operands(&resolved, signature, arguments, &default)?;
        if spreads {
            return spreading_call(signature, operands, resolved.result);
        }
        self.allow_either_dialect(resolved.entry, &mut operands)?;
        Ok(Expr::new(Operation::Call(resolved.entry), with_printed_names(&signature.name, operands), resolved.result))
    }

    /// Returns one operand for each parameter, or several for `VARIADIC any`.
    fn operands<T>(
        &mut self,
        Resolved { positions, targets, .. }: &Resolved<T>,
        signature: &Signature,
        arguments: Arguments,
        default: &dyn Fn(usize) -> Result<Expr>,
    ) -> Result<Vec<Expr>> {
        let parameters = &signature.parameters;
        let mut placed = Vec::with_capacity(parameters.len());
        for ((value, target), position) in arguments.values.into_iter().zip(targets).zip(positions) {
            placed.push((*position, self.coerce(value, target, CastContext::Implicit)?));
        }
        for (position, parameter) in parameters.iter().enumerate().filter(|(at, _)| !positions.contains(at)) {
            let target = &parameter.pattern.exact().cloned().unwrap_or(Type::TEXT);
            placed.push((position, self.coerce(default(position)?, target, CastContext::Implicit)?));
        }
        placed.sort_by_key(|(position, _)| *position);
        let mut operands: Vec<Expr> = placed.into_iter().map(|(_, operand)| operand).collect();
        match (parameters.last().filter(|_| signature.is_variadic), arguments.is_variadic) {
            // A default is an array already.
            (Some(last), false) if last.pattern != Pattern::Any && targets.len() >= parameters.len() => {
                let items = operands.split_off(parameters.len() - 1);
                operands.push(array_constructor(items, targets[parameters.len() - 1].clone())?);
            }
            _ => {}
        }
        Ok(operands)
    }
}

/// Builds the call of a function with `VARIADIC any` that gets its arguments as one array.
fn spreading_call(signature: &Signature, operands: Vec<Expr>, result: Type) -> Result<Expr> {
    let name = &signature.name;
    let fixed = if operands.len() > 1 { "text," } else { "" };
    let entry = builtins().by_id(&format!("variadic_{name}({fixed}anyarray)"));
    let entry = entry.ok_or_else(|| unsupported(format_args!("VARIADIC in a call of {name}")))?;
    if operands.last().is_none_or(|array| array.ty.element().is_none()) {
        return Err(invalid(sqlstate::DATATYPE_MISMATCH, "the argument after VARIADIC must be an array"));
    }
    Ok(Expr::new(Operation::Call(entry), with_printed_names(name, operands), result))
}
