//! Resolves calls of user-defined functions. The arguments are resolved in the caller's scope and the function's query
//! in an empty one, and only then are they combined. So neither can capture a name of the other.
//!
//! An argument that has the same value wherever it is evaluated replaces its parameter, so that it can select an index
//! or be a LIMIT. Any other argument stays in the caller's query, and `plan::semantics::shared_values` passes its
//! value:
//!
//! | call                                | as planned                                                        |
//! |-------------------------------------|-------------------------------------------------------------------|
//! | `twice(t.a)`                        | `2 * t.a`                                                         |
//! | `price(t.a)`                        | `(SELECT p.cost FROM p WHERE p.id = t.a)`                         |
//! | `price(max(t.a))`, `twice(random())` | `with_arguments(... argument(NULL, '1.1') ..., '1.1', max(t.a))` |
//! | `FROM f(random())`                  | the query, with a scalar subquery for the parameter: it runs once |
//!
//! A long argument that the function reads several times is passed too. Copies would grow exponentially with the depth
//! of nested calls.

use crate::plan::workarounds::outer_columns::UDF_RESULT_COLUMN_PREFIX;
use crate::resolve::Resolver;
use crate::resolve::from::{apply_alias, planner_table_name};
use crate::resolve::order::sort_columns_of;
use crate::resolve::outputs::OutputNaming;
use crate::resolve::scope::{QueryLevel, Relation, Scope};
use crate::rewrite::text;
use model::{Code, Error, Result};
use sql_functions::functions::markers::{ARGUMENT_FUNCTION, WITH_ARGUMENTS_FUNCTION};
use sql_functions::limits::depth;
use sql_syntax::call::{
    ExprRewriteHazards, FunctionCall, builtin_call, expression_of, parameter_position, substitute_parameters,
};
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, lateral_table_if, quoted, select};
use sql_syntax::walk;
use sqlparser::ast::{
    CastKind, DataType, ExactNumberInfo, Expr, ObjectNamePart, Query, SelectItem, TableAlias, TableFactor, Value,
};
use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The maximum number of expression nodes that copying one argument into a function's body may add.
const COPIED_PARTS_MAX: usize = 128;

impl Resolver<'_> {
    /// Resolves a call of a function that returns a single value.
    pub fn resolve_call(&mut self, call: FunctionCall) -> Result<Expr> {
        let FunctionCall { name, body, mut arguments } = call;
        self.resolve_exprs(&mut arguments)?;
        let names = ArgumentNames::of(&mut arguments)?;
        let column = column_name(&name, &arguments);
        let mut value = self.in_function(&name, &arguments, &names, |resolver| resolver.value_of(body, &column))?;
        let own = ExprRewriteHazards::of(&value, self.is_aggregate);
        if own.has_subquery {
            self.tables_to_rename.extend(names.qualifiers);
        }
        let aggregated = aggregated_parameters(&value, self.is_aggregate)?;
        let mut passed = Vec::new();
        for (at, argument) in arguments.iter_mut().enumerate() {
            let contents = ExprRewriteHazards::of(argument, self.is_aggregate);
            let is_aggregated_column = aggregated.contains(&at) && ArgumentNames::of(argument)?.reads_outer_column();
            // An aggregate makes the caller's query a grouped one, even if the function does not use the argument.
            let must_stay = contents.is_volatile || contents.returns_rows || contents.reads_other_rows;
            let copies = count_parts(&value, &|part| parameter_position(part) == Some(at))?.saturating_sub(1);
            // Passing a value to a subquery materializes the caller's rows, which a recursive term cannot do.
            let can_be_passed = !own.has_subquery || !self.is_in_recursive_term;
            let is_too_long = can_be_passed && copies * count_parts(argument, &|_| true)? > COPIED_PARTS_MAX;
            if must_stay || is_aggregated_column || is_too_long {
                let id = text(&format!("{}.{}", self.function_depth + 1, at + 1));
                let reference = builtin_call(ARGUMENT_FUNCTION, [null_like(argument), id.clone()]);
                passed.extend([id, std::mem::replace(argument, reference)]);
            }
        }
        self.substitute_arguments(&mut value, &arguments)?;
        Ok(match passed.is_empty() && !(own.has_subquery && own.is_volatile) {
            true => Expr::Nested(Box::new(value)),
            false => builtin_call(WITH_ARGUMENTS_FUNCTION, std::iter::once(value).chain(passed)),
        })
    }

    /// Resolves a call in FROM, which becomes a derived table. Returns None for any other table factor.
    pub fn resolve_call_in_from(&mut self, factor: &mut TableFactor, before: &mut Vec<Scope>) -> Result<Option<Scope>> {
        let TableFactor::Function { name, args, alias: table_alias, .. } = factor else { return Ok(None) };
        let Some(FunctionCall { name, mut body, mut arguments }) = FunctionCall::extract(name, args) else {
            return Ok(None);
        };
        let table_alias: Option<TableAlias> = table_alias.take();
        self.with_lateral_scope(before, |resolver| resolver.resolve_exprs(&mut arguments))?;
        self.check_no_aggregate_or_window("the arguments of a function in FROM", &arguments)?;
        let mut names = ArgumentNames::of(&mut arguments)?;
        for argument in &mut arguments {
            self.compute_once(argument, &name)?;
        }
        let beside: Vec<&Relation> = before.iter().flat_map(|scope| &scope.relations).collect();
        let is_lateral = beside.iter().any(|relation| names.qualifiers.contains(&relation.planned));
        names.tables.extend(beside.iter().map(|relation| relation.planned.clone()));
        let outputs = self
            .in_function(&name, &arguments, &names, |resolver| resolver.subquery(&mut body, OutputNaming::Original))?;
        self.tables_to_rename.extend(names.qualifiers);
        self.substitute_arguments(&mut body, &arguments)?;
        let shown = table_alias.as_ref().map_or(name, |alias| fold_case(&alias.name).text);
        let planned = self.unique_table_name(&shown, before);
        let columns = apply_alias(table_alias.as_ref(), outputs)?;
        let sorts = sort_columns_of(&mut body);
        *factor = lateral_table_if(is_lateral, *body, alias(&planned));
        Ok(Some(Scope::of(Relation::new(Some(shown), planned, columns).ordered(&sorts))))
    }

    /// Turns a volatile argument of a function in FROM into a scalar subquery, so that all its copies share one value.
    fn compute_once(&mut self, argument: &mut Expr, function: &str) -> Result<()> {
        let contents = ExprRewriteHazards::of(argument, self.is_aggregate);
        if !contents.is_volatile && !contents.returns_rows {
            return Ok(());
        }
        if ArgumentNames::of(argument)?.reads_outer_column() {
            let message = format!("an argument of function \"{function}\" in FROM is volatile and reads a column");
            let error = Error::new(Code::Unsupported, message);
            return Err(error.with_hint("compute the argument in a WITH query, and pass its column"));
        }
        self.once_count += 1;
        let item =
            SelectItem::ExprWithAlias { expr: argument.clone(), alias: quoted(&format!("__once_{}", self.once_count)) };
        *argument = Expr::Subquery(Box::new(select(vec![item], Vec::new(), None)));
        Ok(())
    }

    /// Resolves a part of a function's query. It cannot see the caller's names, and its tables are named differently
    /// from those of the caller and of the arguments.
    fn in_function<T>(
        &mut self,
        name: &str,
        arguments: &[Expr],
        names: &ArgumentNames,
        resolve: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let varying = arguments.iter().map(|argument| self.is_varying(argument)).collect::<Result<_>>()?;
        let of_caller = std::mem::replace(&mut self.varying_parameters, varying);
        let (levels, known) = (std::mem::take(&mut self.levels), self.hidden.len());
        self.hidden.extend(levels.iter().flat_map(QueryLevel::relations).map(|relation| relation.planned.clone()));
        self.hidden.extend(names.tables.iter().cloned());
        self.function_depth += 1;
        let resolved = resolve(self);
        self.function_depth -= 1;
        self.hidden.truncate(known);
        self.levels = levels;
        self.varying_parameters = of_caller;
        resolved.map_err(|error| error.with_subject(format_args!("function \"{name}\"")))
    }

    /// Whether the planner cannot reduce a resolved argument to a constant.
    fn is_varying(&self, argument: &Expr) -> Result<bool> {
        let contents = ExprRewriteHazards::of(argument, self.is_aggregate);
        Ok(contents.has_subquery
            || contents.has_interpreted_call
            || contents.is_volatile
            || contents.returns_rows
            || contents.reads_other_rows
            || count_parts(argument, &|part| matches!(part, Expr::CompoundIdentifier(_)))? > 0
            || self.reads_varying_parameter(argument)?)
    }

    /// Whether an expression in a function's query reads a parameter whose argument is not a constant.
    pub fn reads_varying_parameter(&self, expr: &Expr) -> Result<bool> {
        let is_varying = |at: usize| self.varying_parameters.get(at) == Some(&true);
        Ok(count_parts(expr, &|part| parameter_position(part).is_some_and(is_varying))? > 0)
    }

    /// Resolves a function's query to an expression. It stays a subquery unless it is one expression with one value.
    fn value_of(&mut self, mut body: Box<Query>, column: &str) -> Result<Expr> {
        let has_one_value = |expr: &&Expr| {
            let contents = ExprRewriteHazards::of(expr, self.is_aggregate);
            !contents.returns_rows && !contents.reads_other_rows
        };
        if let Some(mut value) = expression_of(&body).filter(has_one_value).cloned() {
            self.resolve_exprs(&mut value)?;
            return Ok(value);
        }
        self.subquery(&mut body, OutputNaming::Fixed(column))?;
        Ok(Expr::Subquery(body))
    }

    /// Replaces the parameters with resolved arguments.
    ///
    /// Errors: `LimitExceeded`.
    fn substitute_arguments(&mut self, body: &mut impl walk::Tree, arguments: &[Expr]) -> Result<()> {
        substitute_parameters(body, &mut |at| {
            let argument = arguments.get(at).ok_or_else(|| Error::internal("a parameter has no argument"))?;
            self.copies.take(argument, 1).map_err(|_| {
                Error::new(Code::LimitExceeded, "the arguments of functions are too long, or are used too many times")
            })?;
            Ok(argument.clone())
        })?;
        depth::check_depth(body)
    }
}

/// The planner's names of the tables that resolved arguments reference.
#[derive(Default)]
pub struct ArgumentNames {
    /// The tables and CTEs in the subqueries of a function call's arguments.
    tables: BTreeSet<String>,
    /// The tables whose columns the function call's arguments read.
    pub qualifiers: BTreeSet<String>,
}

impl ArgumentNames {
    pub fn of(arguments: &mut impl walk::Tree) -> Result<Self> {
        let mut names = Self::default();
        walk::change(arguments, &mut names)?;
        Ok(names)
    }

    pub fn reads_outer_column(&self) -> bool {
        !self.qualifiers.is_subset(&self.tables)
    }
}

impl walk::RewritingVisitor for ArgumentNames {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let defined = query.with.iter().flat_map(|with| &with.cte_tables);
        self.tables.extend(defined.map(|cte| fold_case(&cte.alias.name).text));
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        self.tables.extend(planner_table_name(factor));
        if let TableFactor::Table { name, .. } = factor {
            self.tables.extend(name.0.last().and_then(|part| part.as_ident()).map(|name| fold_case(name).text));
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::CompoundIdentifier(parts) = expr {
            self.qualifiers.extend(parts.first().map(|table| table.value.clone()));
        }
        Ok(())
    }
}

/// Returns the parameters in those aggregates of a resolved function that read no column, as in `sum(x)`. If a column
/// of the caller replaced `x`, SQL would make it an aggregate of the caller's query.
fn aggregated_parameters(value: &Expr, is_aggregate: &dyn Fn(&str) -> bool) -> Result<BTreeSet<usize>> {
    #[derive(Default)]
    struct Operands {
        parameters: Vec<usize>,
        has_column: bool,
    }
    impl walk::ReadingVisitor for Operands {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.has_column |= matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_));
            self.parameters.extend(parameter_position(expr));
            Ok(())
        }
    }
    struct Aggregates<'a>(&'a dyn Fn(&str) -> bool, BTreeSet<usize>);
    impl walk::ReadingVisitor for Aggregates<'_> {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            if let Expr::Function(function) = expr
                && let [ObjectNamePart::Identifier(name)] = &function.name.0[..]
                && function.over.is_none()
                && (self.0)(&fold_case(name).text)
            {
                let mut operands = Operands::default();
                walk::read(expr, &mut operands)?;
                if !operands.has_column {
                    self.1.extend(operands.parameters);
                }
            }
            Ok(())
        }
    }
    let mut aggregates = Aggregates(is_aggregate, BTreeSet::new());
    walk::read(value, &mut aggregates)?;
    Ok(aggregates.1)
}

/// Counts the subexpressions that satisfy a predicate, in subqueries too.
fn count_parts(expr: &Expr, is_counted: &dyn Fn(&Expr) -> bool) -> Result<usize> {
    struct Counter<'a>(&'a dyn Fn(&Expr) -> bool, usize);
    impl walk::ReadingVisitor for Counter<'_> {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.1 += usize::from((self.0)(expr));
            Ok(())
        }
    }
    let mut counter = Counter(is_counted, 0);
    walk::read(expr, &mut counter)?;
    Ok(counter.1)
}

/// Returns the column name for a call's subquery. The planner identifies subqueries by it, so only equal calls share
/// it.
fn column_name(function: &str, arguments: &[Expr]) -> String {
    let mut hasher = DefaultHasher::new();
    function.hash(&mut hasher);
    arguments.iter().for_each(|argument| argument.to_string().hash(&mut hasher));
    format!("{UDF_RESULT_COLUMN_PREFIX}{:x}", hasher.finish())
}

/// Returns a NULL of an argument's type. The SQL front end casts every argument except a decimal, whose digits are
/// determined later.
fn null_like(argument: &Expr) -> Expr {
    let data_type = match argument {
        Expr::Cast { data_type, .. } => data_type.clone(),
        _ => DataType::Decimal(ExactNumberInfo::PrecisionAndScale(38, 10)),
    };
    let null = Box::new(Expr::Value(Value::Null.into()));
    Expr::Cast { kind: CastKind::Cast, expr: null, data_type, array: false, format: None }
}
