//! PostgreSQL's rules for empty arrays and NULL elements: `array_length` of an empty array is NULL, `@>` finds no NULL,
//! and `<` and ORDER BY put it last. A search with a NULL array gives NULL, and `array_to_string` prints as a cast
//! does.
//!
//! An expression with the old rules that reads no array column keeps DataFusion's results, because rows were checked and
//! indexed with them. Over IPROTO, `array_to_string` prints in a query without an array column as it does there.

use crate::plan::replace::rewrite_expressions;
use crate::plan::semantics::array_order::order_null_elements_last;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::DFSchema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::functions::core::expr_fn::nullif;
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, TableType, binary_expr, cast, lit, when,
};
use generics::{Plan, Tree};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, Error};
use sql_cluster::Schema;
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::{array_of, dimensions_and_element_type, rewrite_cast, without_nulls};
use sql_functions::functions::sort_keys::compare_arrays_function;
use sql_syntax::whole_rows::ROW_NUMBER_COLUMN;

/// `unless_null` copies its operands, so each level of nested searches doubles an expression.
const NESTED_SEARCHES_MAX: usize = 32;

/// Rewrites the operations on arrays in a plan. Instances before format 11 may lack the functions that this needs.
pub fn apply_array_rules(plan: LogicalPlan, schema: &dyn Schema) -> DfResult<LogicalPlan> {
    let has_format_11 = schema.supports_jsonb();
    let (mut has_array_column, mut has_search) = (false, false);
    plan.apply_deep(&mut |node| {
        has_array_column |=
            node.schema().fields().iter().any(|it| it.data_type().is_nested()) && has_rows_of_table(node);
        node.apply_exprs(&mut |expr| {
            has_search = has_search || expr.exists(&mut |part| Ok(search_operands(part).is_some()))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    let has_all_rules = has_array_column || has_format_11 && !schema.has_old_rules();
    let prints_as_cast = has_array_column || schema.supports_format_17() && schema.has_postgres_types();
    let rewrite = |expr: &Expr, columns: &DFSchema| rewrite(expr, columns, prints_as_cast);
    let plan = if has_all_rules { order_null_elements_last(rewrite_expressions(plan, &rewrite)?)? } else { plan };
    if has_search && (has_array_column || has_format_11) { rewrite_expressions(plan, &unless_null) } else { Ok(plan) }
}

fn has_rows_of_table(node: &LogicalPlan) -> bool {
    match node {
        // System tables are views, and the work table of a recursive query is temporary.
        LogicalPlan::TableScan(scan) => scan.source.table_type() == TableType::Base,
        // The input rows of RETURNING and ON CONFLICT count as stored too. Their row number column identifies them.
        LogicalPlan::SubqueryAlias(rows) => rows.schema.has_column_with_unqualified_name(ROW_NUMBER_COLUMN),
        _ => false,
    }
}

fn rewrite(expr: &Expr, schema: &DFSchema, prints_as_cast: bool) -> DfResult<Option<Expr>> {
    let is_array = |value: &Expr| value.get_type(schema).is_ok_and(|ty| dimensions_and_element_type(&ty).0 > 0);
    if let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr
        && matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq)
        && is_array(left)
        && is_array(right)
    {
        return Ok(Some(binary_expr(
            compare_arrays_function().call(vec![(**left).clone(), (**right).clone()]),
            *op,
            lit(0),
        )));
    }
    let Expr::ScalarFunction(call) = expr else { return Ok(None) };
    Ok(match (call.name(), &call.args[..]) {
        ("array_length", [_, _]) => Some(nullif(expr.clone(), cast(lit(0), expr.get_type(schema)?))),
        ("array_has_all", [array, sought]) if dimensions_and_element_type(&array.get_type(schema)?).0 == 1 => {
            Some(call.func.call(vec![without_nulls(array.clone()), sought.clone()]))
        }
        ("array_to_string", [array, rest @ ..]) => {
            let ty = array.get_type(schema)?;
            let (depth, element) = dimensions_and_element_type(&ty);
            let has_other_form = element.is_temporal() || element.is_floating() || element.is_binary();
            let may_lose_digit = matches!(element, DataType::Decimal128(DECIMAL_PRECISION_MAX, _));
            if depth != 1 || !(prints_as_cast && has_other_form || may_lose_digit) {
                return Ok(None);
            }
            let texts = rewrite_cast(array, &ty, &array_of(DataType::Utf8View, 1));
            texts.map(|texts| call.func.call([texts].into_iter().chain(rest.iter().cloned()).collect()))
        }
        _ => None,
    })
}

/// Returns the arrays of `@>`, `<@` or `&&`.
fn search_operands(expr: &Expr) -> Option<&[Expr]> {
    let Expr::ScalarFunction(call) = expr else { return None };
    matches!(call.name(), "array_has_all" | "array_has_any").then_some(&call.args)
}

/// Makes a search NULL if an array is NULL. DataFusion's searches ignore NULL arrays when a batch has no element to
/// look for.
fn unless_null(search: &Expr, _: &DFSchema) -> DfResult<Option<Expr>> {
    let Some([array, sought]) = search_operands(search) else { return Ok(None) };
    let mut count = 0;
    let is_too_large = search.exists(&mut |part| {
        count += usize::from(search_operands(part).is_some());
        Ok(count > NESTED_SEARCHES_MAX)
    })?;
    if is_too_large {
        let error = Error::new(Code::LimitExceeded, "the operators @>, <@ and && are nested too deeply");
        return Err(to_datafusion_error(error.with_hint("compute the inner ones in a subquery")));
    }
    when(array.clone().is_not_null().and(sought.clone().is_not_null()), search.clone()).end().map(Some)
}
