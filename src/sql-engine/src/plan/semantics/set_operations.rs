//! Standard semantics for set operations: common column types, marked strings (CHAR(n), UUID, JSON), and the duplicate
//! counts of `INTERSECT ALL` and `EXCEPT ALL`.
//!
//! All inputs of a UNION also get its column names. When only one input remains, or a UNION is nested in another,
//! DataFusion reads inputs by these names, and can mistake a column of an underlying table for one that the input has
//! renamed.

use crate::plan::semantics::comparisons::{is_text, type_category};
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, JoinType, NullEquality, TableReference};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::type_coercion::binary::type_union_coercion;
use datafusion::logical_expr::{
    Distinct, Expr, ExprFunctionExt, Join, LogicalPlan, LogicalPlanBuilder, RecursiveQuery, Union, cast,
};
use generics::Tree;
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Error};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::dimensions_and_element_type;
use sql_functions::functions::ranks::row_number;
use sql_functions::functions::sort_keys::equality_key;
use sql_functions::functions::{convert, floats, trim_padding};
use sql_functions::types::{column_type_from_metadata, column_type_of};
use std::sync::Arc;

/// The maximum scale that a quoted constant gives its column.
const DIGITS_MAX: i8 = 30;
/// The column that numbers a row among its duplicates.
const OCCURRENCE: &str = "__occurrence";

/// Gives the columns of a UNION the same types, type marks and names in all inputs.
///
/// Errors: `WrongType` for incompatible types, such as a string and a number; `NoSuchColumn` if ORDER BY names a column
/// that only one input has (the planner adds it to that input).
pub fn coerce_union(union: Union) -> DfResult<Union> {
    let width = union.schema.fields().len();
    if union.inputs.iter().any(|input| input.schema().fields().len() != width) {
        let widest = union.inputs.iter().max_by_key(|input| input.schema().fields().len());
        let added = widest.and_then(|input| input.schema().fields().last()).map_or("", |field| field.name());
        let error = Error::new(Code::NoSuchColumn, format!("column \"{added}\" does not exist"));
        return Err(to_datafusion_error(
            error.with_hint("ORDER BY of a set operation can use only the columns of its result"),
        ));
    }
    let types = common_types(&union.inputs.iter().map(Arc::as_ref).collect::<Vec<_>>())?;
    // Rebuild the union, since its schema is not updated from its inputs.
    let named = union.schema.fields().iter().zip(types);
    let columns: Vec<TargetColumn> = named.map(|(field, common)| TargetColumn { name: field.name(), common }).collect();
    let inputs = union.inputs.iter().map(|input| project_to(input, &columns)).collect::<DfResult<Vec<_>>>()?;
    Union::try_new_with_loose_types(inputs)
}

/// The common type of a column across all inputs of a set operation.
struct CommonType {
    /// Whether the inputs' type marks differ, so that the column is a plain string.
    is_mixed: bool,
    /// The SQL type of a string column (UUID, JSON or CHAR(n)) that all inputs have or are converted to.
    mark: Option<ColumnType>,
    ty: Option<DataType>,
}

impl CommonType {
    /// Converts a column to the common type; None if it already has it.
    fn convert(&self, column: &Expr, field: &FieldRef) -> Option<Expr> {
        if let Some(mark) = self.mark.filter(|mark| column_type_from_metadata(field) != Some(*mark)) {
            let is_null = field.data_type().is_null();
            let text = if is_null { cast(column.clone(), DataType::Utf8View) } else { column.clone() };
            return Some(convert::convert_to(text, mark));
        }
        match (self.is_mixed, column_type_from_metadata(field), &self.ty) {
            (true, Some(ColumnType::Char { .. }), _) => Some(trim_padding(column.clone())),
            (true, Some(_), _) => Some(convert::convert_to(column.clone(), ColumnType::Text)),
            (_, _, Some(ty)) if ty != field.data_type() => Some(match column_type_of(ty) {
                Some(other) if is_text(field.data_type()) && !is_text(ty) => convert::convert_to(column.clone(), other),
                _ if dimensions_and_element_type(ty).1.is_floating() => {
                    floats::as_float(column.clone(), field.data_type(), ty)
                }
                _ => cast(column.clone(), ty.clone()),
            }),
            _ => None,
        }
    }
}

/// Returns the common type of each column. The inputs have the same number of columns.
///
/// Errors: `WrongType` for incompatible types, such as a string and a number.
fn common_types(inputs: &[&LogicalPlan]) -> DfResult<Vec<CommonType>> {
    let width = inputs.first().map_or(0, |input| input.schema().fields().len());
    (0..width).map(|at| common_type(inputs, at)).collect()
}

fn common_type(inputs: &[&LogicalPlan], at: usize) -> DfResult<CommonType> {
    let all: Vec<&FieldRef> = inputs.iter().map(|input| input.schema().field(at)).collect();
    let constants: Vec<Option<&str>> = inputs.iter().map(|input| quoted_constant(input, at)).collect();
    // Quoted constants and NULL take the type of the other inputs.
    let is_typed = |(field, constant): &(&&FieldRef, &Option<&str>)| constant.is_none() && !field.data_type().is_null();
    let typed: Vec<&FieldRef> = all.iter().zip(&constants).filter(is_typed).map(|(field, _)| *field).collect();
    let constants: Vec<&str> = constants.into_iter().flatten().collect();
    let fields = if typed.is_empty() { &all } else { &typed };
    if fields.iter().any(|f| is_text(f.data_type())) && fields.iter().any(|f| f.data_type().is_numeric()) {
        let message = format!("column {} of a set operation is a text on one side and a number on another", at + 1);
        return Err(to_datafusion_error(Error::new(Code::WrongType, message).with_hint("CAST one of them")));
    }
    let mut kinds = fields.iter().filter_map(|field| type_category(field.data_type()));
    if let Some(first) = kinds.next()
        && let Some(other) = kinds.find(|kind| *kind != first)
    {
        let message = format!("column {} of a set operation is a {first} on one side and a {other} on another", at + 1);
        return Err(to_datafusion_error(Error::new(Code::WrongType, message).with_hint("CAST one of them")));
    }
    let ty = floats::common_type_with_arrays(fields.iter().map(|field| field.data_type())).or_else(|| {
        let of_fields = fields.iter().map(|field| Some(field.data_type().clone()));
        of_fields.reduce(|a, b| type_union_coercion(&a?, &b?)).flatten()
    });
    let mark = column_type_from_metadata(fields[0]).filter(|mark| {
        fields.iter().all(|field| column_type_from_metadata(field) == Some(*mark))
            && constants.iter().all(|text| fits(text, *mark))
    });
    let is_mixed =
        mark.is_none() && all.iter().any(|field| column_type_from_metadata(field) != column_type_from_metadata(all[0]));
    Ok(CommonType { is_mixed, mark, ty: ty.map(|ty| with_digits(ty, &constants)) })
}

/// Whether a string constant fits the length of a CHAR(n) or VARCHAR(n); true for other types.
fn fits(text: &str, mark: ColumnType) -> bool {
    match mark {
        ColumnType::Char { length } | ColumnType::Varchar { length } => {
            text.trim_end_matches(' ').chars().count() <= length as usize
        }
        _ => true,
    }
}

/// Widens a decimal type to the scale of the constants.
fn with_digits(ty: DataType, constants: &[&str]) -> DataType {
    let DataType::Decimal128(_, scale) = ty else { return ty };
    let digits = constants.iter().filter_map(|text| i8::try_from(text.trim().split_once('.')?.1.len()).ok()).max();
    match digits {
        Some(digits) if (0..=DIGITS_MAX).contains(&digits) => {
            DataType::Decimal128(DECIMAL_PRECISION_MAX, scale.max(digits))
        }
        None if !constants.is_empty() => DataType::Decimal128(DECIMAL_PRECISION_MAX, scale),
        _ => ty,
    }
}

/// Returns the value of a column if it is a quoted constant.
fn quoted_constant(input: &LogicalPlan, at: usize) -> Option<&str> {
    match input {
        LogicalPlan::Distinct(Distinct::All(input)) => quoted_constant(input, at),
        LogicalPlan::Projection(projection) => {
            let mut expr = projection.expr.get(at)?;
            while let Expr::Alias(alias) = expr {
                expr = &alias.expr;
            }
            match expr {
                Expr::Literal(value, _) if is_text(&value.data_type()) => value.try_as_str().flatten(),
                _ => None,
            }
        }
        _ => None,
    }
}

/// Converts the inputs of INTERSECT or EXCEPT to common types. The planner uses the types of the first input.
///
/// Errors: as `common_types`.
pub fn coerce_intersect_or_except(join: Join) -> DfResult<Transformed<Join>> {
    if !is_set_operation(&join) || join.left.schema().fields().len() != join.right.schema().fields().len() {
        return Ok(Transformed::no(join));
    }
    let types = common_types(&[&join.left, &join.right])?;
    let (left, right) = (convert_input(&join.left, &types)?, convert_input(&join.right, &types)?);
    if !left.transformed && !right.transformed {
        return Ok(Transformed::no(join));
    }
    let on = row_keys(&left.data).into_iter().zip(row_keys(&right.data)).collect();
    let (left, right) = (Arc::new(left.data), Arc::new(right.data));
    let Join { filter, join_type, join_constraint, null_equality, null_aware, .. } = join;
    Join::try_new(left, right, on, filter, join_type, join_constraint, null_equality, null_aware).map(Transformed::yes)
}

/// Returns the expressions by which the rows of a plan are compared.
fn row_keys(plan: &LogicalPlan) -> Vec<Expr> {
    plan.schema().columns().into_iter().map(|column| equality_key(Expr::Column(column), plan.schema())).collect()
}

/// Converts the columns of an input to these types, keeping their names.
fn convert_input(input: &LogicalPlan, types: &[CommonType]) -> DfResult<Transformed<LogicalPlan>> {
    // Convert below DISTINCT, because different values may become equal.
    if let LogicalPlan::Distinct(Distinct::All(input)) = input {
        let input = convert_input(input, types)?;
        return Ok(input.update_data(|input| LogicalPlan::Distinct(Distinct::All(Arc::new(input)))));
    }
    let mut is_changed = false;
    let columns = input.schema().iter().zip(types).map(|((qualifier, field), common)| {
        let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
        let Some(other) = common.convert(&column, field) else { return column };
        is_changed = true;
        other.alias_qualified(qualifier.cloned(), field.name())
    });
    let columns: Vec<Expr> = columns.collect();
    if !is_changed {
        return Ok(Transformed::no(input.clone()));
    }
    LogicalPlanBuilder::from(input.clone()).project(columns)?.build().map(Transformed::yes)
}

/// The name and type that a column of a UNION must have in each input.
struct TargetColumn<'a> {
    name: &'a str,
    common: CommonType,
}

impl TargetColumn<'_> {
    fn convert(&self, qualifier: Option<&TableReference>, field: &FieldRef) -> Expr {
        let column = Expr::Column(Column::new(qualifier.cloned(), field.name()));
        match self.common.convert(&column, field) {
            Some(other) => other.alias(self.name),
            None if qualifier.is_none() && field.name() == self.name => column,
            None => column.alias(self.name),
        }
    }
}

/// Projects an input to these columns, unless it already has them.
fn project_to(input: &Arc<LogicalPlan>, columns: &[TargetColumn]) -> DfResult<Arc<LogicalPlan>> {
    let fields = input.schema().iter();
    let exprs: Vec<Expr> =
        fields.zip(columns).map(|((qualifier, field), wanted)| wanted.convert(qualifier, field)).collect();
    if exprs.iter().all(|expr| matches!(expr, Expr::Column(_))) {
        return Ok(input.clone());
    }
    LogicalPlanBuilder::from(input.as_ref().clone()).project(exprs)?.build().map(Arc::new)
}

/// Converts both terms of a recursive query to the column types of its work table. The planner took these from the
/// first term, before our rewrites.
pub fn coerce_recursive_query(mut query: RecursiveQuery) -> DfResult<RecursiveQuery> {
    let mut read_by = query.schema.clone();
    query.recursive_term.apply(&mut |node| {
        if let LogicalPlan::TableScan(scan) = node
            && scan.table_name.table() == query.name
        {
            read_by = scan.projected_schema.clone();
            return Ok(TreeNodeRecursion::Stop);
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    if read_by.fields().len() == query.schema.fields().len() {
        let named = query.schema.fields().iter().zip(read_by.fields());
        let wanted = named.map(|(named, read)| TargetColumn {
            name: named.name(),
            common: CommonType { is_mixed: false, mark: None, ty: Some(read.data_type().clone()) },
        });
        let columns: Vec<TargetColumn> = wanted.collect();
        let terms = [project_to(&query.static_term, &columns)?, project_to(&query.recursive_term, &columns)?];
        [query.static_term, query.recursive_term] = terms;
    }
    Ok(query)
}

/// Whether a join is an INTERSECT ALL or EXCEPT ALL. The planner builds them like the forms without ALL, but omits the
/// DISTINCT.
pub fn keeps_duplicates(join: &Join) -> bool {
    is_set_operation(join)
        && !matches!(&*join.left, LogicalPlan::Distinct(Distinct::All(_)))
        && !join.on.iter().any(|(left, _)| left.try_as_col().is_some_and(|column| column.name == OCCURRENCE))
}

/// Whether a join implements EXCEPT.
pub fn is_except(join: &Join) -> bool {
    is_set_operation(join) && join.join_type == JoinType::LeftAnti
}

/// Whether a join implements INTERSECT or EXCEPT.
fn is_set_operation(join: &Join) -> bool {
    matches!(join.join_type, JoinType::LeftSemi | JoinType::LeftAnti)
        && join.null_equality == NullEquality::NullEqualsNull
}

/// Makes a join respect duplicate counts: the n-th copy of a row on the left matches only its n-th copy on the right.
pub fn join_duplicates_one_to_one(join: Join) -> DfResult<LogicalPlan> {
    let columns = join.left.schema().columns();
    let (left_keys, right_keys) = join.on.iter().cloned().unzip();
    let (left, left_number) = number_duplicates(&join.left, left_keys)?;
    let (right, right_number) = number_duplicates(&join.right, right_keys)?;
    let mut on = join.on;
    on.push((Expr::Column(left_number), Expr::Column(right_number)));
    let joined = Join::try_new(
        Arc::new(left),
        Arc::new(right),
        on,
        join.filter,
        join.join_type,
        join.join_constraint,
        join.null_equality,
        join.null_aware,
    )?;
    let plan = LogicalPlanBuilder::from(LogicalPlan::Join(joined));
    plan.project(columns.into_iter().map(Expr::Column))?.build()
}

fn number_duplicates(input: &Arc<LogicalPlan>, keys: Vec<Expr>) -> DfResult<(LogicalPlan, Column)> {
    let number = row_number().partition_by(keys).build()?.alias(OCCURRENCE);
    let plan = LogicalPlanBuilder::from(input.as_ref().clone()).window(vec![number])?.build()?;
    Ok((plan, Column::new_unqualified(OCCURRENCE)))
}
