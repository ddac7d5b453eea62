//! Infers the catalog's types, such as `name` and `regclass`, and applies the rules that depend on them.
//!
//! In a plan their values are plain strings, integers and lists. Marks in the metadata of fields would not do:
//! DataFusion drops them in CASE and aggregates, and keeps them in casts. So this pass computes the types from the
//! leaves up. It runs only for a query that uses the catalog.
//!
//! | expression                                  | becomes                                       |
//! |---------------------------------------------|-----------------------------------------------|
//! | a `regclass` or a vector that becomes text  | the object's name; the elements with spaces   |
//! | a subscript or a position in a vector       | the same, counted from 0                      |
//! | a column of the result                      | the same with a type mark; names for `reg*`   |

use crate::plan::unnest::subquery_of;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchemaRef, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, Operator, Projection, TableScan, lit};
use generics::{Plan, Tree};
use model::{Code, Error};
use pgcatalog::functions::NAME_SUBSCRIPT;
use postgres::types::Type;
use sql_cluster::SystemColumns;
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::catalog::{Operation, QueryCatalog, type_mark};
use sql_functions::functions::catalog_values::arrow_type_of;
use sql_functions::functions::markers::{ARGUMENT_FUNCTION, UNTYPED_FUNCTION, WITH_ARGUMENTS_FUNCTION};
use sql_functions::functions::{arrays, json_build};
use sql_syntax::array_rows::{ARRAY_OR_EMPTY, NUMBERED_ROWS, numbered_field};
use sql_syntax::set_functions::{ANCESTORS_ARRAY, EXPANDED_ARRAY, EXPANDED_FIELDS, SUBSCRIPTS_ARRAY};
use std::sync::Arc;

/// The type of a value: None for one that its Arrow type describes, and `UNKNOWN` for NULL or a string literal.
type Inferred = Option<Type>;

/// Functions that print their arguments.
const PRINTING: [&str; 6] = ["array_to_string", "concat", "concat_ws", "format", "quote_literal", "quote_nullable"];
/// Functions whose result has the type of their first argument.
const LIKE_FIRST: [&str; 14] = [
    "any_value",
    "array_append",
    "array_concat",
    "array_distinct",
    "array_remove_all",
    "array_slice",
    "as_written",
    "first_value",
    "lag",
    "last_value",
    "lead",
    "nullif",
    ARGUMENT_FUNCTION,
    WITH_ARGUMENTS_FUNCTION,
];

/// Infers which expressions of a plan have types of the catalog, such as `regclass`, and rewrites their uses.
///
/// Errors: `Unsupported` for a slice of a vector; `WrongType` for a subscript of a string that is not a `name`.
pub fn infer_catalog_types(plan: LogicalPlan, catalog: &Arc<QueryCatalog>) -> DfResult<LogicalPlan> {
    if !catalog.is_used() {
        return Ok(plan);
    }
    let mut inference = Inference { catalog, outer: Vec::new(), work_tables: Vec::new(), subqueries: Vec::new() };
    let (plan, result) = inference.plan(plan)?;
    let columns = result.schema.iter().zip(result.types).map(|((table, field), ty)| {
        let column = Expr::Column(Column::new(table.cloned(), field.name()));
        let Some(ty) = ty.filter(|ty| *ty != Type::UNKNOWN && is_stored_as(*ty, field.data_type())) else {
            return column;
        };
        let value = if ty.is_vector() { column } else { inference.printed(column, Some(ty)) };
        value.alias_qualified_with_metadata(table.cloned(), field.name(), Some(FieldMetadata::from(type_mark(ty))))
    });
    Ok(LogicalPlan::Projection(Projection::try_new(columns.collect(), Arc::new(plan))?))
}

/// The columns of a node.
#[derive(Clone)]
struct Columns {
    schema: DFSchemaRef,
    types: Vec<Inferred>,
}

fn find<'a>(mut among: impl Iterator<Item = &'a Columns>, column: &Column) -> Inferred {
    among.find_map(|known| known.types.get(known.schema.maybe_index_of_column(column)?)).copied().flatten()
}

struct Inference<'a> {
    catalog: &'a Arc<QueryCatalog>,
    /// The columns that outer references can read, the innermost last.
    outer: Vec<Columns>,
    /// The recursive queries around the current node, by name.
    work_tables: Vec<(String, Vec<Inferred>)>,
    /// The subqueries of the current node, with the types of their first columns.
    subqueries: Vec<(Arc<LogicalPlan>, Inferred)>,
}

impl Inference<'_> {
    fn plan(&mut self, plan: LogicalPlan) -> DfResult<(LogicalPlan, Columns)> {
        let (depth, recursions) = (self.outer.len(), self.work_tables.len());
        let recursive = if let LogicalPlan::RecursiveQuery(query) = &plan { Some(query.name.clone()) } else { None };
        // An input is visible to the lateral inputs after it, and to the subqueries of this node.
        let plan = plan.map_children(&mut |input| {
            let (input, columns) = self.plan(input)?;
            self.work_tables.extend(recursive.clone().map(|name| (name, columns.types.clone())));
            self.outer.push(columns);
            Ok(Transformed::yes(input))
        })?;
        self.work_tables.truncate(recursions);
        let mut first_columns = Vec::new();
        let plan = plan.data.map_inner(&mut |subquery| {
            let (subquery, columns) = self.plan(subquery)?;
            if let LogicalPlan::Subquery(inner) = &subquery {
                first_columns.push((Arc::clone(&inner.subquery), columns.types.first().copied().flatten()));
            }
            Ok(Transformed::yes(subquery))
        })?;
        self.subqueries = first_columns;
        let inputs = self.outer.split_off(depth);
        let names = NamePreserver::new(&plan.data);
        let mut rewrite = |expr: Expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(&mut |part| self.rewrite(part, &inputs))?.update_data(|expr| name.restore(expr)))
        };
        let plan = plan.data.map_exprs(&mut |expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(&mut rewrite),
            expr => rewrite(expr),
        })?;
        let columns = Columns { schema: Arc::clone(plan.data.schema()), types: self.output_types(&plan.data, &inputs) };
        Ok((plan.data, columns))
    }

    fn output_types(&self, plan: &LogicalPlan, inputs: &[Columns]) -> Vec<Inferred> {
        let (schema, positions) = (plan.schema(), 0..plan.schema().fields().len());
        let at_position = |input: &Columns, at: usize| input.types.get(at).copied().flatten();
        let resolved = |ty: Inferred| ty.filter(|ty| *ty != Type::UNKNOWN);
        match (plan, inputs) {
            (LogicalPlan::TableScan(scan), _) => self.table_types(scan),
            (LogicalPlan::Projection(list), _) => list.expr.iter().map(|expr| self.type_of(expr, inputs)).collect(),
            (LogicalPlan::Values(values), _) => {
                let cells = |at| values.values.iter().filter_map(move |row: &Vec<Expr>| row.get(at));
                positions.map(|at| resolved(self.common_type_of(cells(at), inputs))).collect()
            }
            (LogicalPlan::Union(_), _) => {
                positions.map(|at| common_type(inputs.iter().map(|input| at_position(input, at)))).collect()
            }
            (
                LogicalPlan::SubqueryAlias(_) | LogicalPlan::Subquery(_) | LogicalPlan::RecursiveQuery(_),
                [first, ..],
            ) => positions.map(|at| resolved(at_position(first, at))).collect(),
            (LogicalPlan::Unnest(unnest), [input]) => {
                let of_source = |source: &usize| match unnest.list_type_columns.iter().any(|(at, _)| at == source) {
                    true => at_position(input, *source).and_then(element_type),
                    false => at_position(input, *source).filter(|_| !unnest.struct_type_columns.contains(source)),
                };
                unnest.dependency_indices.iter().map(of_source).collect()
            }
            _ => {
                let computed = match plan {
                    LogicalPlan::Aggregate(node) => node.group_expr.iter().chain(&node.aggr_expr).collect(),
                    LogicalPlan::Window(node) => node.window_expr.iter().collect(),
                    LogicalPlan::Distinct(Distinct::On(node)) => node.select_expr.iter().collect(),
                    _ => Vec::new(),
                };
                let named = |expr: &Expr| Some((self.type_of(expr, inputs)?, expr.qualified_name()));
                let computed: Vec<_> = computed.into_iter().filter_map(named).collect();
                let of_column = |column: Column| {
                    let own =
                        computed.iter().find(|(_, (table, name))| *name == column.name && *table == column.relation);
                    own.map(|(ty, _)| *ty).or_else(|| find(inputs.iter(), &column))
                };
                schema.columns().into_iter().map(of_column).collect()
            }
        }
    }

    fn table_types(&self, scan: &TableScan) -> Vec<Inferred> {
        let (name, in_schema) = (scan.table_name.table(), scan.table_name.schema());
        if let Some((_, types)) = self.work_tables.iter().rfind(|(known, _)| known == name && in_schema.is_none()) {
            return types.clone();
        }
        let schema = &self.catalog.schema;
        let (system, stored) = (in_schema.and_then(|of| schema.system_columns(of, name)), schema.table(name));
        let declared = |column: &str| match (system, &stored) {
            (Some(SystemColumns::Catalog(relation)), _) => {
                Some(relation.all_columns().find(|(known, _)| *known == column)?.1)
            }
            (None, Some(table)) => Some(Type::of_declared(&table.columns[table.column_position(column)?]).0),
            _ => None,
        };
        scan.projected_schema.fields().iter().map(|field| declared(field.name()).and_then(special)).collect()
    }

    fn type_of(&self, expr: &Expr, inputs: &[Columns]) -> Inferred {
        match expr {
            Expr::Alias(alias) => self.type_of(&alias.expr, inputs),
            Expr::Column(column) => find(inputs.iter(), column),
            Expr::OuterReferenceColumn(_, column) => find(self.outer.iter().rev(), column),
            Expr::Literal(ScalarValue::Null | ScalarValue::Utf8(_), _) => Some(Type::UNKNOWN),
            Expr::ScalarSubquery(_) => {
                let plan = &subquery_of(expr)?.subquery;
                self.subqueries.iter().find(|(known, _)| Arc::ptr_eq(known, plan))?.1
            }
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, result)| &**result);
                self.common_type_of(case.else_expr.as_deref().into_iter().chain(results), inputs)
            }
            Expr::ScalarFunction(call) => match Operation::of(&call.func) {
                Some(operation) => special(operation.result_type()),
                None => self.type_of_call(call.func.name(), &call.args, inputs),
            },
            Expr::AggregateFunction(call) => self.type_of_call(call.func.name(), &call.params.args, inputs),
            Expr::WindowFunction(call) => self.type_of_call(call.fun.name(), &call.params.args, inputs),
            _ => None,
        }
    }

    fn common_type_of<'e>(&self, values: impl Iterator<Item = &'e Expr>, inputs: &[Columns]) -> Inferred {
        common_type(values.map(|value| self.type_of(value, inputs))).filter(|ty| *ty != Type::UNKNOWN)
    }

    fn type_of_call(&self, name: &str, args: &[Expr], inputs: &[Columns]) -> Inferred {
        let first = || self.type_of(args.first()?, inputs).filter(|ty| *ty != Type::UNKNOWN);
        match name {
            UNTYPED_FUNCTION => Some(Type::UNKNOWN),
            ANCESTORS_ARRAY => Some(Type::REGCLASS_ARRAY),
            "coalesce" | "greatest" | "least" => self.common_type_of(args.iter(), inputs),
            "make_array" => self.common_type_of(args.iter(), inputs)?.array(),
            "array_agg" => first()?.array(),
            "array_element" => element_type(first()?),
            "min" | "max" => first().filter(|ty| is_oid(*ty)).map(|_| Type::OID),
            // A row of `unnest ... WITH ORDINALITY` counts as a value of the type of its first field.
            ARRAY_OR_EMPTY | NUMBERED_ROWS | EXPANDED_ARRAY => first(),
            "get_field" => {
                let field = args.get(1)?.as_literal()?.try_as_str()??;
                first().filter(|_| field == EXPANDED_FIELDS[0] || field == numbered_field(0))
            }
            name if LIKE_FIRST.contains(&name) => first(),
            _ => None,
        }
    }

    /// Converts a value that is not printed as its number, or as an array, to text or to an array of text.
    fn printed(&self, value: Expr, from: Inferred) -> Expr {
        let to = match from {
            Some(ty) if ty.is_oid_alias() || ty.is_vector() => Type::TEXT,
            Some(ty) if ty.element().is_some_and(Type::is_oid_alias) => Type::TEXT_ARRAY,
            _ => return value,
        };
        self.catalog.call(Operation::Cast { from, to }, vec![value])
    }

    fn rewrite(&self, mut expr: Expr, inputs: &[Columns]) -> DfResult<Transformed<Expr>> {
        let print_if = |value: &mut Expr, is_printed: &dyn Fn(Type) -> bool| {
            let ty = self.type_of(value, inputs).filter(|ty| is_printed(*ty));
            *value = self.printed(std::mem::take(value), ty);
        };
        match &mut expr {
            Expr::Cast(cast) => {
                let (depth, element) = arrays::dimensions_and_element_type(cast.field.data_type());
                print_if(&mut cast.expr, &|ty| element.is_string() && (depth == 0 || !ty.is_vector()));
            }
            Expr::BinaryExpr(binary) if binary.op == Operator::StringConcat => {
                print_if(&mut binary.left, &Type::is_oid_alias);
                print_if(&mut binary.right, &Type::is_oid_alias);
            }
            Expr::ScalarFunction(call) => {
                let name = call.func.name();
                if PRINTING.contains(&name) || json_build::converts_arguments_to_json(name) {
                    let takes_arrays = name == "array_to_string" || !PRINTING.contains(&name);
                    call.args.iter_mut().for_each(|arg| print_if(arg, &|ty| !takes_arrays || !ty.is_vector()));
                } else if let Some(other) = self.replacement_for_call(call, inputs)? {
                    return Ok(Transformed::yes(other));
                }
            }
            _ => return Ok(Transformed::no(expr)),
        }
        Ok(Transformed::yes(expr))
    }

    fn replacement_for_call(&self, call: &ScalarFunction, inputs: &[Columns]) -> DfResult<Option<Expr>> {
        let Some((first, rest)) = call.args.split_first() else { return Ok(None) };
        let from = || self.type_of(first, inputs);
        let bound = |operation| self.catalog.call(operation, call.args.clone());
        let vector = || from().filter(|ty| ty.is_vector());
        Ok(match (Operation::of(&call.func), call.func.name(), rest) {
            (Some(Operation::Cast { to, .. }), ..) => Some(bound(Operation::Cast { from: from(), to })),
            (Some(Operation::TypeOf(_)), ..) => {
                Some(bound(Operation::TypeOf(given_type(first).or_else(from).or_else(|| small_integer(first)))))
            }
            (Some(Operation::Call(called)), ..) if called.name == NAME_SUBSCRIPT.name && from() != Some(Type::NAME) => {
                let error = Error::new(Code::WrongType, "a string has no subscripts");
                return Err(to_datafusion_error(error.with_hint("use substr")));
            }
            (_, "array_element", [index]) => {
                vector().map(|_| call.func.call(vec![first.clone(), index.clone() + lit(1_i64)]))
            }
            (_, "array_position", [_]) => vector().map(|_| Expr::ScalarFunction(call.clone()) - lit(1_i64)),
            (_, "array_lower" | "array_upper" | SUBSCRIPTS_ARRAY, _) => vector().map(|ty| {
                let marked = self.catalog.call(Operation::Mark(ty), vec![first.clone()]);
                call.func.call([marked].into_iter().chain(rest.iter().cloned()).collect())
            }),
            (_, "array_slice" | "array_position" | "array_positions", _) if vector().is_some() => {
                let error = Error::new(Code::Unsupported, "slices of int2vector and oidvector are not supported");
                return Err(to_datafusion_error(error.with_hint("use unnest ... WITH ORDINALITY")));
            }
            _ => None,
        })
    }
}

/// Returns the type, unless an Arrow field is enough to identify it or, for an array, the type of its elements.
fn special(ty: Type) -> Inferred {
    let element = ty.element().filter(|_| ty.is_array()).unwrap_or(ty);
    let is_ordinary =
        element == Type::BPCHAR || element.column_type().is_some_and(|column| Type::of_column(column).0 == element);
    (!is_ordinary).then_some(ty)
}

fn element_type(array: Type) -> Inferred {
    special(array.element()?)
}

fn is_oid(ty: Type) -> bool {
    ty == Type::OID || ty.is_oid_alias()
}

/// Returns the type that the front end has inferred for the argument of `pg_typeof`.
fn given_type(argument: &Expr) -> Inferred {
    let Expr::ScalarFunction(call) = argument else { return None };
    if let Operation::Mark(ty) = Operation::of(&call.func)? { Some(ty) } else { None }
}

/// Returns INTEGER for a literal that fits in it, as PostgreSQL does. The engine reads every integer literal as a
/// BIGINT.
fn small_integer(expr: &Expr) -> Inferred {
    matches!(expr, Expr::Literal(ScalarValue::Int64(Some(number)), _) if i32::try_from(*number).is_ok())
        .then_some(Type::INT4)
}

/// As in PostgreSQL, the first value that has a type decides, unless it converts implicitly to a later one's type and
/// that does not convert back: an integer to an OID, and `"char"` to text.
fn common_type(types: impl Iterator<Item = Inferred>) -> Inferred {
    let combine = |known: Inferred, next: Inferred| match (known, next) {
        (_, Some(Type::UNKNOWN)) => known,
        (Some(Type::UNKNOWN | Type::CHAR), _) => next,
        (None, Some(ty)) if is_oid(ty) => next,
        _ => known,
    };
    types.reduce(combine).flatten()
}

/// Whether a column can hold the values of a type. It cannot if the branches of a CASE have another common type.
fn is_stored_as(ty: Type, column: &DataType) -> bool {
    let expected = arrow_type_of(ty);
    let ((depth, expected), (column_depth, column)) =
        (arrays::dimensions_and_element_type(&expected), arrays::dimensions_and_element_type(column));
    let is_alike = expected.is_integer() && column.is_integer() || expected.is_string() && column.is_string();
    depth == column_depth && (is_alike || column.is_null())
}
