//! Functions in statements: each call gives way to what the function says, as views do.
//!
//! A function of one expression becomes that expression, and one that asks tables a subquery with the arguments in it.
//! There, a name in an argument could mean a column of the function's own tables: such a call is refused.

use crate::cluster::Schema;
use crate::front::change::{quoted, template};
use crate::front::ddl_column::nextval_of;
use crate::front::execute::Execution;
use crate::front::rights;
use crate::front::routine::body::{Body, Step};
use crate::front::routine::{arranged, calls_itself, names, parse, wrong_width};
use crate::front::statement::{Call, Statement};
use crate::front::views;
use crate::functions;
use crate::syntax::{Name, PUBLIC, fold, literal, plain_select};
use generics::walk::{self, Change};
use model::routine::{CALL_DEPTH_MAX, Language, Returns, Routine, RoutineKind};
use model::{Code, ColumnType, Error, Need, Result, Target};
use sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart, Query, Select,
    SelectItem, SetExpr, TableAlias, TableFactor,
};
use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

/// Functions that give another value each time.
const VOLATILE: [&str; 5] = ["random", "rand", "gen_random_uuid", "uuid", "nextval"];

/// How much may still be put in place of calls, those inside views included.
pub(in crate::front) struct Budget {
    calls: usize,
    /// Each body is parsed as often as it is called.
    bytes: usize,
    /// Parts of arguments, which are copied to each place that reads them.
    parts: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { calls: 1_000, bytes: 4 << 20, parts: 100_000 }
    }
}

/// Puts what functions say in place of their calls.
///
/// Errors: `NoSuchFunction`; `InvalidStatement` for a name that could be a column of the function's tables, `Argument`,
/// `LimitExceeded`.
pub(in crate::front) fn expand(tree: &mut impl walk::Tree, schema: &dyn Schema, budget: &mut Budget) -> Result<()> {
    walk::change(tree, &mut Expansion { schema, budget, depth: 0 })
}

/// The functions that a query calls, not those in their bodies.
pub(in crate::front) fn called(query: &Query, schema: &dyn Schema) -> Result<BTreeSet<Called>> {
    struct Finder<'a>(&'a dyn Schema, BTreeSet<Called>);
    impl Change for Finder<'_> {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Some((routine, _)) = call_in(expr, self.0) {
                self.1.insert(Called { name: routine.name.clone(), in_from: false });
            }
            Ok(())
        }

        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            if let Some((routine, ..)) = call_in_from(factor, self.0) {
                self.1.insert(Called { name: routine.name.clone(), in_from: true });
            }
            Ok(())
        }
    }
    let mut finder = Finder(schema, BTreeSet::new());
    if schema.has_routines() {
        walk::change(&mut query.clone(), &mut finder)?;
    }
    Ok(finder.1)
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::front) struct Called {
    pub name: String,
    pub in_from: bool,
}

fn function(name: &ObjectName, schema: &dyn Schema) -> Option<Arc<Routine>> {
    let name = match &name.0[..] {
        [ObjectNamePart::Identifier(name)] => name,
        [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(name)] if fold(schema).text == PUBLIC => name,
        _ => return None,
    };
    schema.routine(&fold(name).text).filter(|routine| routine.kind == RoutineKind::Function)
}

/// The function that an expression calls, and the arguments.
fn call_in<'e>(expr: &'e Expr, schema: &dyn Schema) -> Option<(Arc<Routine>, &'e [FunctionArg])> {
    let Expr::Function(call) = expr else { return None };
    let arguments = match &call.args {
        FunctionArguments::List(list) if list.clauses.is_empty() && list.duplicate_treatment.is_none() => {
            &list.args[..]
        }
        _ => return None,
    };
    if call.over.is_some() || call.filter.is_some() || !call.within_group.is_empty() {
        return None;
    }
    Some((function(&call.name, schema)?, arguments))
}

/// The same for what stands in FROM, with its alias.
fn call_in_from<'f>(
    factor: &'f TableFactor,
    schema: &dyn Schema,
) -> Option<(Arc<Routine>, &'f [FunctionArg], &'f Option<TableAlias>)> {
    match factor {
        TableFactor::Table { name, args: Some(arguments), alias, with_ordinality: false, .. } => {
            Some((function(name, schema)?, &arguments.args, alias))
        }
        TableFactor::Function { name, args, alias, .. } => Some((function(name, schema)?, args, alias)),
        _ => None,
    }
}

/// What the parser took for one of the users' functions has to be one.
fn check_name(expr: &Expr) -> Result<()> {
    let Expr::Function(call) = expr else { return Ok(()) };
    match &call.name.0[..] {
        [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(name)] if fold(schema).text == PUBLIC => {
            functions::check(&fold(name).text)
        }
        _ => Ok(()),
    }
}

struct Expansion<'a> {
    schema: &'a dyn Schema,
    budget: &'a mut Budget,
    /// Functions around the place.
    depth: usize,
}

impl Change for Expansion<'_> {
    /// A column that shows a call is called after the function.
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && let Some((routine, _)) = call_in(expr, self.schema)
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&routine.name) };
            }
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Some((routine, arguments)) = call_in(expr, self.schema) else { return check_name(expr) };
        let Returns::Value(ty) = routine.returns else {
            let message = format!("function \"{}\" returns rows, and stands where a value is needed", routine.name);
            return Err(Error::new(Code::InvalidStatement, message).with_hint("put it into FROM"));
        };
        let query = self.body(&routine, arguments)?;
        let value = match expression_of(&query) {
            Some(value) => value.clone(),
            None => Expr::Subquery(query),
        };
        *expr = cast(value, ty)?;
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let Some((routine, arguments, alias)) = call_in_from(factor, self.schema) else { return Ok(()) };
        let alias = alias.clone().unwrap_or_else(|| TableAlias {
            explicit: true,
            name: quoted(&routine.name),
            columns: Vec::new(),
            at: None,
        });
        let columns = match &routine.returns {
            Returns::Rows(columns) => columns.clone(),
            Returns::Value(ty) => vec![(fold(&alias.name).text, *ty)],
            Returns::Nothing => Vec::new(),
        };
        let subquery = with_columns(self.body(&routine, arguments)?, &columns)?;
        *factor = TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None };
        Ok(())
    }
}

impl Expansion<'_> {
    /// The function's query with the arguments in it, and without other functions but those of the arguments.
    fn body(&mut self, routine: &Routine, arguments: &[FunctionArg]) -> Result<Box<Query>> {
        let limit = |message: String| Err(Error::new(Code::LimitExceeded, message));
        if self.depth >= CALL_DEPTH_MAX {
            return limit(format!("functions call one another at most {CALL_DEPTH_MAX} deep"));
        }
        match (self.budget.calls.checked_sub(1), self.budget.bytes.checked_sub(routine.body.len())) {
            (Some(calls), Some(bytes)) => (self.budget.calls, self.budget.bytes) = (calls, bytes),
            _ => return limit("the functions that a statement calls are too many, or too long together".into()),
        }
        let call = Call { name: Name { text: routine.name.clone(), at: None }, arguments: given(routine, arguments)? };
        let mut values = Vec::with_capacity(routine.parameters.len());
        for (argument, parameter) in arranged(routine, &call.arguments)?.into_iter().zip(&routine.parameters) {
            let value = match (argument, &parameter.default) {
                (Some(argument), _) => argument.clone(),
                (None, Some(default)) => literal::expression(default),
                (None, None) => return Err(Error::internal("a parameter has no value")),
            };
            values.push(cast(value, parameter.ty)?);
        }
        // What an argument calls stands in it before it is judged.
        values.iter_mut().try_for_each(|value| walk::change(value, self))?;
        let mut query = definition(routine, self.schema)?;
        let reads_rows = expression_of(&query).is_none_or(has_subquery);
        if reads_rows {
            check_names(routine, &mut query, &mut values, self.schema)?;
        }
        self.depth += 1;
        walk::change(&mut query, self)?;
        self.depth -= 1;
        // No name of the statement's own can come between.
        views::walk_tables(&mut query, |factor, name| {
            views::qualify(factor, &name);
            Ok(())
        })?;
        fill(routine, &mut query, &values, reads_rows, &mut self.budget.parts)?;
        Ok(query)
    }
}

fn given(routine: &Routine, arguments: &[FunctionArg]) -> Result<Vec<(Option<Name>, Expr)>> {
    let one = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some((None, value.clone())),
        _ => None,
    };
    let wrong = || Error::new(Code::InvalidStatement, format!("function \"{}\" takes values", routine.name));
    arguments.iter().map(|argument| one(argument).ok_or_else(wrong)).collect()
}

/// The query that a function is, with `$1` for its first parameter.
///
/// Errors: `Unsupported` for any other body.
fn definition(routine: &Routine, schema: &dyn Schema) -> Result<Box<Query>> {
    let Body { mut variables, steps } = parse::parse_body(&routine.body, routine.language, &routine.parameters)?;
    variables.truncate(routine.parameters.len());
    let mut body = Body { variables, steps };
    names::bind(&mut body, &routine.name, schema)?;
    if let [Step::Statement { statement, into: None }] = &body.steps[..]
        && let Statement::Query(query) = &**statement
    {
        let hides_rows = routine.as_owner && matches!(routine.returns, Returns::Rows(_));
        return if hides_rows { views::behind_barrier(query.clone()) } else { Ok(query.clone()) };
    }
    let error = Error::new(Code::Unsupported, "a function that is anything but one query is not supported");
    Err(error.with_hint("write CREATE PROCEDURE, or one SELECT"))
}

/// The expression of a query that is nothing else.
fn expression_of(query: &Query) -> Option<&Expr> {
    let select = plain_select(query).filter(|_| query.limit_clause.is_none())?;
    if !select.from.is_empty() || select.selection.is_some() {
        return None;
    }
    match &select.projection[..] {
        [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }] => Some(expr),
        _ => None,
    }
}

/// `CAST((value) AS type)`
fn cast(value: Expr, ty: ColumnType) -> Result<Expr> {
    let mut template = template(&format!("SELECT CAST(NULL AS {ty})"))?;
    if let SetExpr::Select(select) = &mut *template.body
        && let Some(SelectItem::UnnamedExpr(mut cast)) = select.projection.pop()
        && let Expr::Cast { expr: inner, .. } = &mut cast
    {
        **inner = Expr::Nested(Box::new(value));
        return Ok(cast);
    }
    Err(Error::internal(format!("no value can be cast to {ty}")))
}

/// The query with these names and types of its columns.
fn with_columns(query: Box<Query>, columns: &[(String, ColumnType)]) -> Result<Box<Query>> {
    let item = |(at, (name, ty)): (usize, &(String, ColumnType))| format!("CAST(c{at} AS {ty}) AS {}", quoted(name));
    let items: Vec<String> = columns.iter().enumerate().map(item).collect();
    let inner: Vec<String> = (0..columns.len()).map(|at| format!("c{at}")).collect();
    let text = format!("SELECT {} FROM (SELECT 1) AS f({})", items.join(", "), inner.join(", "));
    let mut template = template(&text)?;
    let SetExpr::Select(select) = &mut *template.body else { return Err(Error::internal("a template is no SELECT")) };
    if let Some(TableFactor::Derived { subquery, .. }) = select.from.first_mut().map(|from| &mut from.relation) {
        *subquery = query;
    }
    Ok(template)
}

/// Refuses arguments with a name that the function's query could take for its own, and names in the query that only the
/// statement around could have: a column that is gone.
fn check_names(routine: &Routine, query: &mut Query, values: &mut [Expr], schema: &dyn Schema) -> Result<()> {
    struct Outer<'a>(&'a dyn Fn(&Ident, bool) -> Result<()>);
    impl Change for Outer<'_> {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            match &*expr {
                Expr::Identifier(name) => (self.0)(name, false),
                Expr::CompoundIdentifier(parts) => parts.first().map_or(Ok(()), |first| (self.0)(first, true)),
                _ => Ok(()),
            }
        }
    }
    let own = names::columns_in(query, schema)?;
    let is_own = |name: &str| own.contains(name) || name.starts_with("column");
    walk::change(
        query,
        &mut Outer(&|name, _| {
            let name = fold(name).text;
            if is_own(&name) {
                return Ok(());
            }
            let message = format!("function \"{}\" reads \"{name}\", which its tables do not have", routine.name);
            Err(Error::new(Code::NoSuchColumn, message).with_hint("CREATE OR REPLACE the function"))
        }),
    )?;
    let clashes = |name: &Ident, is_table: bool| {
        let name = fold(name).text;
        if !own.contains(&name) {
            return Ok(());
        }
        let message = format!("\"{name}\" in an argument could be one of function \"{}\" itself", routine.name);
        let hint = match is_table {
            true => "give the table another name with AS",
            false => "write the column with its table: t.name",
        };
        Err(Error::new(Code::InvalidStatement, message).with_hint(hint))
    };
    values.iter_mut().try_for_each(|value| walk::change(value, &mut Outer(&clashes)))
}

/// Puts arguments in place of the parameters.
///
/// Errors: `Unsupported` for one that gives another value each time and is computed several times; `LimitExceeded`.
fn fill(routine: &Routine, query: &mut Query, values: &[Expr], reads_rows: bool, parts_left: &mut usize) -> Result<()> {
    struct Filler<'a> {
        values: &'a [Expr],
        uses: Vec<usize>,
        parts: Vec<usize>,
        parts_left: &'a mut usize,
    }
    impl Change for Filler<'_> {
        // What is left in a place is not walked, so that placeholders in arguments stay.
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            let Expr::Value(value) = &*expr else { return Ok(()) };
            let ast::Value::Placeholder(name) = &value.value else { return Ok(()) };
            let at = name.strip_prefix('$').and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
            let Some((at, value)) = at.and_then(|at| Some((at, self.values.get(at)?))) else {
                return Err(Error::new(Code::Unsupported, "CURRENT_USER in a function is not supported")
                    .with_hint("make it a parameter"));
            };
            self.uses[at] += 1;
            *self.parts_left = self.parts_left.checked_sub(self.parts[at]).ok_or_else(|| {
                Error::new(Code::LimitExceeded, "the arguments of functions are too long, or read too often")
            })?;
            *expr = value.clone();
            Ok(())
        }
    }
    let parts = values.iter().map(parts_of).collect();
    let mut filler = Filler { values, uses: vec![0; values.len()], parts, parts_left };
    walk::change(query, &mut filler)?;
    for ((value, uses), parameter) in values.iter().zip(&filler.uses).zip(&routine.parameters) {
        if (*uses > 1 || reads_rows) && is_volatile(value) {
            let message = format!(
                "\"{}\" of function \"{}\" would have another value each time it is read",
                parameter.name, routine.name
            );
            return Err(Error::new(Code::Unsupported, message).with_hint("compute the argument in a subquery"));
        }
    }
    Ok(())
}

fn has_subquery(expr: &Expr) -> bool {
    struct Finder(bool);
    impl walk::Read for Finder {
        fn enter_query(&mut self, _: &Query) -> Result<()> {
            self.0 = true;
            Ok(())
        }
    }
    let mut finder = Finder(false);
    let _ = walk::read(expr, &mut finder);
    finder.0
}

/// How many expressions there are in one.
fn parts_of(expr: &Expr) -> usize {
    struct Counter(usize);
    impl walk::Read for Counter {
        fn enter_expr(&mut self, _: &Expr) -> Result<()> {
            self.0 += 1;
            Ok(())
        }
    }
    let mut counter = Counter(0);
    let _ = walk::read(expr, &mut counter);
    counter.0
}

fn is_volatile(value: &Expr) -> bool {
    struct Finder(bool);
    impl walk::Read for Finder {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            if let Expr::Function(call) = expr {
                let name = call.name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold(name).text);
                self.0 |= name.is_some_and(|name| VOLATILE.contains(&name.as_str())) || nextval_of(expr).is_some();
            }
            Ok(())
        }
    }
    let mut finder = Finder(false);
    let _ = walk::read(value, &mut finder);
    finder.0
}

impl Execution<'_> {
    /// A new function with the rights that it needs. The engine plans a call of it, and reads nothing.
    ///
    /// Errors: everything that is wrong with its body.
    pub(in crate::front) async fn checked_function(&self, routine: &Routine) -> Result<Routine> {
        if routine.language != Language::Sql {
            return Err(Error::new(Code::Unsupported, "functions in PL/pgSQL are not supported")
                .with_hint("write CREATE PROCEDURE, or one SELECT in LANGUAGE sql"));
        }
        let engine = &self.executor.engine;
        if functions::check(&routine.name).is_ok() {
            let message = format!("\"{}\" is a function of SQL", routine.name);
            return Err(Error::new(Code::AlreadyExists, message).with_hint("give yours another name"));
        }
        let schema = self.cluster.schema();
        let query = definition(routine, &*schema)?;
        if let Some(expr) = expression_of(&query) {
            check_rows(expr, &|name| engine.is_aggregate(name))?;
        }
        let needs = rights::needs(&Statement::Query(query), &*schema)?;
        check_calls(routine, &needs, &*schema)?;
        // Planning may compute subqueries.
        self.cluster.judge(&needs)?;
        let samples = routine.parameters.iter().map(|parameter| {
            let sample = literal::expression(&super::check::sample(parameter.ty));
            FunctionArg::Unnamed(FunctionArgExpr::Expr(sample))
        });
        let mut budget = Budget::default();
        let mut expansion = Expansion { schema: &*schema, budget: &mut budget, depth: 0 };
        let mut body = expansion.body(routine, &samples.collect::<Vec<_>>())?;
        views::expand(&mut body, &*schema)?;
        let found = engine.resolve(&*schema, &mut body.clone())?.len();
        let columns = match &routine.returns {
            Returns::Rows(columns) => columns.clone(),
            Returns::Value(ty) => vec![("value".into(), *ty)],
            Returns::Nothing => Vec::new(),
        };
        if found != columns.len() {
            return Err(wrong_width(found, columns.len()));
        }
        let probe = views::without_rows(&*with_columns(body, &columns)?)?;
        engine.query(self.cluster, self.input(probe)).await?;
        Ok(Routine { needs, ..routine.clone() })
    }
}

/// Refuses a function that calls itself through those that it calls: the schema may have the one that it replaces.
fn check_calls(routine: &Routine, needs: &[Need], schema: &dyn Schema) -> Result<()> {
    let names = |needs: &[Need]| -> Vec<String> {
        needs
            .iter()
            .filter_map(|need| if let Target::Routine(name) = &need.on { Some(name.clone()) } else { None })
            .collect()
    };
    let (mut left, mut seen) = (names(needs), HashSet::new());
    while let Some(name) = left.pop() {
        if name == routine.name {
            return Err(calls_itself("function", &name));
        }
        if let Some(called) = schema.routine(&name)
            && seen.insert(name)
        {
            left.extend(names(&called.needs));
        }
    }
    Ok(())
}

/// Refuses what is computed over rows, where the function's call has other rows around it than its text.
fn check_rows(expr: &Expr, is_aggregate: &dyn Fn(&str) -> bool) -> Result<()> {
    struct Finder<'a>(&'a dyn Fn(&str) -> bool);
    impl walk::Read for Finder<'_> {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            let Expr::Function(call) = expr else { return Ok(()) };
            let name = call.name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold(name).text);
            if call.over.is_some() || name.is_some_and(|name| (self.0)(&name)) {
                return Err(Error::new(Code::Unsupported, format!("{expr} in a function without FROM")));
            }
            Ok(())
        }
    }
    walk::read(expr, &mut Finder(is_aggregate))
}
