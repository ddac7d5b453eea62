//! Runs `SELECT f(1, $1)` without a plan, if the function is interpreted. That is how applications call their functions.
//!
//! An argument whose conversion is not obvious, an invalid one included, is left to the query.

use super::Execution;
use crate::expand::calls::WrittenCall;
use crate::expand::function::without_modifiers;
use crate::program::variable_of_placeholder;
use model::routine::{Parameter, ParameterMode, Returns, Routine, SignatureType};
use model::{ColumnType, Decimal, ExecutorChoice, Result, Value};
use sql_cluster::FunctionCaller;
use sql_cluster::result::{ResultColumn, RowSet};
use sql_syntax::call::expression_of;
use sql_syntax::types::column_type;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{CastKind, Expr, FunctionArg, FunctionArgExpr, Query, SelectItem};
use std::sync::Arc;

pub(super) struct PlainCall {
    function: Arc<Routine>,
    arguments: Vec<Value>,
    name: String,
    /// None if the function returns nothing.
    ty: Option<ColumnType>,
}

impl Execution<'_> {
    /// Returns None for any other query.
    pub(super) fn plain_call(&self, query: &Query) -> Option<PlainCall> {
        let expr = expression_of(query).filter(|_| self.context.executor == ExecutorChoice::Auto)?;
        let schema = self.cluster.schema();
        let call = WrittenCall::of_expr(expr, &*schema).filter(|call| call.is_chosen && !call.is_aggregate())?;
        let function = call.functions.first().filter(|it| it.is_interpreted && !it.has_row_parameters())?;
        let ty = match function.returns {
            _ if function.parameters.len() != call.arguments.len() => return None,
            _ if function.declared_types().any(|ty| matches!(ty, SignatureType::Catalog(_))) => return None,
            Returns::Value(ty) => Some(without_modifiers(ty)),
            Returns::Nothing => None,
            _ => return None,
        };
        let argument = |(argument, parameter): (&FunctionArg, &Parameter)| match (argument, parameter.mode) {
            (FunctionArg::Unnamed(FunctionArgExpr::Expr(it)), ParameterMode::In) => self.constant(it, parameter.ty),
            _ => None,
        };
        let arguments = call.arguments.iter().zip(&function.parameters).map(argument).collect::<Option<_>>()?;
        let name = match query.body.as_select()?.projection.first()? {
            SelectItem::ExprWithAlias { alias, .. } => fold_case(alias).text,
            _ => schema.split_name(function.sql_name()).1.to_owned(),
        };
        Some(PlainCall { function: Arc::clone(function), arguments, name, ty })
    }

    /// The value of a literal or of a parameter, converted to a type.
    fn constant(&self, expr: &Expr, to: ColumnType) -> Option<Value> {
        use ColumnType as T;
        let value = match (expr, variable_of_placeholder(expr)) {
            (_, Some(at)) => self.params.get(at)?.clone(),
            (Expr::Nested(inner), _) => return self.constant(inner, to),
            (Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr, data_type, .. }, _) => {
                let has_no_modifier = |ty: &T| ty.is_integer() || matches!(ty, T::Text | T::Boolean | T::Uuid);
                self.constant(expr, column_type(data_type).ok().filter(has_no_modifier)?)?
            }
            (Expr::Value(_) | Expr::UnaryOp { .. }, _) => literal::constant_value(expr)?.ok()?,
            _ => return None,
        };
        match (&value, to) {
            (Value::Integer(number), T::Decimal { .. }) => Some(Value::Decimal(Decimal::from(*number))),
            (Value::Integer(_), T::SmallInt | T::Integer | T::BigInt) | (Value::Text(_), T::Uuid) => {
                value.coerce(to).ok()
            }
            (Value::Null, _)
            | (Value::Text(_), T::Text | T::Varchar { .. })
            | (Value::Boolean(_), T::Boolean)
            | (Value::Decimal(_), T::Decimal { .. })
            | (Value::Double(_), T::Double)
            | (Value::Bytes(_), T::Varbinary)
            | (Value::Uuid(_), T::Uuid)
            | (Value::Date(_), T::Date)
            | (Value::Timestamp(_), T::Timestamp)
            | (Value::TimestampTz(_), T::TimestampTz) => Some(value),
            _ => None,
        }
    }

    pub(super) async fn run_plain_call(&self, call: PlainCall) -> Result<RowSet> {
        let PlainCall { function, arguments, name, ty } = call;
        let columns = Vec::from_iter(ty.map(|ty| (name.clone(), ty)));
        let mut returned = self.begin_calls().call(&function.name, arguments, &columns).await?;
        // A function that returns nothing gives an empty text, unless it gives no row.
        let missing = if ty.is_some() { Value::Null } else { Value::Text(String::new()) };
        let value = returned.pop().map_or(Value::Null, |mut row| row.pop().unwrap_or(missing));
        let (column, mut rows) = (ResultColumn { name, ty: ty.unwrap_or(ColumnType::Text).into() }, Vec::new());
        Value::Array(vec![value]).write_result(&mut rows);
        Ok(RowSet { columns: [column].into_iter().collect(), rows, count: 1 })
    }
}
