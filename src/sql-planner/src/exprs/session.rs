//! The functions that read the session or the clock, or have an effect.
//!
//! A plan for DataFusion serves one execution, so a value of the session is a constant in it. A function with an effect
//! is one of the engine's server calls, which it makes for exactly the rows that reach them.

use super::{Lowered, call, with_subject};
use crate::forms::general_form;
use crate::{Planner, expected, unsupported};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, cast, lit};
use generics::Tree;
use model::namespace::{CATALOG_SCHEMA, PUBLIC_SCHEMA};
use model::{Code, Error, Value};
use postgres::session::{ClientSession, server_start_us};
use postgres::variables::SERVER_VERSION;
use scalar::{Base, Entry, Expr, Operation, Type};
use sql_engine::planning::call_with_effect;
use sql_functions::errors::to_datafusion_error;
use sql_syntax::server_functions::{BLOCKING_PIDS, Effect, READ_SETTING, effect_of};
use std::net::SocketAddr;

const VERSION: &str = concat!("picodata ", env!("CARGO_PKG_VERSION"));
/// The template with which `to_char` gives the text of `timeofday`.
const TIME_OF_DAY: &str = "Dy Mon DD HH24:MI:SS.US YYYY TZ";
/// The maximum number of nodes in all copies of the subject of a CASE.
const COPIED_NODES_MAX: usize = 100_000;

fn text(text: &str) -> Value {
    Value::Text(text.to_owned())
}

/// Whether a node calls a user's function, or one with an effect.
pub fn is_server_call(node: &Expr) -> bool {
    let Operation::Call(entry) = node.operation else { return matches!(node.operation, Operation::Routine(_)) };
    let name = entry.signature.name.as_str();
    entry.body.is_none() && (effect_of(name).is_some() || matches!(name, "pg_sleep_for" | "pg_sleep_until"))
}

fn is_subquery(node: &Expr) -> bool {
    matches!(node.operation, Operation::Subquery(_))
}

fn is_on_sequence(entry: &Entry) -> bool {
    entry.body.is_none() && matches!(effect_of(&entry.signature.name), Some(Effect::Sequence(_)))
}

/// The value of a function without arguments that only a PostgreSQL client has.
fn value_of_client(name: &str, client: &ClientSession) -> DfResult<Option<Value>> {
    let address = |it: SocketAddr| text(&it.ip().to_canonical().to_string());
    let identity = &client.identity;
    Ok(Some(match name {
        "current_database" => text(&identity.database),
        "current_query" => Value::Text(client.activity.statement()),
        "inet_client_addr" => address(identity.peer),
        "inet_client_port" => Value::Integer(identity.peer.port().into()),
        "inet_server_addr" => address(identity.port.address),
        "inet_server_port" => Value::Integer(identity.port.address.port().into()),
        "pg_backend_pid" => Value::Integer(identity.pid.into()),
        "pg_client_encoding" => Value::Text(client.variables().show("client_encoding").map_err(to_datafusion_error)?),
        // No instance is a read-only standby for its clients: each accepts writes.
        "pg_is_in_recovery" => Value::Boolean(false),
        "pg_listening_channels" => Value::Array(client.listener.channels().into_iter().map(Value::Text).collect()),
        "pg_notification_queue_usage" => Value::Double(postgres::notifications::queue_usage()),
        "pg_conf_load_time" | "pg_postmaster_start_time" => Value::TimestampTz(server_start_us()),
        "session_user" => text(&identity.user),
        "statement_timestamp" => Value::TimestampTz(client.activity.statement_start_us()),
        "version" => Value::Text(format!("PostgreSQL {SERVER_VERSION} ({VERSION})")),
        _ => return Ok(None),
    }))
}

impl Planner<'_> {
    /// Lowers the forms around subqueries and calls with effects that `apply` cannot take. None for any other.
    pub(super) fn form_with_effect(&mut self, expr: &Expr, input: &DFSchema) -> DfResult<Option<Lowered>> {
        match (&expr.operation, &expr.operands[..]) {
            // The engine finds a sequence by its name without building the whole catalog.
            (Operation::Call(entry), [sequence, rest @ ..]) if is_on_sequence(entry) => {
                let name = sequence.cast_operand().filter(|it| matches!(it.ty.base(), Base::TEXT | Base::VARCHAR));
                let operands = self.lower_all(std::iter::once(name.unwrap_or(sequence)).chain(rest), input)?;
                self.session_call(entry, &operands, expr.ty.clone()).map(Some)
            }
            // A kernel would get the results of all branches.
            (Operation::With, [subject, body]) if body.nodes().any(is_server_call) => {
                let subject = self.lower(subject, input)?;
                if !can_copy(&subject.expr, body)? {
                    return Err(unsupported(
                        "a user's function or one with an effect in a CASE on a random or very large value",
                    ));
                }
                let subject = self.as_column(subject);
                self.lower(&with_subject(body, &subject), input).map(Some)
            }
            // A subquery may fail in a branch that is not chosen. Copies of an uncorrelated one are run once.
            (Operation::With, [subject, body])
                if body.nodes().any(is_subquery)
                    && !subject.nodes().any(|it| is_server_call(it) || is_subquery(it) && !it.operands.is_empty()) =>
            {
                let subject = self.lower(subject, input)?;
                let (can_copy, subject) = (can_copy(&subject.expr, body)?, self.as_column(subject));
                match can_copy {
                    true => self.lower(&with_subject(body, &subject), input).map(Some),
                    false => {
                        let form = Expr::new(Operation::With, [subject, body.clone()], expr.ty.clone());
                        self.one_kernel(&form, input).map(Some)
                    }
                }
            }
            _ => Ok(None),
        }
    }

    pub(super) fn session_call(&self, entry: &'static Entry, operands: &[Lowered], ty: Type) -> DfResult<Lowered> {
        let arguments = || operands.iter().map(|operand| operand.expr.clone()).collect::<Vec<_>>();
        let call = match (entry.signature.name.as_str(), operands) {
            ("random", []) => self.function("random", Vec::new())?,
            ("gen_random_uuid", []) => cast(self.function("uuid", Vec::new())?, general_form(&ty)),
            ("clock_timestamp", []) => self.clock()?.expr,
            ("timeofday", []) => {
                let template = Lowered::constant(text(TIME_OF_DAY), Type::TEXT)?;
                return self.apply_by_id("to_char(timestamptz,text)", &[self.clock()?, template], ty);
            }
            ("pg_sleep_for", [period]) => self.sleep(period.clone())?,
            ("pg_sleep_until", [end]) => {
                let ends = [end.clone(), self.clock()?];
                self.sleep(self.apply_by_id("-(timestamptz,timestamptz)", &ends, Base::INTERVAL.into())?)?
            }
            ("current_schemas", [with_implicit]) => return self.schemas(with_implicit, ty),
            ("current_setting", [name]) => self.server_call(READ_SETTING, vec![name.expr.clone(), lit(false)])?,
            ("current_setting", _) => self.server_call(READ_SETTING, arguments())?,
            (BLOCKING_PIDS, _) => {
                let form = DataType::new_list(DataType::Int32, true);
                return Ok(Lowered::new(self.function(BLOCKING_PIDS, arguments())?, ty, form));
            }
            (name, _) if effect_of(name).is_some() => self.server_call(name, arguments())?,
            (name, []) if entry.signature.returns_set => {
                let form = DataType::new_list(general_form(&ty), true);
                return Lowered::constant_in(self.session_value(name)?, ty, form);
            }
            (name, []) => return Lowered::constant(self.session_value(name)?, ty),
            _ => return Err(unsupported(&entry.id)),
        };
        Ok(Lowered::general(call, ty))
    }

    fn server_call(&self, name: &str, arguments: Vec<df::Expr>) -> DfResult<df::Expr> {
        Ok(call_with_effect(expected(self.names.get_function_meta(name), name)?, arguments))
    }

    pub(super) fn apply_by_id(&self, id: &str, operands: &[Lowered], ty: Type) -> DfResult<Lowered> {
        self.apply(&call(id, [], ty.clone())?.operation, operands, ty)
    }

    fn clock(&self) -> DfResult<Lowered> {
        Ok(Lowered::general(self.function("clock_timestamp", Vec::new())?, Base::TIMESTAMPTZ.into()))
    }

    fn sleep(&self, period: Lowered) -> DfResult<df::Expr> {
        let operands = [Lowered::constant(text("epoch"), Type::TEXT)?, period];
        let seconds = self.apply_by_id("date_part(text,interval)", &operands, Base::FLOAT8.into())?;
        self.server_call("pg_sleep", vec![seconds.expr])
    }

    fn session_value(&self, name: &str) -> DfResult<Value> {
        let schema = self.catalog.schema;
        let client = schema.client_session();
        if let Some(value) = client.map(|client| value_of_client(name, client)).transpose()?.flatten() {
            return Ok(value);
        }
        Ok(match (name, client) {
            ("current_schema", Some(_)) => schema.search_path().existing().next().map_or(Value::Null, text),
            ("current_schema", None) => text(PUBLIC_SCHEMA),
            ("current_user", Some(client)) => {
                text(schema.path_overrides().owner.as_deref().unwrap_or(&client.identity.user))
            }
            ("current_database", None) if !schema.database_name().is_empty() => text(schema.database_name()),
            ("pg_trigger_depth", _) => Value::Integer(schema.trigger_depth().try_into().unwrap_or(i64::MAX)),
            ("statement_timestamp", None) => Value::TimestampTz(schema.now_us()),
            ("version", None) => text(VERSION),
            (_, Some(_)) => return Err(unsupported(format_args!("{name}()"))),
            (_, None) => {
                let message = format!("{name} can be called only in a query of a PostgreSQL client");
                return Err(to_datafusion_error(Error::new(Code::Unsupported, message)));
            }
        })
    }

    fn schemas(&self, with_implicit: &Lowered, ty: Type) -> DfResult<Lowered> {
        let path = self.catalog.schema.search_path();
        let names = |is_with: bool| {
            let catalog = (is_with && path.existing().all(|name| name != CATALOG_SCHEMA)).then_some(CATALOG_SCHEMA);
            let names = path.implied_temporary().filter(|_| is_with).into_iter().chain(catalog).chain(path.existing());
            Lowered::constant(Value::Array(names.map(text).collect()), ty.clone())
        };
        let without = self.apply(&Operation::Not, std::slice::from_ref(with_implicit), Type::BOOL)?;
        let null = Lowered::constant(Value::Null, ty.clone())?;
        let operands = [with_implicit.clone(), names(true)?, without, names(false)?, null];
        self.apply(&Operation::Case, &operands, ty)
    }
}

/// Whether a value can be computed again for each use that a body makes of its subject.
fn can_copy(value: &df::Expr, body: &Expr) -> DfResult<bool> {
    let (count, mut nodes) = (body.nodes().filter(|it| it.operation == Operation::Subject).count(), 0_usize);
    value.apply(&mut |_| {
        nodes += count;
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(count <= 1 || !value.is_volatile() && nodes <= COPIED_NODES_MAX)
}
