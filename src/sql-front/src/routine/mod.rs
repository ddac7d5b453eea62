//! Stored procedures and functions: compiles them for one version of the schema.
//!
//! A procedure that writes is one transaction. If its statements address rows by primary key, it is compiled to a
//! [`Script`], which the master of its rows runs locally; if they also submit tasks, it runs like `BEGIN; ...; COMMIT`
//! (`tasks`). Any other routine is interpreted on the instance that received the call (`exec::routine`), from a
//! `compiled` body, its expressions (`formula`, `typed_tree`) and their `values`. A `pure_trigger` needs no
//! interpreter.

mod binder_catalog;
mod binder_routines;
mod compile;
pub(super) mod compiled;
mod embedded_json;
pub(super) mod formula;
mod integer_tree;
pub mod lua;
mod modifiers;
pub(super) mod operands;
pub(super) mod pure_trigger;
mod script;
mod tasks;
pub(super) mod triggers;
pub(super) mod typed;
pub(super) mod typed_tree;
pub(super) mod values;
mod varchar_operands;

pub use binder_routines::DescribedRoutines;
pub use script::{Script, ScriptStorage};

use crate::body::VariableType;
use crate::body::basic::{Body, Step};
use crate::body::datum::{ANY_CHAR, plain_type};
use crate::expand::variables::bind_basic;
use crate::parse::body::parse_body;
use crate::parse::name_scope::may_name_catalog_namesake;
use crate::plain_numeric::with_all_digits;
use crate::program::AllowedSteps;
use crate::statement::Statement;
use compiled::CompiledBody;
use formula::BodyKind;
use model::error::closest_name;
use model::routine::{CALL_DEPTH_MAX, Language, Routine, RoutineKind};
use model::rules::SqlRules;
use model::{Code, ColumnType, Error, Result, Value, sqlstate, text};
use modifiers::ServedArguments;
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::Name;
use sql_syntax::position::error_at;
use std::sync::Arc;

/// The errors of a script for what only a query has: some functions, aggregates, windows and whole rows. If the query
/// is wrong too, the check of the body reports that.
const QUERY_ONLY_ERRORS: [&str; 5] = [
    sqlstate::UNDEFINED_FUNCTION,
    sqlstate::GROUPING_ERROR,
    binder::WINDOWING_ERROR,
    sqlstate::UNDEFINED_COLUMN,
    sqlstate::UNDEFINED_TABLE,
];

/// A procedure or an interpreted function, ready to be called at one version of the schema.
#[derive(Debug)]
pub struct Procedure {
    pub routine: Arc<Routine>,
    pub(super) compiled: CompiledBody,
    /// The body with its variables bound, if it is a basic one.
    pub(super) basic: Option<Body>,
    /// The compiled form of a procedure that runs as one transaction on the master of its rows; None for other
    /// procedures.
    pub script: Option<Script>,
    /// The statements of a body that submits a task, which are one transaction.
    pub(super) transaction: Option<Vec<Statement>>,
    /// Whether the procedure consists of exactly one statement, counting those of the procedures that it calls.
    pub(super) is_single: bool,
    /// Whether the body writes, and is neither one statement nor one transaction, so the interpreter must begin one.
    pub(super) writes_in_steps: bool,
}

impl Procedure {
    /// Parses a body and checks it against the schema.
    ///
    /// Errors: `Syntax` and any other error in the body.
    pub fn compile(routine: Arc<Routine>, schema: &dyn Schema) -> Result<Procedure> {
        let named = |error| with_routine_name(error, &routine);
        let mut parsed = parse(&routine, schema)?;
        let Some(body) = bind_basic(&routine, &parsed, schema).map_err(named)? else {
            let compiled = CompiledBody::new(parsed, BodyKind::General, schema).map_err(named)?;
            return Ok(Self::interpreted(routine, compiled));
        };
        let mut counts = Counts::default();
        counts.add(&body, schema, &routine.name, 0)?;
        let is_single = counts.steps == 1;
        let transaction = if is_single { None } else { tasks::statements_if_submits_task(&routine, &body, schema) };
        let script = match compile::compile_procedure(&routine, schema) {
            _ if transaction.is_some() || counts.has_general_callee => None,
            _ if counts.writes == 0 && counts.statements != 1 => None,
            // A single statement is atomic by itself: the rows that it returns are checked before it writes.
            Err(_) | Ok(Script { creation_error: Some(_), .. }) if counts.writes == 0 || is_single => None,
            // Only the interpreter knows the session, and so can read all forms of dates.
            Err(error)
                if postgres::datetime::is_format_error(&error) && routine.rules.is_some_and(|it| it.is_postgres) =>
            {
                None
            }
            Err(error) if error.code == Code::Unsupported => None,
            Err(error)
                if QUERY_ONLY_ERRORS.contains(&error.sqlstate())
                    && routine.rules.is_some_and(SqlRules::uses_binder) =>
            {
                None
            }
            result => Some(result?),
        };
        if modifiers::has_ignored_modifier(&routine) {
            if !body.drops_rows {
                let compiled = CompiledBody::new(parsed, BodyKind::General, schema).map_err(named)?;
                return Ok(Procedure { basic: Some(body), script, ..Self::interpreted(routine, compiled) });
            }
            // PostgreSQL could not run this body, and only the rules of a basic one can.
            for (variable, parameter) in parsed.variables.iter_mut().zip(&routine.parameters) {
                variable.ty = VariableType::Scalar(plain_type(parameter.ty));
            }
        }
        let writes_in_steps = transaction.is_none() && counts.writes > 0 && !is_single;
        let compiled = CompiledBody::new(parsed, BodyKind::Basic, schema)?;
        Ok(Procedure { routine, compiled, basic: Some(body), script, transaction, is_single, writes_in_steps })
    }

    /// The type in which an argument or a result of a declared type is passed between a CALL and the body.
    pub(crate) fn passed_type(&self, declared: ColumnType, schema: &dyn Schema) -> ColumnType {
        match self.passes_exact_values(schema) {
            true if self.routine.ignores_modifiers() => modifiers::without_modifier(declared),
            true => with_all_digits(declared),
            false => declared,
        }
    }

    fn passes_exact_values(&self, schema: &dyn Schema) -> bool {
        let is_general = self.compiled.kind == BodyKind::General;
        is_general && self.routine.rules.is_some_and(SqlRules::uses_binder) && schema.uses_binder()
    }

    /// Converts the arguments of a CALL for the script. Returns false, and changes none, if the script would give other
    /// results than the interpreter.
    pub(super) fn convert_for_script(&self, script: &Script, arguments: &mut [Value], schema: &dyn Schema) -> bool {
        !self.passes_exact_values(schema) || script.served_arguments.convert(&self.routine, arguments)
    }

    /// A routine that only the interpreter can run.
    pub(super) fn interpreted(routine: Arc<Routine>, compiled: CompiledBody) -> Procedure {
        let writes_in_steps = compiled.body.may_write;
        Procedure { routine, compiled, basic: None, script: None, transaction: None, is_single: false, writes_in_steps }
    }

    /// The rules by which the interpreter computes for the caller: those of its queries, unless the routine has
    /// earlier ones.
    pub(super) fn rules_for(&self, schema: &dyn Schema) -> Rules {
        match self.routine.rules {
            Some(rules) if rules.uses_binder() => Rules::of_query(schema),
            Some(rules) if rules.has_format_17() => Rules::of_query(schema).without_binder(),
            _ => Rules::old(),
        }
    }

    /// The script, if it gives the caller the same results as the interpreter.
    pub(super) fn script_for(&self, schema: &dyn Schema) -> Option<&Script> {
        let rules = if self.routine.rules.is_some_and(SqlRules::uses_binder) {
            Rules::of_query(schema)
        } else {
            Rules::of_query(schema).without_binder()
        };
        if rules.uses_binder() && !schema.style().has_default_formats() {
            return None;
        }
        let serves_caller = |script: &Script| script.served_arguments != ServedArguments::None || !schema.uses_binder();
        let has_time = |script: &Script| !script.reads_statement_start || schema.client_session().is_none();
        self.script.as_ref().filter(|script| serves_caller(script) && has_time(script) && script.follows(rules))
    }
}

/// Whether a parameter or the result is a `regclass` or one of its kin.
pub(crate) fn has_object_ids(routine: &Routine) -> bool {
    routine.declared_types().any(|ty| postgres::types::Type::of_signature(ty).is_oid_alias())
}

/// The steps of a body that is compiled for all callers, and again by a master that has no session.
fn steps_of_body(routine: &Routine, schema: &dyn Schema) -> AllowedSteps {
    AllowedSteps::with_rules(Rules::new(routine.rules.filter(|rules| rules.has_format_17())), schema)
}

/// Errors: `Unsupported` for a Lua procedure, and any syntax error in the body.
pub(super) fn parse(routine: &Routine, schema: &dyn Schema) -> Result<crate::body::Body> {
    if routine.language == Language::Lua {
        return Err(Error::new(Code::Unsupported, format!("procedure \"{}\" is in Lua, not in SQL", routine.name)));
    }
    parse_body(routine, schema).map_err(|error| with_routine_name(error, routine))
}

/// Parses a body and resolves its names. Returns None unless it is a basic one.
fn read_if_basic(routine: &Routine, schema: &dyn Schema) -> Result<Option<Body>> {
    bind_basic(routine, &parse(routine, schema)?, schema).map_err(|error| with_routine_name(error, routine))
}

/// Like `read_if_basic`, for a script.
///
/// Errors: `Unsupported` for any other body.
fn read(routine: &Routine, schema: &dyn Schema) -> Result<Body> {
    let general = || Error::new(Code::Unsupported, format!("procedure \"{}\" must be interpreted", routine.name));
    // A master compiles the script again, with `public` as its search path.
    if !searches_only_public(routine, schema) || may_name_catalog_namesake(&routine.body, schema) {
        return Err(general());
    }
    read_if_basic(routine, schema)?.ok_or_else(general)
}

fn searches_only_public(routine: &Routine, schema: &dyn Schema) -> bool {
    schema.has_plain_names() || schema.search_path().is_only_public() && schema.search_path_in(routine).is_only_public()
}

/// Names the routine in an error of its body. A DO block has no name.
fn with_routine_name(error: Error, routine: &Routine) -> Error {
    match routine.sql_name() {
        "" => error,
        name => error.with_subject(format_args!("{} \"{name}\"", routine.kind)),
    }
}

/// Looks up a procedure by name.
///
/// Errors: `NoSuchFunction`.
pub(super) fn find_procedure(name: &Name, text: &str, schema: &dyn Schema) -> Result<Arc<Routine>> {
    if let Some(routine) = schema.routines_named(&name.text).into_iter().find(|it| it.kind == RoutineKind::Procedure) {
        return Ok(routine);
    }
    let what = format!("there is no procedure \"{}\"", name.text);
    let error = error_at(Code::NoSuchFunction, what, text, name.at);
    if schema.routine(&name.text).is_some() {
        return Err(error.with_hint("it is a function: call it with SELECT"));
    }
    let known = schema.routine_names();
    Err(match closest_name(&name.text, known.iter().map(String::as_str)) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    })
}

pub(super) fn recursive_call_error(kind: &str, name: &str) -> Error {
    Error::new(Code::InvalidStatement, format!("{kind} \"{name}\" would call itself, perhaps through others"))
}

/// Counts the SQL statements of a body, including those of the procedures that it calls.
#[derive(Default)]
struct Counts {
    /// The number of procedure steps of any kind, including variable initializers.
    steps: usize,
    statements: usize,
    writes: usize,
    bodies: usize,
    /// Whether it calls a procedure that is overloaded, or not basic. Such a call counts as one write. So does that of
    /// a Lua procedure, but the compiler of scripts still checks its arguments.
    has_general_callee: bool,
}

impl Counts {
    /// The maximum number of procedure bodies to examine when following nested calls; a compiled script could not hold
    /// more.
    const BODIES_MAX: usize = 1_000;

    /// `outermost` is the procedure that is compiled: the schema may still have the one that it replaces.
    fn add(&mut self, body: &Body, schema: &dyn Schema, outermost: &str, depth: usize) -> Result<()> {
        self.bodies += 1;
        if depth >= CALL_DEPTH_MAX || self.bodies > Self::BODIES_MAX {
            let message = format!("procedure calls can be nested at most {CALL_DEPTH_MAX} deep");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("a procedure cannot call itself"));
        }
        self.steps += body.variables.iter().filter(|variable| variable.initial.is_some()).count();
        let mut left: Vec<&Vec<Step>> = vec![&body.steps];
        while let Some(steps) = left.pop() {
            for step in steps {
                self.steps += usize::from(
                    !matches!(step, Step::Statement { statement, .. } if matches!(**statement, Statement::Call(_))),
                );
                match step {
                    Step::If { branches, otherwise } => {
                        left.extend(branches.iter().map(|(_, steps)| steps).chain([otherwise]));
                    }
                    Step::ReturnQuery(_) => self.statements += 1,
                    Step::Statement { statement, .. } => match &**statement {
                        Statement::Call(call) => match basic_callee(&call.name, schema, outermost)? {
                            Some(callee) => self.add(&callee, schema, outermost, depth + 1)?,
                            None => {
                                (self.steps, self.writes) = (self.steps + 1, self.writes + 1);
                                self.has_general_callee |= !is_only_in_lua(&call.name, schema);
                            }
                        },
                        other => {
                            self.statements += 1;
                            self.writes += usize::from(!matches!(other, Statement::Query(_)));
                        }
                    },
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// Whether a name identifies one routine, which is in Lua.
fn is_only_in_lua(name: &Name, schema: &dyn Schema) -> bool {
    schema.routines_named(&name.text).iter().all(|it| it.overloads.is_none() && it.language == Language::Lua)
}

/// The body of a called procedure; None unless the name identifies one, and that has a basic body.
fn basic_callee(name: &Name, schema: &dyn Schema, outermost: &str) -> Result<Option<Body>> {
    if schema.routines_named(&name.text).iter().any(|routine| routine.overloads.is_some()) {
        return Ok(None);
    }
    let callee = find_procedure(name, "", schema)?;
    if callee.name == outermost {
        return Err(recursive_call_error("procedure", outermost));
    }
    if callee.language == Language::Lua { Ok(None) } else { read_if_basic(&callee, schema) }
}

/// The error of INTO STRICT without a row.
pub(super) fn no_rows_error() -> Error {
    Error::precise(Code::Procedure, sqlstate::NO_DATA_FOUND, "query returned no rows")
}

/// Converts an argument to its parameter's type.
pub(super) fn coerce_argument(value: Value, name: &str, ty: ColumnType) -> Result<Value> {
    coerce_variable(value, if ty == ANY_CHAR { ColumnType::Text } else { ty }).map_err(|mut error| {
        error.message = format!("parameter \"{name}\": {}", error.message);
        error
    })
}

/// The error for a query with the wrong number of columns.
pub(super) fn column_count_error(found: usize, wanted: usize) -> Error {
    Error::new(Code::InvalidStatement, format!("the query has {found} columns, but {wanted} are expected"))
}

/// Converts a value to a variable's type. CHAR padding is removed.
pub(super) fn coerce_variable(value: Value, ty: ColumnType) -> Result<Value> {
    text::assignment_cast(value, ty).map(|value| unpadded(value, ty))
}

pub(crate) fn unpadded(value: Value, ty: ColumnType) -> Value {
    match (value, ty) {
        (Value::Text(text), ColumnType::Char { .. }) => Value::Text(text.trim_end_matches(' ').to_owned()),
        (value, _) => value,
    }
}
