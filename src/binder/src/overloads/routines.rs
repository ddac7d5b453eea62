//! Calls of users' functions. Their overloads are chosen by the same rules as those of built-in ones.

use super::{Arguments, resolve_call};
use crate::Binder;
use model::{Error, Result};
use scalar::table::{Parameter, Pattern, Signature};
use scalar::{Entry, Expr, Operation, Type};

/// A user's function.
pub struct RoutineDescription {
    /// Identifies it in `Operation::Routine`.
    pub number: usize,
    /// Its input parameters.
    pub parameters: Vec<RoutineParameter>,
    /// Whether the last parameter is an array that collects the remaining arguments.
    pub is_variadic: bool,
    /// That of one row. A table's row or several OUT parameters are a `Type::Record`. `Base::RECORD` leaves the columns
    /// to each call, whose node then has their types.
    pub result: Type,
}

#[derive(Clone, Debug, Default)]
pub struct ResultShape {
    /// Whether the function returns rows. It is then called only by `Step::Expand`, and its value is an array of them.
    pub is_set: bool,
    /// The name of its only OUT parameter, which is that of its column in FROM.
    pub column_name: Option<String>,
}

pub struct RoutineParameter {
    pub name: String,
    pub ty: Type,
    /// An error fails only the calls that leave the argument out.
    pub default: Option<Result<Expr>>,
}

impl RoutineDescription {
    fn signature(&self, name: &str) -> Signature {
        let parameter = |it: &RoutineParameter| Parameter {
            name: Some(it.name.clone()),
            pattern: Pattern::Exact(it.ty.clone()),
            default: it.default.as_ref().map(|_| String::new()),
        };
        Signature {
            name: name.to_owned(),
            parameters: self.parameters.iter().map(parameter).collect(),
            is_variadic: self.is_variadic,
            result: Pattern::Exact(self.result.clone()),
            result_name: None,
            returns_set: false,
        }
    }
}

impl Binder<'_> {
    /// Describes the result of a built-in or a user's function.
    pub(crate) fn result_shape(&self, call: &Expr) -> ResultShape {
        match call.operation {
            Operation::Call(Entry { signature, .. }) => {
                ResultShape { is_set: signature.returns_set, column_name: signature.result_name.clone() }
            }
            Operation::Routine(number) => self.catalog.result_shape(number),
            _ => ResultShape::default(),
        }
    }

    pub(crate) fn routine_call(
        &mut self,
        name: &str,
        routines: &[RoutineDescription],
        arguments: Arguments,
    ) -> Result<Expr> {
        // VARIADIC before an argument is only for a function that has such a parameter.
        let overloads = routines.iter().filter(|routine| routine.is_variadic || !arguments.is_variadic);
        let candidates = overloads.filter_map(|routine| arguments.candidate(routine, &routine.signature(name)));
        let (mut collecting, mut candidates): (Vec<_>, Vec<_>) =
            candidates.partition(|it| it.overload.is_variadic && !arguments.is_variadic);
        // A function with fixed parameters hides a variadic one that would take the same types.
        collecting.retain(|it| candidates.iter().all(|fixed| fixed.patterns != it.patterns));
        candidates.append(&mut collecting);
        let resolved = resolve_call(name, candidates.into_iter(), &arguments)?;
        let routine = resolved.entry;
        let default = |position: usize| {
            let missing = || Err(Error::internal("a call leaves out an argument that has no default"));
            routine.parameters[position].default.clone().unwrap_or_else(missing)
        };
        let operands = self.operands(&resolved, &routine.signature(name), arguments, &default)?;
        Ok(Expr::new(Operation::Routine(routine.number), operands, resolved.result))
    }
}
