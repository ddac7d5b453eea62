//! The calls in a default that read the session of the statement that writes, such as CURRENT_USER.
//!
//! No stored program can compute them, so such a default runs as a query: see `ddl::queried_defaults`.

use model::{Result, Value};
use sql_syntax::extension_calls::function_name_in_public_schema;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::literal;
use sql_syntax::walk::{self, ReadingVisitor, RewritingVisitor};
use sqlparser::ast::Expr;

const USER_FUNCTIONS: [&str; 3] = ["current_user", "session_user", "user"];
const OTHER_FUNCTIONS: [&str; 8] = [
    "current_catalog",
    "current_database",
    "current_query",
    "current_schema",
    "current_setting",
    "inet_client_addr",
    "inet_client_port",
    "pg_backend_pid",
];

fn calls_any(expr: &Expr, names: &[&str]) -> bool {
    let Expr::Function(call) = expr else { return false };
    function_name_in_public_schema(&call.name).is_some_and(|(name, has_schema)| {
        names.contains(&name.as_str()) && !(has_schema && is_callable_by_users(&name))
    })
}

pub(crate) fn reads_session(expr: &Expr) -> bool {
    struct Finder(bool);
    impl ReadingVisitor for Finder {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= calls_any(expr, &USER_FUNCTIONS) || calls_any(expr, &OTHER_FUNCTIONS);
            Ok(())
        }
    }
    let mut finder = Finder(false);
    walk::read(expr, &mut finder).is_ok() && finder.0
}

/// Replaces CURRENT_USER and its kin with a name, for a caller that has no session on the PostgreSQL port.
pub(crate) fn substitute_user(expr: &mut Expr, user: String) -> Result<()> {
    struct Replacer(Value);
    impl RewritingVisitor for Replacer {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if calls_any(expr, &USER_FUNCTIONS) {
                *expr = literal::expression(&self.0);
            }
            Ok(())
        }
    }
    walk::change(expr, &mut Replacer(Value::Text(user)))
}
