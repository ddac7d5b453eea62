//! Chooses among the routines that share a name.
//!
//! The number and the names of the arguments come first, and most calls need no more. For the others, `probe` finds the
//! types of the arguments, and `best_match` applies PostgreSQL's rules to them. The type of an argument may depend on
//! the choice for another call, so a query takes as many rounds as such calls are nested.
//!
//! Privileges are checked before the values of placeholders are known. A statement is therefore admitted for all the
//! candidates that its caller may execute, and the chosen one is checked to be among them.

use crate::expand::arguments::{Arguments, Source, passed_parameters, stored_default};
use crate::expand::best_match::{best_matches, overloading_type};
use crate::expand::calls::{TableCall, WrittenCall, chosen_name};
use crate::expand::function::ExpansionBudget;
use crate::expand::{probe, row_arguments};
use crate::params::substitute;
use crate::statement::traversal::walk_whole_statement;
use crate::statement::{Call, Statement};
use model::error::closest_name;
use model::routine::{Parameter, Routine, RoutineKind};
use model::{Code, ColumnType, Error, PrivilegeTarget, RequiredRights, Result, Rights, Value, View, sqlstate};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::Name;
use sql_syntax::position::error_at;
use sql_syntax::walk::{self, ReadingVisitor, RewritingVisitor};
use sqlparser::ast::{self, Expr, ObjectName, Query, TableFactor, ValueWithSpan};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The maximum number of calls in a chain in which the choice for each depends on that for the one before.
const ROUNDS_MAX: usize = 16;
/// The maximum number of signatures in a hint.
const HINTED_MAX: usize = 10;

/// The text that a call is a part of.
#[derive(Clone, Copy)]
pub(crate) enum CallSite<'a> {
    /// A statement of the caller, with the types of its placeholders as far as they are known.
    Statement(&'a [Type]),
    /// A view, which keeps the functions that it called when it was created.
    View(&'a View),
    /// The query of a function, whose placeholders are the inputs.
    Body(&'a Routine),
}

/// A routine that takes the number and the names of a call's arguments.
#[derive(Clone)]
pub(super) struct Candidate {
    pub routine: Arc<Routine>,
    sources: Vec<Source>,
    /// For each argument, the type that it would be converted to.
    types: Vec<Type>,
}

impl Candidate {
    fn new(routine: &Arc<Routine>, arguments: &Arguments<'_>) -> Result<Self> {
        let sources = arguments.sources(routine)?;
        let mut types = vec![Type::UNKNOWN; arguments.values.len()];
        for (source, parameter) in sources.iter().zip(passed_parameters(routine)) {
            match source {
                Source::Argument(at) => types[*at] = type_of(parameter.ty),
                Source::Elements(range) => types[range.clone()].fill(type_of(parameter.ty.scalar())),
                Source::Default => {}
            }
        }
        Ok(Self { routine: Arc::clone(routine), sources, types })
    }

    fn collects_arguments(&self) -> bool {
        matches!(self.sources.last(), Some(Source::Elements(_)))
    }
}

/// Returns the parameter of the argument at this position, if it has the same row type in all candidates.
pub(super) fn common_row_parameter(candidates: &[Candidate], at: usize) -> Option<&Parameter> {
    let mut parameters = candidates.iter().map(|candidate| {
        let place = candidate.sources.iter().position(|source| *source == Source::Argument(at))?;
        passed_parameters(&candidate.routine).get(place).copied()
    });
    let first = parameters.next()?.filter(|first| first.row_type.is_some())?;
    parameters.all(|other| other.is_some_and(|other| other.row_type == first.row_type)).then_some(first)
}

fn type_of(ty: ColumnType) -> Type {
    overloading_type(Type::of_column(ty).0)
}

/// Returns the routines that take the number and the names of these arguments. There is at least one.
///
/// Errors: `Argument` if the name has one routine, and `NoSuchFunction` if it has several.
pub(super) fn candidates(named: &[Arc<Routine>], arguments: &Arguments<'_>) -> Result<Vec<Candidate>> {
    if let [only] = named {
        return Ok(vec![Candidate::new(only, arguments)?]);
    }
    let all = named.iter().filter_map(|routine| Candidate::new(routine, arguments).ok());
    let (mut variadic, mut found): (Vec<Candidate>, Vec<Candidate>) = all.partition(Candidate::collects_arguments);
    // A routine with fixed parameters hides a variadic one that would take the same types.
    variadic.retain(|candidate| found.iter().all(|fixed| fixed.types != candidate.types));
    found.extend(variadic);
    match named.first().filter(|_| found.is_empty()) {
        None => Ok(found),
        Some(first) => {
            let (name, count) = (first.sql_name(), arguments.values.len());
            let message = format!("no {} \"{name}\" takes these {count} arguments", first.kind);
            Err(Error::new(Code::NoSuchFunction, message).with_hint(known_signatures(named)))
        }
    }
}

/// Returns the candidate that fits arguments of these types best; None if that depends on a type that is not inferred.
///
/// Errors: `NoSuchFunction` if none fits; `InvalidStatement` if several fit equally well.
fn best_candidate<'c>(candidates: &'c [Candidate], types: &[Type]) -> Result<Option<&'c Candidate>> {
    let Some(first) = candidates.first() else { return Ok(None) };
    let mut known = Vec::with_capacity(types.len());
    for (at, (ty, wanted)) in types.iter().zip(&first.types).enumerate() {
        known.push(match *ty {
            Type::UNSPECIFIED if candidates.iter().all(|candidate| candidate.types[at] == *wanted) => *wanted,
            Type::UNSPECIFIED => return Ok(None),
            ty => overloading_type(ty),
        });
    }
    let parameters: Vec<Vec<Type>> = candidates.iter().map(|candidate| candidate.types.clone()).collect();
    let best = best_matches(&known, &parameters);
    if let [only] = best[..] {
        return Ok(candidates.get(only));
    }
    let names: Vec<&str> = known.iter().map(|ty| ty.info().map_or("an enum", |info| info.sql_name)).collect();
    let call = format!("{} {}({})", first.routine.kind, first.routine.sql_name(), names.join(", "));
    let error = match best.is_empty() {
        true => Error::new(Code::NoSuchFunction, format!("{call} does not exist")),
        false => Error::precise(Code::InvalidStatement, sqlstate::AMBIGUOUS_FUNCTION, format!("{call} is not unique")),
    };
    let routines: Vec<Arc<Routine>> = candidates.iter().map(|candidate| Arc::clone(&candidate.routine)).collect();
    Err(error.with_hint(format!("CAST the arguments; {}", known_signatures(&routines))))
}

/// A hint that lists routines.
pub(crate) fn known_signatures(routines: &[Arc<Routine>]) -> String {
    let shown = routines.iter().take(HINTED_MAX).map(|routine| format!("{} {}", routine.kind, routine.signature()));
    format!("there is {}", shown.collect::<Vec<_>>().join(", "))
}

/// The error for a call whose choice depends on a type that cannot be inferred.
pub(super) fn undecided_error(name: &str) -> Error {
    let message =
        format!("the choice among the overloads of \"{name}\" is not supported for arguments of unknown types");
    Error::new(Code::Unsupported, message).with_hint("CAST the arguments")
}

fn execution_of(routine: &Routine) -> RequiredRights {
    RequiredRights { on: PrivilegeTarget::Routine(routine.name.clone()), rights: Rights::EXECUTE }
}

/// Like `choose`, for a query of the caller.
pub(crate) fn choose_in_statement(query: &mut Query, placeholders: &[Type], schema: &dyn Schema) -> Result<()> {
    choose(query, CallSite::Statement(placeholders), schema, &mut ExpansionBudget::default()).map(drop)
}

/// Makes each call of an overloaded function name the one that it means. Returns their names in the catalog.
///
/// Errors: `NoSuchFunction`; `InvalidStatement` for an ambiguous call; `Unsupported` if a type that decides cannot be
/// inferred; `AccessDenied`; `LimitExceeded`.
pub(crate) fn choose(
    query: &mut Query,
    site: CallSite<'_>,
    schema: &dyn Schema,
    budget: &mut ExpansionBudget,
) -> Result<BTreeSet<String>> {
    if !schema.has_routines() {
        return Ok(BTreeSet::new());
    }
    let mut chooser =
        Chooser { schema, site, types: BTreeMap::new(), number: 0, chosen: BTreeSet::new(), undecided: Vec::new() };
    let mut left_before = usize::MAX;
    for round in 0.. {
        walk::change(query, &mut chooser)?;
        let undecided = std::mem::take(&mut chooser.undecided);
        let Some(name) = undecided.first() else { break };
        if round == ROUNDS_MAX || undecided.len() == left_before {
            return Err(undecided_error(name));
        }
        let placeholders: Vec<Type> = match site {
            CallSite::Statement(types) => types.to_vec(),
            CallSite::View(_) => Vec::new(),
            CallSite::Body(function) => function.inputs().map(|input| type_of(input.ty)).collect(),
        };
        chooser.types = probe::argument_types(query, &placeholders, schema, budget)?;
        (chooser.number, left_before) = (0, undecided.len());
    }
    Ok(chooser.chosen)
}

/// One round of choices. It numbers the calls in the same order as `probe` does.
struct Chooser<'a> {
    schema: &'a dyn Schema,
    site: CallSite<'a>,
    /// The types of the arguments, by the number of their call.
    types: BTreeMap<usize, Vec<Type>>,
    number: usize,
    chosen: BTreeSet<String>,
    /// The name of each call that is left for the next round.
    undecided: Vec<String>,
}

impl Chooser<'_> {
    /// Returns the new name of a call, if it needs one and the choice can be made.
    fn choose(&mut self, mut call: WrittenCall<'_>) -> Result<Option<ObjectName>> {
        let types = self.types.remove(&self.number);
        self.number += 1;
        if call.is_chosen {
            return Ok(None);
        }
        if let CallSite::View(view) = self.site
            && call.functions.iter().any(|function| view.calls.contains(&function.name))
        {
            call.functions.retain(|function| view.calls.contains(&function.name));
        }
        let candidates = candidates(&call.functions, &Arguments::of_function(call.arguments)?)?;
        let best = match (&candidates[..], types) {
            ([only], _) => Some(only),
            (_, Some(types)) => best_candidate(&candidates, &types)?,
            (_, None) => None,
        };
        let Some(Candidate { routine, .. }) = best else {
            self.undecided.push(call.sql_name().to_owned());
            return Ok(None);
        };
        if self.chosen.insert(routine.name.clone()) && matches!(self.site, CallSite::Statement(_)) {
            self.schema.authorize(&[execution_of(routine)])?;
        }
        Ok(Some(chosen_name(routine)))
    }
}

impl RewritingVisitor for Chooser<'_> {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Some(call) = WrittenCall::of_expr(expr, self.schema) else { return Ok(()) };
        let chosen = self.choose(call)?;
        if let (Some(name), Expr::Function(function)) = (chosen, expr) {
            function.name = name;
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let Some(call) = WrittenCall::of_table(factor, self.schema) else { return Ok(()) };
        let chosen = self.choose(call)?;
        if let Some((name, table)) = chosen.zip(TableCall::of(factor)) {
            *table.name = name;
        }
        Ok(())
    }
}

/// Returns the catalog's names of the routines for which a statement with this call is admitted. If the caller may
/// execute none of the candidates, that is one of them, so that the statement is denied.
pub(super) fn admitted_routines(
    named: &[Arc<Routine>],
    arguments: Result<Arguments<'_>>,
    schema: &dyn Schema,
) -> Vec<String> {
    if let [only] = named {
        return vec![only.name.clone()];
    }
    // The execution reports a call that fits no routine.
    let mut found = arguments.and_then(|arguments| candidates(named, &arguments)).unwrap_or_default();
    let first = found.first().cloned();
    found.retain(|candidate| schema.authorize(&[execution_of(&candidate.routine)]).is_ok());
    if found.is_empty() {
        found.extend(first);
    }
    found.iter().map(|candidate| candidate.routine.name.clone()).collect()
}

/// Like `admitted_routines`, for CALL. A name without procedures is left for the catalog to report.
pub(crate) fn admitted_procedures(call: &Call, schema: &dyn Schema) -> Vec<String> {
    let named = procedures_named(&call.name, schema);
    if named.is_empty() {
        vec![call.name.text.clone()]
    } else {
        admitted_routines(&named, Arguments::of_call(call), schema)
    }
}

/// Whether these privileges are for a routine that shares its name. They may then be right for only one caller.
pub(crate) fn names_overloaded_routine(needs: &[RequiredRights], schema: &dyn Schema) -> bool {
    needs.iter().any(|need| {
        let PrivilegeTarget::Routine(name) = &need.on else { return false };
        schema.routine(name).is_some_and(|routine| schema.routines_named(routine.sql_name()).len() > 1)
    })
}

fn procedures_named(name: &Name, schema: &dyn Schema) -> Vec<Arc<Routine>> {
    schema.routines_named(&name.text).into_iter().filter(|routine| routine.kind == RoutineKind::Procedure).collect()
}

fn no_such_procedure(name: &Name, text: &str, schema: &dyn Schema) -> Error {
    let error = error_at(Code::NoSuchFunction, format!("there is no procedure \"{}\"", name.text), text, name.at);
    if !schema.routines_named(&name.text).is_empty() {
        return error.with_sqlstate(sqlstate::WRONG_OBJECT_TYPE).with_hint("it is a function: call it with SELECT");
    }
    let known = schema.routine_names();
    match closest_name(&name.text, known.iter().map(String::as_str)) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    }
}

/// Chooses the procedure of a CALL whose placeholders have these values. Returns it with an entry for each of its
/// parameters: the argument, the expression of a computed default, or None where a constant default applies. The
/// arguments of a VARIADIC parameter are collected into one array.
///
/// Errors: `Argument`; as `choose`.
pub(crate) fn resolve_procedure(
    call: &Call,
    params: &[Value],
    text: &str,
    schema: &dyn Schema,
) -> Result<(Arc<Routine>, Vec<Option<Expr>>)> {
    resolve_call(call, text, schema, &|mut values| {
        substitute(&mut values, params);
        probe::value_types(values, &[], schema)
    })
}

/// Like `resolve_procedure`, for placeholders of which only the types are known.
pub(crate) fn resolve_described_procedure(
    call: &Call,
    placeholders: &[Type],
    text: &str,
    schema: &dyn Schema,
) -> Result<(Arc<Routine>, Vec<Option<Expr>>)> {
    resolve_call(call, text, schema, &|values| probe::value_types(values, placeholders, schema))
}

fn resolve_call(
    call: &Call,
    text: &str,
    schema: &dyn Schema,
    types_of: &dyn Fn(Vec<Expr>) -> Result<Vec<Type>>,
) -> Result<(Arc<Routine>, Vec<Option<Expr>>)> {
    let (named, arguments) = (procedures_named(&call.name, schema), Arguments::of_call(call)?);
    if named.is_empty() {
        return Err(no_such_procedure(&call.name, text, schema));
    }
    let candidates = candidates(&named, &arguments)?;
    let best = match &candidates[..] {
        [only] => Some(only),
        several => best_candidate(several, &types_of(arguments.values.iter().copied().cloned().collect())?)?,
    };
    let Candidate { routine, sources, .. } = best.ok_or_else(|| undecided_error(&call.name.text))?;
    if candidates.len() > 1 {
        schema.authorize(&[execution_of(routine)])?;
    }
    let mut values = Vec::with_capacity(sources.len());
    for (source, parameter) in sources.iter().zip(&routine.parameters) {
        values.push(match arguments.value(source, parameter)? {
            None if parameter.default_expression.is_some() => Some(stored_default(routine, parameter, schema)?),
            value => value.map(|value| row_arguments::lower(value, parameter, schema)).transpose()?,
        });
    }
    Ok((Arc::clone(routine), values))
}

/// Returns the placeholders within the arguments of a statement's overloaded calls. Their values must keep their types.
pub(crate) fn placeholders_in_overloaded_calls(statement: &Statement, schema: &dyn Schema) -> Result<Vec<Expr>> {
    let mut finder = OverloadedArguments { schema, placeholders: Placeholders(Vec::new()) };
    if let Statement::Call(call) = statement
        && procedures_named(&call.name, schema).len() > 1
    {
        call.arguments.iter().try_for_each(|(_, value)| walk::read(value, &mut finder.placeholders))?;
    } else if schema.has_routines() {
        walk_whole_statement(&mut statement.clone(), &mut finder)?;
    }
    Ok(finder.placeholders.0)
}

struct OverloadedArguments<'a> {
    schema: &'a dyn Schema,
    placeholders: Placeholders,
}

impl OverloadedArguments<'_> {
    fn add(&mut self, call: Option<WrittenCall<'_>>) -> Result<()> {
        let Some(call) = call.filter(|call| call.functions.len() > 1) else { return Ok(()) };
        let values = Arguments::of_function(call.arguments)?.values;
        values.into_iter().try_for_each(|value| walk::read(value, &mut self.placeholders))
    }
}

impl RewritingVisitor for OverloadedArguments<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        self.add(WrittenCall::of_expr(expr, self.schema))
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        self.add(WrittenCall::of_table(factor, self.schema))
    }
}

struct Placeholders(Vec<Expr>);

impl ReadingVisitor for Placeholders {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if matches!(expr, Expr::Value(ValueWithSpan { value: ast::Value::Placeholder(_), .. })) {
            self.0.push(expr.clone());
        }
        Ok(())
    }
}
