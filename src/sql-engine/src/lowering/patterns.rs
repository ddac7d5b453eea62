//! The regular expressions of a standalone expression. They are constants, and are compiled once, with the plan.
//!
//! `~` and `regexp_like` become a kernel of their own, because DataFusion would compile the pattern for each row. The
//! other functions are picodata's, and find the compiled pattern for as long as the plan keeps it.

use super::checked;
use datafusion::logical_expr::{Expr, Operator};
use light::expr::Kernel;
use light::planner::unsupported;
use model::{Code, Error, Result, Value};
use regex::Regex;
use sql_functions::functions::regex::{Pattern, PatternSize};
use sql_functions::functions::values::value_of;
use std::sync::Arc;

/// A call or an operator that searches a string for a pattern.
pub(super) struct Search<'e> {
    expr: &'e Expr,
    subject: &'e Expr,
    pattern: &'e str,
    flags: Option<&'e str>,
}

fn invalid() -> Error {
    Error::new(Code::InvalidStatement, "invalid regular expression")
}

/// Returns the text of a pattern or of its flags; None for NULL.
fn constant(expr: &Expr) -> Result<Option<&str>> {
    let literal = expr.as_literal().ok_or_else(|| unsupported("its regular expression is not a constant"))?;
    Ok(literal.try_as_str().flatten())
}

fn is_regexp_like(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func.name() == "regexp_like")
}

impl<'e> Search<'e> {
    /// Returns None if the pattern or the flags are NULL, so that nothing is searched. Only `regexp_like` takes NULL
    /// for no flags.
    ///
    /// Errors: `Unsupported` unless they are constants.
    pub fn of(expr: &'e Expr) -> Result<Option<Self>> {
        let (subject, pattern, flags) = match expr {
            Expr::BinaryExpr(binary) => (&*binary.left, &*binary.right, None),
            Expr::ScalarFunction(call) if call.args.len() >= 2 => {
                let is_number = |argument: &Expr| argument.as_literal().is_some_and(|n| n.data_type().is_integer());
                let flags_at = match call.func.name() {
                    "regexp_replace" if call.args.len() > 4 || call.args.get(3).is_some_and(is_number) => 5,
                    "regexp_replace" | "regexp_count" => 3,
                    "regexp_instr" if call.args.get(4).is_some_and(is_number) => 5,
                    "regexp_instr" | "regexp_substr" => 4,
                    _ => 2,
                };
                (&call.args[0], &call.args[1], call.args.get(flags_at))
            }
            _ => return Err(Error::internal("an expression has no regular expression")),
        };
        // The pattern of `regexp_like` is checked in both dialects, whatever its flags.
        let is_own_test = matches!(expr, Expr::ScalarFunction(call) if call.func.name() == "regex_test");
        Ok(match (constant(pattern)?, flags.map(constant).transpose()?) {
            (None, _) => None,
            (_, Some(None)) if !is_regexp_like(expr) && !is_own_test => None,
            (Some(pattern), flags) => Some(Self { expr, subject, pattern, flags: flags.flatten() }),
        })
    }

    /// Estimates the size of the compiled pattern.
    ///
    /// Errors: `InvalidStatement` for an invalid pattern; `Unsupported` for one that is too large.
    pub fn size(&self) -> Result<PatternSize> {
        PatternSize::of(self.pattern, self.flags.unwrap_or_default())
    }

    /// Returns the kernel that replaces `kernel`, whose expression is `body` and contains this search.
    ///
    /// Errors: `InvalidStatement`.
    pub fn kernel_with_compiled_pattern(&self, kernel: Arc<dyn Kernel>, body: &Expr) -> Result<Arc<dyn Kernel>> {
        use Operator::{RegexIMatch, RegexNotIMatch, RegexNotMatch};
        let (flags, is_negated) = match self.expr {
            Expr::BinaryExpr(binary) => (
                matches!(binary.op, RegexIMatch | RegexNotIMatch).then_some("i"),
                matches!(binary.op, RegexNotMatch | RegexNotIMatch),
            ),
            call if is_regexp_like(call) => (self.flags, false),
            _ => {
                let pattern = checked(Pattern::precompile(self.pattern, self.flags.unwrap_or_default()))?;
                return Ok(Arc::new(WithPattern { kernel, _pattern: pattern }));
            }
        };
        // A test for a match returns a boolean, so lowering gives it a kernel of its own.
        if !std::ptr::eq(self.expr, body) {
            return Err(Error::internal("a test for a regular expression is a part of a larger kernel"));
        }
        let prefix = flags.map(|flags| format!("(?{flags})")).unwrap_or_default();
        let regex = Regex::new(&(prefix + self.pattern)).map_err(|_| invalid())?;
        let constant = self.subject.as_literal().cloned().and_then(value_of);
        Ok(Arc::new(IsMatch { regex, is_negated, constant }))
    }
}

/// A kernel that keeps the pattern of one of its functions compiled.
struct WithPattern {
    kernel: Arc<dyn Kernel>,
    _pattern: Arc<Pattern>,
}

impl Kernel for WithPattern {
    fn call(&self, arguments: &[&Value]) -> Result<Value> {
        self.kernel.call(arguments)
    }
}

struct IsMatch {
    regex: Regex,
    is_negated: bool,
    /// The string to search, if it is a literal and so not an argument.
    constant: Option<Value>,
}

impl Kernel for IsMatch {
    fn call(&self, arguments: &[&Value]) -> Result<Value> {
        match self.constant.as_ref().or(arguments.first().copied()) {
            Some(Value::Text(text)) => Ok(Value::Boolean(self.regex.is_match(text) != self.is_negated)),
            Some(Value::Null) => Ok(Value::Null),
            _ => Err(Error::internal("a regular expression is matched against a value that is not a string")),
        }
    }
}
