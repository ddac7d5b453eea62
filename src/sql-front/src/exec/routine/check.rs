//! Validates an interpreted routine at its creation. The statements of a basic body are planned, so that a wrong name is
//! reported then and not at a call. Any other body may create its own tables, so only its syntax and the types of its
//! variables are checked, as in PostgreSQL.

use crate::body::basic::Step;
use crate::exec::Execution;
use crate::parse::template::select_expression;
use crate::program::{AllowedSteps, compile_over_variables};
use crate::rights;
use crate::routine::Procedure;
use crate::routine::typed::with_variable_casts;
use crate::statement::Statement;
use crate::submission::as_task_insert;
use model::routine::{Routine, RoutineKind};
use model::{Code, ColumnType, Decimal, Error, Result, Value, sqlstate};
use sql_cluster::rules::Rules;
use sql_syntax::server_functions::is_unexplainable;
use sqlparser::ast::Expr;
use std::sync::Arc;

impl Execution<'_> {
    /// Plans the body's statements with a sample value for each variable. No rows are read.
    ///
    /// Errors: invalid names and clauses; `NotReady` for a procedure that an older instance could not run. Errors that
    /// depend on values are left to the calls.
    pub(crate) async fn check_body(&self, routine: &Routine) -> Result<()> {
        let procedure = match Procedure::compile(Arc::new(routine.clone()), &*self.cluster.schema()) {
            // An unknown type may be the row type of a table that is created later.
            Err(error) if error.sqlstate() == sqlstate::UNDEFINED_OBJECT && !self.checks_function_bodies() => {
                return Ok(());
            }
            compiled => compiled?,
        };
        self.cluster.schema().authorize(&procedure.compiled.needs_of_types)?;
        let Some(body) = procedure.basic else {
            if routine.kind == RoutineKind::Procedure && !self.cluster.schema().supports_format_13() {
                let message = format!("the body of procedure \"{}\" needs cluster format 13", routine.sql_name());
                return Err(Error::new(Code::NotReady, message).with_hint("upgrade all instances first"));
            }
            return Ok(());
        };
        if let Some(script) = procedure.script {
            return script.creation_error.map_or(Ok(()), Err);
        }
        let types: Vec<ColumnType> = body.variables.iter().map(|variable| variable.ty).collect();
        let params: Vec<Value> = types.iter().map(|ty| sample_value(*ty)).collect();
        let inner = Execution { text: &routine.body, params: &params, ..*self };
        let mut statements = Vec::new();
        let mut exprs: Vec<&Expr> = body.variables.iter().filter_map(|v| v.initial.as_ref()).collect();
        let mut left: Vec<&Vec<Step>> = vec![&body.steps];
        while let Some(steps) = left.pop() {
            for step in steps {
                match step {
                    Step::Statement { statement, .. } => match &**statement {
                        Statement::Call(call) => exprs.extend(call.arguments.iter().map(|(_, value)| value)),
                        Statement::SetConstraints(_) => {}
                        other => statements.push(other.clone()),
                    },
                    Step::ReturnQuery(query) => statements.push(Statement::Query(query.clone())),
                    Step::Assign { value, .. } => exprs.push(value),
                    Step::If { branches, otherwise } => {
                        for (condition, steps) in branches {
                            exprs.push(condition);
                            left.push(steps);
                        }
                        left.push(otherwise);
                    }
                    Step::Raise(raise) => exprs.extend(raise.expressions()),
                    Step::Return => {}
                }
            }
        }
        let form = AllowedSteps::Sql(Rules::new(routine.rules));
        for expr in exprs.into_iter().filter(|expr| compile_over_variables(expr, &types, form).is_none()) {
            statements.push(Statement::Query(select_expression(expr.clone())?));
        }
        for statement in &statements {
            // Planning may evaluate subqueries, so skip statements that the creator has no privileges for.
            let needs = rights::required_rights(statement, &*self.cluster.schema())?;
            match self.cluster.authorize(&needs) {
                Err(error) if error.code == Code::AccessDenied => continue,
                authorized => authorized?,
            }
            if let Some(insert) = as_task_insert(statement, &*self.cluster.schema()) {
                inner.check_submission(statement, insert)?;
                continue;
            }
            // The value of an array, a JSON or an interval does not show its type, so a call adds casts.
            if inner.check_plan(statement).await.is_err() {
                inner.check_plan(&with_variable_casts(statement, &types, &params, &*self.cluster.schema())?).await?;
            }
        }
        Ok(())
    }

    async fn check_plan(&self, statement: &Statement) -> Result<()> {
        match self.explain(statement, false).await {
            Err(error) if is_static_error(error.code) && !is_unexplainable(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Whether an error means that the statement is invalid for any values.
fn is_static_error(code: Code) -> bool {
    matches!(
        code,
        Code::Syntax
            | Code::Unsupported
            | Code::NoSuchTable
            | Code::NoSuchColumn
            | Code::NoSuchIndex
            | Code::NoSuchFunction
            | Code::InvalidStatement
    )
}

/// A value of a type with which most expressions can be planned.
pub(super) fn sample_value(ty: ColumnType) -> Value {
    match ty {
        ColumnType::Boolean => Value::Boolean(true),
        ColumnType::SmallInt | ColumnType::Integer | ColumnType::BigInt | ColumnType::Unsigned => Value::Integer(1),
        ColumnType::Real | ColumnType::Double => Value::Double(1.0),
        ColumnType::Decimal { .. } | ColumnType::Numeric { .. } => Value::Decimal(Decimal::from(1)),
        ColumnType::Char { .. } | ColumnType::Varchar { .. } | ColumnType::Text => Value::Text("1".into()),
        ColumnType::Json | ColumnType::Jsonb => Value::Text("{}".into()),
        ColumnType::Varbinary => Value::Bytes(vec![1]),
        ColumnType::Interval => Value::Text("1 day".into()),
        ColumnType::Inet => Value::Text("::1".into()),
        ColumnType::Bit { length, .. } => Value::Text("0".repeat(length.unwrap_or(1) as usize)),
        ColumnType::Enum(ty) => ty.labels.first().cloned().map_or(Value::Null, Value::Text),
        ColumnType::Array(_) => Value::Array(Vec::new()),
        ColumnType::Uuid => Value::Uuid([1; 16]),
        ColumnType::Date => Value::Date(1),
        ColumnType::Time => Value::Time(1),
        ColumnType::Timestamp => Value::Timestamp(1),
        ColumnType::TimestampTz => Value::TimestampTz(1),
    }
}
