//! The syntax tree representation of a call to a user-defined function, passed from the front end to the engine.
//!
//! The front attaches the function's query to each call: `[call]."name"((query), argument, ...)`, with `:1`, `:2`, ...
//! for the parameters in the query. The query and the arguments stay apart until the engine has resolved the names of
//! each in its own scope. The dialect has no names in brackets, so no SQL text can contain such a call.

use crate::parts::quoted;
use crate::set_functions::returns_set;
use crate::walk;
use crate::{fold_case, interpreted, plain_select};
use model::Result;
use sqlparser::ast::{
    Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, ObjectName,
    ObjectNamePart, Query, SelectItem, TableAlias, TableFactor, Value,
};

/// `as_numeric(value, 'type')`: a number as a decimal with all its digits; any other value as a decimal of that type.
pub const AS_NUMERIC: &str = "as_numeric";
/// `cast_to_marked(value, 'type')`. Its result has no mark yet, because the planner wants equal marks in all rows of
/// VALUES.
pub const CAST_TO_MARKED: &str = "cast_to_marked";
/// `single_row_value(value, rows)`: the value if `rows` is at most 1, otherwise an error.
pub const SINGLE_ROW_FUNCTION: &str = "only_row";
pub const TYPE_OF: &str = "pg_typeof";
/// `with_type_23(value)`: the value, marked as one of the PostgreSQL type that has this OID.
pub const WITH_TYPE_PREFIX: &str = "with_type_";
/// `trim_padding(text)`: a text without the spaces at its end.
pub const TRIM_PADDING: &str = "trim_padding";

/// Functions that return a different value on each call. So do those of `server_functions`.
const VOLATILE: [&str; 4] = ["random", "rand", "gen_random_uuid", "uuid"];

/// A function's query and the arguments of one call.
pub struct FunctionCall {
    pub name: String,
    pub body: Box<Query>,
    /// One for each parameter, converted to its type.
    pub arguments: Vec<Expr>,
}

impl FunctionCall {
    /// The name and the argument list that represent the call in a tree.
    fn into_parts(self) -> (ObjectName, Vec<FunctionArg>) {
        let name = ObjectName::from(vec![Ident::with_quote('[', "call"), quoted(&self.name)]);
        (name, unnamed(std::iter::once(Expr::Subquery(self.body)).chain(self.arguments)))
    }

    pub fn into_expr(self) -> Expr {
        let (name, args) = self.into_parts();
        function(name, args)
    }

    pub fn into_table(self, alias: TableAlias) -> TableFactor {
        let (name, args) = self.into_parts();
        TableFactor::Function { lateral: false, name, args, with_ordinality: false, alias: Some(alias) }
    }

    /// Extracts the call from a function name and arguments. For any other function, returns None and leaves `args`
    /// intact.
    pub fn extract(name: &ObjectName, args: &mut Vec<FunctionArg>) -> Option<Self> {
        let name = called_function(name)?;
        let mut values = std::mem::take(args).into_iter().filter_map(|arg| match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
            _ => None,
        });
        let Expr::Subquery(body) = values.next()? else { return None };
        Some(Self { name, body, arguments: values.collect() })
    }

    /// Extracts the call from an expression built by `into_expr`.
    pub fn take_from(expr: &mut Expr) -> Option<Self> {
        let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else { return None };
        Self::extract(name, &mut list.args)
    }
}

/// The part of an expression after which its column is named, if that part is a call.
pub fn naming_part(mut expr: &Expr) -> &Expr {
    loop {
        expr = match expr {
            Expr::Nested(inner) | Expr::Cast { expr: inner, .. } | Expr::Collate { expr: inner, .. } => &**inner,
            Expr::Case { else_result: Some(inner), .. } => &**inner,
            _ => return expr,
        };
    }
}

fn called_function(name: &ObjectName) -> Option<String> {
    match &name.0[..] {
        [ObjectNamePart::Identifier(mark), ObjectNamePart::Identifier(name)] if mark.quote_style == Some('[') => {
            Some(name.value.clone())
        }
        _ => None,
    }
}

/// The function's query, if the expression is a call.
pub fn called_function_body(expr: &Expr) -> Option<&Query> {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else { return None };
    match list.args.first()? {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Subquery(body))) => called_function(name).map(|_| &**body),
        _ => None,
    }
}

/// The values of `ROW(...)`; None for any other expression.
pub fn row_values(expr: &Expr) -> Option<Vec<Expr>> {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else { return None };
    let [ObjectNamePart::Identifier(name)] = &name.0[..] else { return None };
    if name.quote_style.is_some() || !name.value.eq_ignore_ascii_case("row") {
        return None;
    }
    let value = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
        _ => None,
    };
    let values: Vec<Expr> = list.args.iter().map(value).collect::<Option<_>>()?;
    // A call can also have clauses, such as DISTINCT or OVER.
    (builtin_call(&name.value, values.clone()) == *expr).then_some(values)
}

/// A call of one of the engine's functions.
pub fn builtin_call(name: &str, args: impl IntoIterator<Item = Expr>) -> Expr {
    function(ObjectName::from(vec![Ident::new(name)]), unnamed(args))
}

pub(super) fn unnamed(values: impl IntoIterator<Item = Expr>) -> Vec<FunctionArg> {
    values.into_iter().map(|value| FunctionArg::Unnamed(FunctionArgExpr::Expr(value))).collect()
}

pub(super) fn function(name: ObjectName, args: Vec<FunctionArg>) -> Expr {
    Expr::Function(Function {
        name,
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// The placeholder of a function's parameter, by its position from 0.
pub fn parameter(at: usize) -> Value {
    Value::Placeholder(format!(":{}", at + 1))
}

/// Returns the parameter's position, if the expression is a function parameter.
pub fn parameter_position(expr: &Expr) -> Option<usize> {
    let Expr::Value(value) = expr else { return None };
    let Value::Placeholder(name) = &value.value else { return None };
    name.strip_prefix(':')?.parse::<usize>().ok()?.checked_sub(1)
}

/// Replaces each parameter in a function's query with what `value_of` returns for its position. The calls in the
/// query have to be replaced before: their queries have parameters of their own.
///
/// Errors: those of `value_of`.
pub fn substitute_parameters(
    body: &mut impl walk::Tree,
    value_of: &mut dyn FnMut(usize) -> Result<Expr>,
) -> Result<()> {
    struct Filler<'a>(&'a mut dyn FnMut(usize) -> Result<Expr>);
    impl walk::RewritingVisitor for Filler<'_> {
        // The value is not walked: parameters in it are those of the calling function.
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Some(at) = parameter_position(expr) {
                *expr = (self.0)(at)?;
            }
            Ok(())
        }
    }
    walk::change(body, &mut Filler(value_of))
}

/// The expression of a query that is `SELECT expression` and nothing else.
pub fn expression_of(query: &Query) -> Option<&Expr> {
    let select = plain_select(query).filter(|_| query.limit_clause.is_none())?;
    if !select.from.is_empty() || select.selection.is_some() {
        return None;
    }
    match &select.projection[..] {
        [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }] => Some(expr),
        _ => None,
    }
}

/// Properties of an expression that prevent copying it or moving it into a subquery.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExprRewriteHazards {
    /// Whether the expression or one of its subqueries calls a volatile function.
    pub is_volatile: bool,
    pub has_subquery: bool,
    /// A call of an interpreted function, which the planner cannot reduce to a constant.
    pub has_interpreted_call: bool,
    /// An aggregate or a window function over the rows of the query that the expression is part of.
    pub reads_other_rows: bool,
    /// A set-returning function outside of subqueries.
    pub returns_rows: bool,
}

impl ExprRewriteHazards {
    pub fn of(expr: &Expr, is_aggregate: &dyn Fn(&str) -> bool) -> Self {
        let mut reader = ContentsReader { is_aggregate, depth: 0, found: Self::default() };
        // This visitor never fails.
        walk::read(expr, &mut reader).unwrap_or_default();
        reader.found
    }
}

struct ContentsReader<'a> {
    is_aggregate: &'a dyn Fn(&str) -> bool,
    /// The number of enclosing subqueries.
    depth: usize,
    found: ExprRewriteHazards,
}

impl walk::ReadingVisitor for ContentsReader<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.depth += 1;
        self.found.has_subquery = true;
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let Expr::Function(function) = expr else { return Ok(()) };
        let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return Ok(()) };
        let name = fold_case(name).text;
        self.found.is_volatile |=
            VOLATILE.contains(&name.as_str()) || super::server_functions::effect_of(&name).is_some();
        self.found.is_volatile |= interpreted::is_volatile_call(&function.name);
        self.found.has_interpreted_call |= interpreted::is_call(&function.name);
        if self.depth == 0 {
            self.found.reads_other_rows |= function.over.is_some() || (self.is_aggregate)(&name);
            self.found.returns_rows |= returns_set(&name);
        }
        Ok(())
    }
}
