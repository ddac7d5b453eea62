//! Matches the arguments of a call to the parameters of its routine, by their positions and names.

use crate::expand::calls::keep_functions;
use crate::expand::function::cast;
use crate::parse::template::parse_query_template;
use crate::statement::Call;
use model::routine::{Parameter, ParameterMode, Routine, RoutineKind};
use model::{Code, ColumnType, Error, PrivilegeTarget, Result, sqlstate};
use sql_cluster::Schema;
use sql_syntax::call::expression_of;
use sql_syntax::variadic::variadic_array;
use sql_syntax::{Name, fold_case, literal};
use sqlparser::ast::{Array, Expr, FunctionArg, FunctionArgExpr};
use std::ops::Range;

/// The arguments of a call as they are written.
pub(super) struct Arguments<'a> {
    names: Vec<Option<String>>,
    pub values: Vec<&'a Expr>,
    /// Whether the last one is `VARIADIC array`.
    passes_array: bool,
}

/// The place from which a parameter gets its value.
#[derive(Clone, PartialEq)]
pub(super) enum Source {
    Argument(usize),
    /// The arguments that a VARIADIC parameter collects.
    Elements(Range<usize>),
    Default,
}

impl<'a> Arguments<'a> {
    /// Errors: `InvalidStatement` for `*` and whole rows; `Syntax` for a wrong order.
    pub fn of_function(arguments: &'a [FunctionArg]) -> Result<Self> {
        let one = |argument: &'a FunctionArg| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Ok((None, value)),
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                Ok((Some(fold_case(name).text), value))
            }
            _ => {
                Err(Error::new(Code::InvalidStatement, format!("a user-defined function takes values, not {argument}")))
            }
        };
        Self::new(arguments.iter().map(one).collect::<Result<_>>()?)
    }

    pub fn of_call(call: &'a Call) -> Result<Self> {
        Self::new(call.arguments.iter().map(|(name, value)| (name.as_ref().map(|it| it.text.clone()), value)).collect())
    }

    fn new(written: Vec<(Option<String>, &'a Expr)>) -> Result<Self> {
        let (names, mut values): (Vec<Option<String>>, Vec<&'a Expr>) = written.into_iter().unzip();
        if names.iter().skip_while(|name| name.is_none()).any(Option::is_none) {
            return Err(Error::new(Code::Syntax, "positional arguments must come before named arguments"));
        }
        let array = values.last().copied().and_then(variadic_array);
        if let Some((last, array)) = values.last_mut().zip(array) {
            *last = array;
        }
        Ok(Self { names, values, passes_array: array.is_some() })
    }

    /// Returns the source of each of the `passed_parameters`.
    ///
    /// Errors: `Argument`.
    pub fn sources(&self, routine: &Routine) -> Result<Vec<Source>> {
        let parameters = passed_parameters(routine);
        let is_variadic = parameters.last().is_some_and(|last| last.mode == ParameterMode::Variadic);
        if !is_variadic || self.passes_array {
            return match_names(routine, &parameters, &self.names);
        }
        let fixed_count = parameters.len() - 1;
        if self.names.iter().any(Option::is_some) {
            return Err(mismatch_error(routine, "a call with a variable number of arguments cannot name them".into()));
        }
        let mut sources = match_names(routine, &parameters, &self.names[..self.names.len().min(parameters.len())])?;
        if self.names.len() > fixed_count {
            sources[fixed_count] = Source::Elements(fixed_count..self.names.len());
        }
        Ok(sources)
    }

    /// Returns a copy of the value of a parameter; None where the default applies.
    pub fn value(&self, source: &Source, parameter: &Parameter) -> Result<Option<Expr>> {
        Ok(match source {
            Source::Argument(at) => Some(self.values[*at].clone()),
            Source::Elements(range) => {
                // A declared length must not truncate the elements.
                let ty = match parameter.ty.scalar() {
                    ColumnType::Char { .. } | ColumnType::Varchar { .. } => ColumnType::Text,
                    other => other,
                };
                let elements = self.values[range.clone()].iter().map(|value| cast(Expr::clone(value), ty));
                Some(Expr::Array(Array { elem: elements.collect::<Result<_>>()?, named: true }))
            }
            Source::Default => None,
        })
    }
}

/// The parameters that a call has arguments for: the inputs of a function, and all those of a procedure.
pub(super) fn passed_parameters(routine: &Routine) -> Vec<&Parameter> {
    routine.parameters.iter().filter(|it| it.mode.is_input() || routine.kind == RoutineKind::Procedure).collect()
}

/// Returns the default of a parameter as an expression.
pub(crate) fn default_argument(parameter: &Parameter) -> Result<Expr> {
    let default = match &parameter.default_expression {
        Some(text) => expression_of(&*parse_query_template(&format!("SELECT {text}"))?).cloned(),
        None => parameter.default.as_ref().map(literal::expression),
    };
    default.ok_or_else(|| Error::internal(format!("parameter \"{}\" has no default", parameter.name)))
}

/// Like `default_argument`, for a call of an existing routine. The default does not call overloads created since.
pub(crate) fn stored_default(routine: &Routine, parameter: &Parameter, schema: &dyn Schema) -> Result<Expr> {
    let is_kept = |name: &str| {
        routine.needs.iter().any(|need| matches!(&need.on, PrivilegeTarget::Routine(called) if called == name))
    };
    let mut default = default_argument(parameter)?;
    keep_functions(&mut default, &is_kept, schema)?;
    Ok(default)
}

/// Orders the arguments of a call by parameter; None where a constant default applies. This is for callers that
/// evaluate no expressions of their own, so a VARIADIC parameter takes an array here.
///
/// Errors: `Argument`; `Unsupported` if a default would have to be computed.
pub(crate) fn order_arguments<'a, T>(
    routine: &Routine,
    arguments: &'a [(Option<Name>, T)],
) -> Result<Vec<Option<&'a T>>> {
    let names: Vec<_> = arguments.iter().map(|(name, _)| name.as_ref().map(|name| name.text.clone())).collect();
    let parameters: Vec<&Parameter> = routine.parameters.iter().collect();
    let argument = |(source, parameter): (Source, &Parameter)| match source {
        Source::Argument(at) => Ok(Some(&arguments[at].1)),
        _ if parameter.default_expression.is_none() => Ok(None),
        _ => {
            let message = format!("the computed default of parameter \"{}\" is not supported here", parameter.name);
            Err(Error::new(Code::Unsupported, message).with_hint("pass a value, or use CALL"))
        }
    };
    match_names(routine, &parameters, &names)?.into_iter().zip(&routine.parameters).map(argument).collect()
}

fn match_names(routine: &Routine, parameters: &[&Parameter], names: &[Option<String>]) -> Result<Vec<Source>> {
    let wrong = |message: String| Err(mismatch_error(routine, message));
    let mut sources = vec![Source::Default; parameters.len()];
    for (at, name) in names.iter().enumerate() {
        let place = match name {
            None => Some(at),
            Some(name) => parameters.iter().position(|parameter| parameter.name == *name),
        };
        match (place.and_then(|place| sources.get_mut(place)), name) {
            (Some(source), _) if *source == Source::Default => *source = Source::Argument(at),
            (_, Some(name)) => return wrong(format!("\"{name}\" is not a parameter, or is given twice")),
            (_, None) => {
                let (name, takes, given) = (routine.sql_name(), parameters.len(), names.len());
                return wrong(format!("{} \"{name}\" takes {takes} arguments, but {given} are given", routine.kind));
            }
        }
    }
    let missing = sources.iter().zip(parameters).find(|(source, it)| **source == Source::Default && !it.has_default());
    match missing {
        Some((_, parameter)) => wrong(format!("parameter \"{}\" has no value", parameter.name)),
        None => Ok(sources),
    }
}

fn mismatch_error(routine: &Routine, message: String) -> Error {
    let parameters: Vec<String> =
        passed_parameters(routine).iter().map(|it| format!("{} {}", it.name, it.ty)).collect();
    let hint = format!("the signature is {}({})", routine.sql_name(), parameters.join(", "));
    Error::precise(Code::Argument, sqlstate::UNDEFINED_FUNCTION, message).with_hint(hint)
}
