//! Finds the JSON among the arguments of the functions that build JSON, so that it is embedded and not quoted.
//!
//! In a plan JSON is a string with a type mark, which the planner drops in CASE, `coalesce`, arrays and rows. So this
//! pass follows such values from the leaves up, and casts the arguments that have them to the type by which
//! `functions::json_build` knows JSON. No column changes its type.

use crate::plan::replace::{map_keeping_names, rewrite_expressions};
use crate::plan::unnest::subquery_of;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DFSchemaRef, ScalarValue};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Distinct, Expr, ExprSchemable, LogicalPlan, cast};
use generics::{Plan, Tree};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::arrays::{self, array_of, dimensions_and_element_type};
use sql_functions::functions::convert;
use sql_functions::functions::json_build::{JSON, converts_arguments_to_json, holds_json};
use sql_functions::functions::markers::{ARGUMENT_FUNCTION, WITH_ARGUMENTS_FUNCTION};
use sql_syntax::array_rows::{ARRAY_OR_EMPTY, NUMBERED_ROWS};
use std::sync::Arc;

/// Functions whose result is one of their arguments, or an array of them and of their elements.
const OF_ALL_ARGUMENTS: &str = "array_append array_concat array_prepend coalesce make_array nvl";
/// Functions whose result is their first argument, a part of it, or an array of its values.
const OF_FIRST_ARGUMENT: &str = "any_value array_agg array_agg_over array_distinct array_element array_remove_all \
    array_reverse array_slice as_written first_value last_value nth_value nullif only_row";

/// The contents of a value or, in an array, of its elements.
#[derive(Clone, Debug, PartialEq)]
enum Content {
    Json,
    /// JSON that is cast to text. Beside JSON, that is the conversion of a set operation to its common type.
    JsonText,
    /// NULL, an empty array, or a string literal that is valid JSON: it takes the type of the values beside it.
    Untyped,
    /// A placeholder of a cached plan, which may stand for such a literal.
    Placeholder,
    /// JSON beside a placeholder.
    Undecided,
    Row(Vec<Content>),
    Other,
}

impl Content {
    /// The contents of a value that is any one of these.
    fn common(all: impl Iterator<Item = Self>) -> Self {
        all.fold(Self::Untyped, |first, second| match (first, second) {
            (Self::Untyped, other) | (other, Self::Untyped) => other,
            (Self::Row(first), Self::Row(second)) => {
                Self::Row(first.into_iter().zip(second).map(|(a, b)| Self::common([a, b].into_iter())).collect())
            }
            (Self::Other | Self::Row(_), _) | (_, Self::Other | Self::Row(_)) => Self::Other,
            (first, second) if first == second => first,
            (Self::JsonText, Self::Placeholder) | (Self::Placeholder, Self::JsonText) => Self::JsonText,
            (Self::JsonText, other) | (other, Self::JsonText) => other,
            _ => Self::Undecided,
        })
    }

    fn field(&self, at: usize) -> Self {
        if let Self::Row(fields) = self { fields.get(at).cloned().unwrap_or(Self::Other) } else { Self::Other }
    }
}

/// Keeps the results of the old rules of stored expressions, in which a row becomes a JSON string with its text.
pub fn rows_to_texts(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    if !builds_json(&plan)? {
        return Ok(plan);
    }
    rewrite_expressions(plan, &|expr, schema| {
        let Expr::ScalarFunction(call) = expr else { return Ok(None) };
        if !converts_arguments_to_json(call.name()) {
            return Ok(None);
        }
        let printed = |value: &Expr| match value.get_type(schema).as_ref().map(dimensions_and_element_type) {
            Ok((depth, DataType::Struct(_))) => cast(value.clone(), array_of(DataType::Utf8View, depth)),
            _ => value.clone(),
        };
        let args: Vec<Expr> = call.args.iter().map(printed).collect();
        Ok((args != call.args).then(|| call.func.call(args)))
    })
}

/// Casts the arguments whose JSON has lost its mark. The type rules must have been applied, but not yet DataFusion's
/// coercion, whose casts would pass for those that make text of JSON.
///
/// Errors: `Unsupported` for a cached plan in which that depends on the value of a placeholder.
pub fn embed_json_arguments(plan: LogicalPlan) -> DfResult<LogicalPlan> {
    if !builds_json(&plan)? {
        return Ok(plan);
    }
    Inference::default().plan(plan).map(|(plan, _)| plan)
}

fn builds_json(plan: &LogicalPlan) -> DfResult<bool> {
    let is_builder = |part: &Expr| matches!(part, Expr::ScalarFunction(it) if converts_arguments_to_json(it.name()));
    let mut is_found = false;
    plan.apply_deep(&mut |node| {
        node.apply_exprs(&mut |expr| {
            is_found = is_found || expr.exists(&mut |part| Ok(is_builder(part)))?;
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    Ok(is_found)
}

/// The columns of a node.
struct Columns {
    schema: DFSchemaRef,
    contents: Vec<Content>,
}

impl Columns {
    fn at(&self, position: usize) -> Content {
        self.contents.get(position).cloned().unwrap_or(Content::Other)
    }
}

#[derive(Default)]
struct Inference {
    /// The columns that the current node can read: outer ones, and then those of its inputs.
    visible: Vec<Columns>,
    /// The subqueries of the current node, with the contents of their first columns.
    subqueries: Vec<(Arc<LogicalPlan>, Content)>,
}

impl Inference {
    fn plan(&mut self, plan: LogicalPlan) -> DfResult<(LogicalPlan, Columns)> {
        let depth = self.visible.len();
        let plan = plan.map_children(&mut |input| {
            let (input, columns) = self.plan(input)?;
            self.visible.push(columns);
            Ok(Transformed::yes(input))
        })?;
        let mut subqueries = Vec::new();
        let plan = plan.data.map_inner(&mut |subquery| {
            let (subquery, columns) = self.plan(subquery)?;
            if let LogicalPlan::Subquery(inner) = &subquery {
                subqueries.push((Arc::clone(&inner.subquery), columns.at(0)));
            }
            Ok(Transformed::yes(subquery))
        })?;
        self.subqueries = subqueries;
        let schema = merge_schema(&plan.data.inputs());
        let contents = self.output_contents(&plan.data, &self.visible[depth..], &schema);
        let mut embed = |part: Expr| self.embed(part, &schema).map(Transformed::yes);
        let plan = map_keeping_names(plan.data, &mut |expr| Ok(expr.transform_up(&mut embed)?.data))?;
        self.visible.truncate(depth);
        let columns = Columns { schema: Arc::clone(plan.schema()), contents };
        Ok((plan, columns))
    }

    fn output_contents(&self, plan: &LogicalPlan, inputs: &[Columns], schema: &DFSchema) -> Vec<Content> {
        let positions = 0..plan.schema().fields().len();
        match plan {
            LogicalPlan::Projection(list) => list.expr.iter().map(|expr| self.content(expr, schema)).collect(),
            LogicalPlan::Distinct(Distinct::On(list)) => {
                list.select_expr.iter().map(|expr| self.content(expr, schema)).collect()
            }
            LogicalPlan::Values(values) => {
                let cells = |at: usize| values.values.iter().filter_map(move |row| row.get(at));
                positions.map(|at| self.common_content(cells(at), schema)).collect()
            }
            LogicalPlan::Union(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Subquery(_) => {
                positions.map(|at| Content::common(inputs.iter().map(|input| input.at(at)))).collect()
            }
            LogicalPlan::Unnest(unnest) if unnest.struct_type_columns.is_empty() => {
                let of_source = |source: &usize| Content::common(inputs.iter().map(|input| input.at(*source)));
                unnest.dependency_indices.iter().map(of_source).collect()
            }
            _ => {
                let computed: Vec<&Expr> = match plan {
                    LogicalPlan::Aggregate(node) => node.group_expr.iter().chain(&node.aggr_expr).collect(),
                    LogicalPlan::Window(node) => node.window_expr.iter().collect(),
                    _ => Vec::new(),
                };
                let computed: Vec<_> = computed.into_iter().map(|expr| (expr.qualified_name(), expr)).collect();
                let of_column = |column: Column| {
                    let own = computed.iter().find(|((of, name), _)| *name == column.name && *of == column.relation);
                    match own {
                        Some((_, expr)) => self.content(expr, schema),
                        None if holds_json(&Expr::Column(column.clone()), plan.schema()) => Content::Json,
                        None => find(inputs, &column),
                    }
                };
                plan.schema().columns().into_iter().map(of_column).collect()
            }
        }
    }

    fn content(&self, expr: &Expr, schema: &DFSchema) -> Content {
        let inferred = match expr {
            Expr::Alias(alias) => return self.content(&alias.expr, schema),
            Expr::Column(column) | Expr::OuterReferenceColumn(_, column) => Some(find(&self.visible, column)),
            Expr::Literal(value, _) if is_untyped(value) => Some(Content::Untyped),
            Expr::Placeholder(_) => Some(Content::Placeholder),
            Expr::Cast(cast) => Some(self.converted_content(&cast.expr, expr, schema)),
            Expr::ScalarSubquery(_) => subquery_of(expr).and_then(|own| {
                let found = self.subqueries.iter().find(|(known, _)| Arc::ptr_eq(known, &own.subquery));
                found.map(|(_, content)| content.clone())
            }),
            Expr::Case(case) => {
                let results = case.when_then_expr.iter().map(|(_, result)| &**result);
                return self.common_content(results.chain(case.else_expr.as_deref()), schema);
            }
            Expr::ScalarFunction(call) => match (call.name(), call.args.first()) {
                (arrays::NAME | convert::NAME, Some(value)) => Some(self.converted_content(value, expr, schema)),
                ("make_array", _) => return self.common_content(call.args.iter(), schema),
                (name, _) => self.content_of_call(name, &call.args, schema),
            },
            Expr::AggregateFunction(call) => self.content_of_call(call.func.name(), &call.params.args, schema),
            Expr::WindowFunction(call) => self.content_of_call(call.fun.name(), &call.params.args, schema),
            _ => None,
        };
        if holds_json(expr, schema) { Content::Json } else { inferred.unwrap_or(Content::Other) }
    }

    /// The contents of `result`, which is a cast of `value`, unless that is a cast to JSON.
    fn converted_content(&self, value: &Expr, result: &Expr, schema: &DFSchema) -> Content {
        let Ok(ty) = result.get_type(schema) else { return Content::Other };
        match (self.content(value, schema), dimensions_and_element_type(&ty).1) {
            (row @ Content::Row(_), DataType::Struct(_)) => row,
            (Content::Json | Content::JsonText | Content::Undecided, _) => Content::JsonText,
            (same @ (Content::Untyped | Content::Placeholder), _) => same,
            _ => Content::Other,
        }
    }

    fn common_content<'e>(&self, values: impl Iterator<Item = &'e Expr>, schema: &DFSchema) -> Content {
        Content::common(values.map(|value| self.content(value, schema)))
    }

    fn content_of_call(&self, name: &str, args: &[Expr], schema: &DFSchema) -> Option<Content> {
        let of = |value: &Expr| self.content(value, schema);
        let is_among = |names: &str| names.split(' ').any(|known| known == name);
        Some(match (name, args) {
            ("struct" | NUMBERED_ROWS, _) => Content::Row(args.iter().map(of).collect()),
            ("named_struct", _) => Content::Row(args.iter().skip(1).step_by(2).map(of).collect()),
            ("get_field", [row, field]) => {
                let DataType::Struct(fields) = row.get_type(schema).ok()? else { return None };
                of(row).field(fields.find(field.as_literal()?.try_as_str()??)?.0)
            }
            ("lag" | "lead", _) => self.common_content(args.iter().step_by(2), schema),
            (ARRAY_OR_EMPTY | ARGUMENT_FUNCTION | WITH_ARGUMENTS_FUNCTION, [first, ..]) => of(first),
            (_, [first, ..]) if is_among(OF_FIRST_ARGUMENT) => of(first),
            _ if is_among(OF_ALL_ARGUMENTS) => self.common_content(args.iter(), schema),
            _ => return None,
        })
    }

    fn embed(&self, mut expr: Expr, schema: &DFSchema) -> DfResult<Expr> {
        if let Expr::ScalarFunction(call) = &mut expr
            && converts_arguments_to_json(call.name())
        {
            for value in &mut call.args {
                let Ok(given) = value.get_type(schema) else { continue };
                if *dimensions_and_element_type(&given).1 == JSON {
                    continue;
                }
                let wanted = type_with_json(&given, &self.content(value, schema))?;
                if wanted != given {
                    *value = cast(std::mem::take(value), wanted);
                }
            }
        }
        Ok(expr)
    }
}

fn find(among: &[Columns], column: &Column) -> Content {
    let found = among.iter().rev().find_map(|known| Some(known.at(known.schema.maybe_index_of_column(column)?)));
    found.unwrap_or(Content::Other)
}

fn is_untyped(literal: &ScalarValue) -> bool {
    match literal {
        _ if literal.is_null() => true,
        ScalarValue::List(lists) => lists.values().is_empty(),
        _ => literal.try_as_str().flatten().is_some_and(model::json::is_json),
    }
}

/// Returns the type in which exactly the strings that are JSON have the type `JSON`.
fn type_with_json(given: &DataType, content: &Content) -> DfResult<DataType> {
    let retyped = |field: &FieldRef, content: &Content| -> DfResult<Field> {
        Ok(field.as_ref().clone().with_data_type(type_with_json(field.data_type(), content)?))
    };
    Ok(match (given, content) {
        (DataType::List(item), _) => DataType::List(Arc::new(retyped(item, content)?)),
        (DataType::Struct(fields), _) => {
            let fields = fields.iter().enumerate().map(|(at, field)| retyped(field, &content.field(at)));
            DataType::Struct(fields.collect::<DfResult<Vec<Field>>>()?.into())
        }
        (_, Content::Undecided) => {
            return Err(to_datafusion_error(light::planner::unsupported("it has a string that may stand for JSON")));
        }
        (_, Content::Json) if given.is_string() => JSON,
        _ if *given == JSON => DataType::Utf8View,
        _ => given.clone(),
    })
}
