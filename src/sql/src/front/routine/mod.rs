//! Stored procedures and functions: compiles them for one version of the schema.
//!
//! A procedure that writes is one transaction. If its statements address rows by primary key, it is compiled to a
//! [`Script`], which the master of its rows runs locally; if they also submit tasks, it runs like `BEGIN; ...; COMMIT`
//! (`tasks`). Any other procedure is interpreted on the instance that received the call (`exec::routine`).

mod compile;
pub mod lua;
mod script;
mod tasks;
pub(super) mod typed;

pub use script::{Script, ScriptStorage};

use crate::cluster::Schema;
use crate::front::body::{Body, Step};
use crate::front::expand::variables;
use crate::front::parse::body::parse_body;
use crate::front::parse::shadowing;
use crate::front::statement::Statement;
use crate::syntax::Name;
use crate::syntax::position::error_at;
use model::error::closest_name;
use model::routine::{CALL_DEPTH_MAX, Language, Parameter, Returns, Routine, RoutineKind};
use model::{Code, ColumnType, Error, Result, Value, text};
use std::sync::Arc;

/// A procedure, ready to be called at one version of the schema.
#[derive(Debug)]
pub struct Procedure {
    pub routine: Arc<Routine>,
    pub(super) body: Body,
    /// The compiled form of a procedure that runs as one transaction on the master of its rows; None for other
    /// procedures.
    pub script: Option<Script>,
    /// The statements of a body that submits a task, which are one transaction.
    pub(super) transaction: Option<Vec<Statement>>,
    /// Whether the procedure consists of exactly one statement, counting those of the procedures that it calls.
    pub(super) is_single: bool,
    /// Whether the body writes, and is neither one statement nor one transaction.
    writes_in_steps: bool,
}

impl Procedure {
    /// Parses a body and checks it against the schema.
    ///
    /// Errors: `Syntax` and any other error in the body.
    pub fn compile(routine: Arc<Routine>, schema: &dyn Schema) -> Result<Procedure> {
        let body = read(&routine, schema)?;
        let mut counts = Counts::default();
        counts.add(&body, schema, &routine.name, 0)?;
        let is_single = counts.steps == 1;
        let transaction = if is_single { None } else { tasks::statements_if_submits_task(&routine, &body, schema) };
        let script = match compile::compile_procedure(&routine, schema) {
            _ if transaction.is_some() || (counts.writes == 0 && counts.statements != 1) => None,
            // A single statement is atomic by itself: the rows that it returns are checked before it writes.
            Err(_) | Ok(Script { creation_error: Some(_), .. }) if counts.writes == 0 || is_single => None,
            Err(error) if error.code == Code::Unsupported => None,
            result => Some(result?),
        };
        let writes_in_steps = transaction.is_none() && counts.writes > 0 && !is_single;
        Ok(Procedure { routine, body, script, transaction, is_single, writes_in_steps })
    }

    /// The script for a caller in this time zone. A script computes in UTC, so for others the body is interpreted.
    pub(super) fn script_for(&self, zone: zones::TimeZone) -> Option<&Script> {
        self.script.as_ref().filter(|_| zone.is_utc())
    }

    /// Whether the body is interpreted and writes, so that the interpreter must begin a transaction.
    pub(super) fn needs_transaction(&self, zone: zones::TimeZone) -> bool {
        self.writes_in_steps && self.script_for(zone).is_none()
    }
}

/// Parses a body and resolves its names.
///
/// Errors: `Unsupported` for a Lua procedure, and any error in the body.
fn read(routine: &Routine, schema: &dyn Schema) -> Result<Body> {
    if routine.language == Language::Lua {
        return Err(Error::new(Code::Unsupported, format!("procedure \"{}\" is in Lua, not in SQL", routine.name)));
    }
    let in_routine = |mut error: Error| {
        error.message = format!("{} \"{}\": {}", routine.kind, routine.name, error.message);
        error
    };
    let shadowed = shadowing::shadowed_in_body(routine, schema);
    let mut body = parse_body(&routine.body, routine.language, &routine.parameters, &shadowed).map_err(in_routine)?;
    if routine.language == Language::Sql && matches!(routine.returns, Returns::Rows(_)) {
        return_last_query(&mut body);
    }
    if !schema.supports_jsonb() {
        body.variables.iter_mut().for_each(|variable| variable.ty = variable.ty.with_jsonb_as_json());
    }
    variables::bind(&mut body, &routine.name, schema).map_err(in_routine)?;
    Ok(body)
}

/// Makes the last query return its rows, as LANGUAGE sql requires.
fn return_last_query(body: &mut Body) {
    if let Some(step) = body.steps.last_mut()
        && let Step::Statement { statement, into: None } = step
        && let Statement::Query(query) = &**statement
    {
        *step = Step::ReturnQuery(query.clone());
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
                        Statement::Call(call) => {
                            let callee = find_procedure(&call.name, "", schema)?;
                            if callee.name == outermost {
                                return Err(recursive_call_error("procedure", outermost));
                            }
                            if callee.language == Language::Lua {
                                (self.steps, self.writes) = (self.steps + 1, self.writes + 1);
                                continue;
                            }
                            self.add(&read(&callee, schema)?, schema, outermost, depth + 1)?;
                        }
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

/// Converts an argument to its parameter's type.
pub(super) fn coerce_argument(value: Value, parameter: &Parameter) -> Result<Value> {
    coerce_variable(value, parameter.ty).map_err(|mut error| {
        error.message = format!("parameter \"{}\": {}", parameter.name, error.message);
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

fn unpadded(value: Value, ty: ColumnType) -> Value {
    match (value, ty) {
        (Value::Text(text), ColumnType::Char { .. }) => Value::Text(text.trim_end_matches(' ').to_owned()),
        (value, _) => value,
    }
}
