//! Checks a default that calls functions which cannot be inlined, such as those in PL/pgSQL, or reads the session.
//!
//! It is stored as its text, with the privileges that it needs. Those also tell which overloads it calls.
//! `dml::defaults` runs it as a query.

use crate::ddl::function_calls::ChosenCalls;
use crate::expand::function::{self, ExpansionBudget};
use crate::expand::probe;
use crate::program::{is_assignable, type_class_of, variable_of_placeholder};
use model::program::Step;
use model::routine::Returns;
use model::{Code, ColumnType, CompiledExpression, Error, PrivilegeTarget, RequiredRights, Result, Rights};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::call::ExprRewriteHazards;
use sql_syntax::nextval::nextval_of;
use sql_syntax::printing::to_sql;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::Expr;

/// Errors: `Unsupported`, `WrongType`, `AccessDenied`; `NotReady` before format 14; those of the calls.
pub(super) fn compile(calls: ChosenCalls, ty: ColumnType, schema: &dyn Schema) -> Result<CompiledExpression> {
    let ChosenCalls { written, chosen, routines } = calls;
    let hazards = ExprRewriteHazards::of(&written, &|_| false);
    let is_scalar = routines.iter().all(|routine| matches!(routine.returns, Returns::Value(_)));
    if !is_scalar || hazards.has_subquery || hazards.reads_other_rows || hazards.returns_rows {
        let message = format!("DEFAULT {written} is not supported: it is not a single value, or has a subquery");
        return Err(Error::new(Code::Unsupported, message).with_hint("call a function that returns one value"));
    }
    let execution =
        |name: &String| RequiredRights { on: PrivilegeTarget::Routine(name.clone()), rights: Rights::EXECUTE };
    let mut needs = Needs(routines.iter().map(|routine| execution(&routine.name)).collect());
    schema.authorize(&needs.0)?;
    walk::read(&written, &mut needs)?;
    function::expand(&mut chosen.clone(), schema, &mut ExpansionBudget::default())?;
    let found = probe::value_types(vec![chosen], &[], schema)?.pop();
    let found = found.and_then(|found| if found == Type::NAME { Type::TEXT } else { found }.column_type());
    if found.is_some_and(|found| !is_assignable(type_class_of(found), ty) && !model::text::is_text(ty)) {
        return Err(Error::new(Code::WrongType, format!("DEFAULT {written} does not fit the type {ty}")));
    }
    if !schema.supports_format_14() {
        let message =
            format!("DEFAULT {written} calls a function that cannot be inlined, which needs cluster format 14");
        return Err(Error::new(Code::NotReady, message).with_hint("upgrade all instances first"));
    }
    Ok(CompiledExpression { text: to_sql(written)?, steps: vec![Step::Query(needs.0)] })
}

/// Adds the sequences of an expression, and rejects the parts that only a statement could give a value.
struct Needs(Vec<RequiredRights>);

impl ReadingVisitor for Needs {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        if matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)) || variable_of_placeholder(expr).is_some()
        {
            return Err(Error::new(Code::Unsupported, "a default cannot read a column or a parameter"));
        }
        let usage = |name: String| RequiredRights { on: PrivilegeTarget::Sequence(name), rights: Rights::USAGE };
        self.0.extend(nextval_of(expr).map(usage));
        Ok(())
    }
}
