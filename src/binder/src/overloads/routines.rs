//! Calls of users' functions. Their overloads are chosen by the same rules as those of built-in ones.

use super::{Arguments, Candidate, resolve_call};
use crate::Binder;
use crate::coercion::{can_coerce, check_same_fields, is_implicit};
use crate::errors::{mismatch, unsupported};
use model::{Error, Result, Value, sqlstate};
use scalar::table::{CastContext, Parameter, Pattern, Signature, Volatility};
use scalar::{Entry, Expr, Field, Operation, Type};
use sqlparser::ast;

/// A user's function or aggregate.
#[derive(Clone)]
pub struct RoutineDescription {
    /// Identifies it in `Operation::Routine`.
    pub number: usize,
    /// The catalog's name, which no other overload has.
    pub name: String,
    /// Its name in SQL without the schema, which its column and its item in FROM get.
    pub label: String,
    /// Its input parameters.
    pub parameters: Vec<RoutineParameter>,
    /// Whether the last parameter is an array that collects the remaining arguments.
    pub is_variadic: bool,
    /// The call of an aggregate has one operand: an array with a record of the arguments for each row, or NULL.
    pub is_aggregate: bool,
    /// That of one row. A table's row or several OUT parameters are a `Type::Record`. `Base::RECORD` leaves the columns
    /// to each call, whose node then has their types.
    pub result: Type,
    /// The error for a call in the statement's own text that means this overload.
    pub refusal: Option<Error>,
}

#[derive(Clone, Debug, Default)]
pub struct ResultShape {
    /// Whether the function returns rows. It is then called only by `Step::Expand`, and its value is an array of them.
    pub is_set: bool,
    /// The name of its only OUT parameter, which is that of its column in FROM.
    pub column_name: Option<String>,
    /// Whether it is a user's function that is not volatile.
    pub is_stable: bool,
}

#[derive(Clone)]
pub struct RoutineParameter {
    pub name: String,
    pub ty: Type,
    /// The record of a parameter that has a table's row type. It is passed as its text, which `ty` is then.
    pub row_type: Option<Type>,
    /// An error fails only the calls that leave the argument out.
    pub default: Option<Result<Expr>>,
}

type Overload<'r> = Candidate<&'r RoutineDescription>;

impl Overload<'_> {
    fn row_type(&self, argument: usize) -> Option<&Type> {
        self.overload.parameters.get(*self.positions.get(argument)?)?.row_type.as_ref()
    }
}

/// Keeps the overloads that pass a test, if there are any.
fn prefer(candidates: &mut Vec<Overload<'_>>, test: impl Fn(&Overload<'_>) -> bool) {
    if candidates.iter().any(&test) {
        candidates.retain(test);
    }
}

/// Takes the columns of a table from a wider row, such as those that the front end's queries for a write have.
fn fields_by_name(row: &Expr, wanted: &Type) -> Option<Expr> {
    let (Type::Record(given), Type::Record(wanted)) = (&row.ty, wanted) else { return None };
    let position = |field: &Field| given.iter().position(|it| it.name == field.name);
    let positions = wanted.iter().map(position).collect::<Option<Vec<_>>>().filter(|it| it.len() < given.len())?;
    let ty = Type::Record(positions.iter().map(|at| given[*at].clone()).collect());
    let subject = || Expr::new(Operation::Subject, [], row.ty.clone());
    let field = |at: &usize| Expr::new(Operation::Field(*at), [subject()], given[*at].ty.clone());
    let record = Expr::new(Operation::Record, positions.iter().map(field).collect::<Vec<_>>(), ty.clone());
    let branches = [Expr::predicate(Operation::IsNull, [subject()]), Expr::constant(Value::Null, ty.clone()), record];
    Some(Expr::new(Operation::With, [row.clone(), Expr::new(Operation::Case, branches, ty.clone())], ty))
}

/// Turns the records for parameters of row types into their text, and drops the overloads that do not take them.
fn pass_rows(candidates: &mut Vec<Overload<'_>>, values: &mut [Expr]) -> Result<()> {
    for (at, value) in values.iter_mut().enumerate() {
        if candidates.iter().all(|it| it.row_type(at).is_none()) {
            continue;
        }
        if let Some(narrowed) = candidates.iter().find_map(|it| fields_by_name(value, it.row_type(at)?))
            && candidates.iter().all(|it| it.row_type(at) != Some(&value.ty))
        {
            *value = narrowed;
        }
        let Type::Record(fields) = &value.ty else {
            // A routine passes its records as text too, but a literal is more likely meant as a string.
            let has_twin =
                |it: &Overload<'_>| it.row_type(at).is_none() && it.patterns[at] == Pattern::Exact(Type::TEXT);
            if candidates.iter().any(has_twin) {
                candidates.retain(|it| it.row_type(at).is_none());
            }
            continue;
        };
        candidates.retain(|it| matches!(it.row_type(at), Some(Type::Record(own)) if own.len() == fields.len()));
        if candidates.is_empty() {
            let message = format!("a row of {} values is not one of the parameter's table", fields.len());
            return Err(mismatch(message).with_sqlstate(sqlstate::CANNOT_COERCE));
        }
        prefer(candidates, |it| it.row_type(at).is_some_and(|own| check_same_fields(own, &value.ty).is_ok()));
        prefer(candidates, |it| it.row_type(at) == Some(&value.ty));
        *value = Expr::new(Operation::CastViaText, [std::mem::replace(value, Expr::boolean(false))], Type::TEXT);
    }
    Ok(())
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
            Operation::Call(Entry { signature, .. }) => ResultShape {
                is_set: signature.returns_set,
                column_name: signature.result_name.clone(),
                is_stable: false,
            },
            Operation::Routine(number) => self.catalog.result_shape(number),
            _ => ResultShape::default(),
        }
    }

    /// The name of an output that is the call of a user's function. The call may have a stored name.
    pub(crate) fn called_name(&self, output: &ast::Expr) -> Option<String> {
        let ast::Expr::Function(call) = sql_syntax::call::naming_part(output) else { return None };
        self.catalog.routines(&call.name).ok()?.pop().map(|routine| routine.label)
    }

    /// Whether two equal expressions may be computed once. Unlike the tree, the catalog knows users' functions.
    pub(crate) fn is_stable(&self, expr: &Expr) -> bool {
        !self.has_volatile_call(expr) && !expr.nodes().any(|node| matches!(node.operation, Operation::Subquery(_)))
    }

    /// Does not look into subqueries.
    pub(crate) fn has_volatile_call(&self, expr: &Expr) -> bool {
        expr.nodes().any(|node| match node.operation {
            Operation::Routine(number) => !self.catalog.result_shape(number).is_stable,
            Operation::Call(entry) => entry.volatility == Volatility::Volatile,
            _ => false,
        })
    }

    pub(crate) fn routine_call(
        &mut self,
        name: &str,
        routines: &[RoutineDescription],
        mut arguments: Arguments,
    ) -> Result<Expr> {
        // VARIADIC before an argument is only for a function that has such a parameter.
        let overloads = routines.iter().filter(|routine| routine.is_variadic || !arguments.is_variadic);
        let candidates = overloads.filter_map(|routine| arguments.candidate(routine, &routine.signature(name)));
        let (mut collecting, mut candidates): (Vec<_>, Vec<_>) =
            candidates.partition(|it| it.overload.is_variadic && !arguments.is_variadic);
        // A function with fixed parameters hides a variadic one that would take the same types.
        collecting.retain(|it| candidates.iter().all(|fixed| fixed.patterns != it.patterns));
        candidates.append(&mut collecting);
        pass_rows(&mut candidates, &mut arguments.values)?;
        if let ([only], true) = (&candidates[..], self.catalog.is_lenient()) {
            self.cast_arguments(&mut arguments.values, &only.patterns)?;
        }
        let resolved = resolve_call(name, candidates.into_iter(), &arguments)?;
        let routine = resolved.entry;
        if let Some(error) = routine.refusal.as_ref().filter(|_| self.views.is_empty()) {
            return Err(error.clone());
        }
        // The statement was admitted with the stored privileges of the function, which lack later overloads.
        if self.inlined.as_ref().is_some_and(|inlined| !inlined.calls.contains(&routine.name)) {
            return Err(unsupported("a call that its function did not have when it was created"));
        }
        self.note(|notes| notes.add_call(&routine.name, false));
        let default = |position: usize| {
            let missing = || Err(Error::internal("a call leaves out an argument that has no default"));
            routine.parameters[position].default.clone().unwrap_or_else(missing)
        };
        let operands = self.operands(&resolved, &routine.signature(name), arguments, &default)?;
        Ok(Expr::new(Operation::Routine(routine.number), operands, resolved.result))
    }

    /// Unlike PostgreSQL, picodata applies any cast for a function that has no rival.
    fn cast_arguments(&mut self, values: &mut [Expr], patterns: &[Pattern]) -> Result<()> {
        for (value, pattern) in values.iter_mut().zip(patterns) {
            let needs_cast =
                |ty: &&Type| !is_implicit(&value.ty, ty) && can_coerce(&value.ty, ty, CastContext::Explicit);
            if let Some(ty) = pattern.exact().filter(needs_cast) {
                *value = self.coerce(std::mem::replace(value, Expr::boolean(false)), ty, CastContext::Explicit)?;
            }
        }
        Ok(())
    }
}
