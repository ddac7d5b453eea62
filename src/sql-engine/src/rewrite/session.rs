//! Rewrites the calls whose result depends on the session of a PostgreSQL client, or has another type for it.
//!
//! | as written                   | as planned                                                        |
//! |------------------------------|-------------------------------------------------------------------|
//! | `pg_backend_pid()` and alike | `session_value(constant)`                                         |
//! | `current_setting(name)`      | `find_setting(name, false, 'the values that the name may need')`  |
//! | the same beside `set_config` | a call of `sql_syntax::server_functions`, made in turn with the others |
//! | `EXTRACT`, `date_part`       | the same as NUMERIC and as DOUBLE PRECISION                       |
//!
//! The values are read while a query is planned, so its fragments need no session.

use crate::rewrite::typed::cast;
use crate::rewrite::{QueryRewriter, boolean, call, null, text};
use model::namespace::{CATALOG_SCHEMA, SearchPath};
use model::{Code, Error, Result, Value};
use postgres::notifications::queue_usage;
use postgres::session::server_start_us;
use postgres::variables::SERVER_VERSION;
use sql_functions::functions::session::{FIND_SETTING, SESSION_VALUE, TERMINATOR};
use sql_syntax::server_functions::{READ_SETTING, SET_CONFIG};
use sql_syntax::set_functions::{CHANNELS_ARRAY, LISTENING_CHANNELS, UNNEST};
use sql_syntax::walk;
use sql_syntax::{PUBLIC_SCHEMA, fold_case, literal};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{ArrayElemTypeDef, CaseWhen, DataType, ExactNumberInfo, Expr, ObjectNamePart, Query};

const VERSION: &str = concat!("picodata ", env!("CARGO_PKG_VERSION"));

/// The functions that only a PostgreSQL client can call.
const CLIENT_FUNCTIONS: [&str; 18] = [
    "current_catalog",
    "current_database",
    "current_schemas",
    "current_setting",
    "current_user",
    "inet_client_addr",
    "inet_client_port",
    "inet_server_addr",
    "inet_server_port",
    "pg_backend_pid",
    "pg_client_encoding",
    "pg_is_in_recovery",
    LISTENING_CHANNELS,
    "pg_notification_queue_usage",
    "pg_postmaster_start_time",
    "session_user",
    SET_CONFIG,
    "user",
];

impl QueryRewriter<'_> {
    /// Rewrites a call that depends on the session. Returns None for other calls, and for those that stay as they are.
    ///
    /// Errors: `Unsupported` without a session; `NoSuchFunction` for a wrong number of arguments.
    pub(super) fn rewrite_session_call(&self, name: &str, args: &[Expr]) -> Result<Option<Expr>> {
        match (name, args) {
            ("current_setting", [name]) => return Ok(Some(self.setting(name, boolean(false)))),
            ("current_setting", [name, missing_ok]) => return Ok(Some(self.setting(name, missing_ok.clone()))),
            ("pg_trigger_depth", []) => {
                let depth = cast(text(&self.trigger_depth.to_string()), DataType::Integer(None));
                return Ok(Some(call(SESSION_VALUE, vec![depth])));
            }
            ("pg_trigger_depth", _) => {
                let message = "function \"pg_trigger_depth\" takes no arguments";
                return Err(Error::precise(Code::InvalidStatement, model::sqlstate::UNDEFINED_FUNCTION, message));
            }
            _ => {}
        }
        let is_array = name == CHANNELS_ARRAY;
        let name = if is_array { LISTENING_CHANNELS } else { name };
        let needs_client = CLIENT_FUNCTIONS.contains(&name);
        let Some(client) = self.client else {
            return match name {
                "current_schema" => Ok(Some(text(PUBLIC_SCHEMA))),
                "version" => Ok(Some(text(VERSION))),
                "current_catalog" | "current_database"
                    if args.is_empty() && !self.schema.database_name().is_empty() =>
                {
                    Ok(Some(call(SESSION_VALUE, vec![text(self.schema.database_name())])))
                }
                _ if needs_client => {
                    let message = format!("{name} can be called only in a query of a PostgreSQL client");
                    Err(Error::new(Code::Unsupported, message))
                }
                _ => Ok(None),
            };
        };
        let integer = |number: i32| cast(text(&number.to_string()), DataType::Integer(None));
        let instant = |micros| literal::expression(&Value::TimestampTz(micros));
        let identity = &client.identity;
        let value = match (name, args) {
            ("version", _) => return Ok(Some(text(&format!("PostgreSQL {SERVER_VERSION} ({VERSION})")))),
            (SET_CONFIG, [_, _, _]) => return Ok(None),
            ("current_catalog" | "current_database", []) => text(&identity.database),
            ("current_schema", _) => {
                let path = self.schema.search_path();
                let first = path.existing().next().map_or_else(null, text);
                cast(first, DataType::Text)
            }
            ("current_schemas", [with_implicit]) => schemas(&self.schema.search_path(), with_implicit),
            ("inet_client_addr", []) => text(&identity.peer.ip().to_canonical().to_string()),
            ("inet_client_port", []) => integer(identity.peer.port().into()),
            ("inet_server_addr", []) => text(&identity.port.address.ip().to_canonical().to_string()),
            ("inet_server_port", []) => integer(identity.port.address.port().into()),
            ("pg_backend_pid", []) => integer(identity.pid),
            ("pg_client_encoding", []) => text(&client.variables().show("client_encoding")?),
            // No instance is a read-only standby for its clients: each accepts writes.
            ("pg_is_in_recovery", []) => boolean(false),
            (LISTENING_CHANNELS, []) => {
                let channels = call(SESSION_VALUE, vec![text_array(client.listener.channels())]);
                return Ok(Some(if is_array { channels } else { call(UNNEST, vec![channels]) }));
            }
            ("pg_notification_queue_usage", []) => cast(text(&queue_usage().to_string()), DataType::DoublePrecision),
            ("pg_postmaster_start_time", []) => instant(server_start_us()),
            ("session_user", []) => text(&identity.user),
            ("current_user" | "user", []) => {
                text(self.schema.path_overrides().owner.as_deref().unwrap_or(&identity.user))
            }
            ("statement_timestamp", _) => match &self.client_time_placeholder {
                Some(name) => return Ok(Some(Expr::value(sqlparser::ast::Value::Placeholder(name.clone())))),
                None => instant(client.activity.statement_start_us()),
            },
            _ if needs_client => {
                let message = format!("function \"{name}\" does not take {} arguments", args.len());
                return Err(Error::new(Code::NoSuchFunction, message));
            }
            _ => return Ok(None),
        };
        Ok(Some(call(SESSION_VALUE, vec![value])))
    }

    /// Rewrites `current_setting`. Other protocols than PostgreSQL's have no run-time parameters, but can read a view
    /// that allows a parameter to be missing.
    fn setting(&self, name: &Expr, missing_ok: Expr) -> Expr {
        let Some(client) = self.client else { return call(FIND_SETTING, vec![name.clone(), missing_ok, text("")]) };
        if self.sets_variables {
            return call(READ_SETTING, vec![name.clone(), missing_ok]);
        }
        let variables = client.variables();
        let names = match literal::constant_value(name) {
            Some(Ok(Value::Text(name))) => vec![name],
            _ => variables.names(),
        };
        let item = |name: &String| Some(format!("{name}{TERMINATOR}{}{TERMINATOR}", variables.show(name).ok()?));
        call(FIND_SETTING, vec![name.clone(), missing_ok, text(&names.iter().filter_map(item).collect::<String>())])
    }

    /// Casts EXTRACT and `date_part` to the types that they have in PostgreSQL.
    pub(super) fn cast_to_client_type(&mut self, expr: &mut Expr) {
        let decimal = |precision, scale| DataType::Decimal(ExactNumberInfo::PrecisionAndScale(precision, scale));
        let ty = match &*expr {
            _ if !self.schema.has_postgres_types() => return,
            Expr::Extract { field, .. } => match field.to_string().trim_matches('\'').to_ascii_lowercase().as_str() {
                "epoch" | "second" | "seconds" => return,
                "millisecond" | "milliseconds" => decimal(18, 3),
                _ => decimal(18, 0),
            },
            other if is_call_of(other, "date_part") => DataType::DoublePrecision,
            _ => return,
        };
        let typed = cast(std::mem::replace(expr, null()), ty);
        *expr = self.cast_named(&typed).unwrap_or(typed);
    }
}

fn text_array(names: Vec<String>) -> Expr {
    let names = model::array::print(&names.into_iter().map(Value::Text).collect::<Vec<_>>(), |name| match name {
        Value::Text(name) => name.clone(),
        other => other.to_string(),
    });
    cast(text(&names), DataType::Array(ArrayElemTypeDef::SquareBracket(Box::new(DataType::Text), None)))
}

fn schemas(path: &SearchPath, with_implicit: &Expr) -> Expr {
    let branch = |is_with: bool| {
        let implicit = (is_with && path.existing().all(|name| name != CATALOG_SCHEMA)).then_some(CATALOG_SCHEMA);
        let temporary = path.implied_temporary().filter(|_| is_with);
        let names = temporary.into_iter().chain(implicit).chain(path.existing()).map(str::to_owned);
        CaseWhen { condition: boolean(is_with), result: text_array(names.collect()) }
    };
    Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: Some(Box::new(cast(with_implicit.clone(), DataType::Boolean))),
        conditions: vec![branch(true), branch(false)],
        else_result: None,
    }
}

fn is_call_of(expr: &Expr, function: &str) -> bool {
    matches!(expr, Expr::Function(called)
        if matches!(&called.name.0[..], [ObjectNamePart::Identifier(name)] if fold_case(name).text == function))
}

/// Whether a query calls `set_config`.
pub(super) fn sets_variables(query: &Query) -> Result<bool> {
    struct Finder(bool);
    impl walk::ReadingVisitor for Finder {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= is_call_of(expr, SET_CONFIG);
            Ok(())
        }
    }
    let mut finder = Finder(false);
    walk::read(query, &mut finder).map(|()| finder.0)
}
