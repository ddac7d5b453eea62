//! Recognises the calls of user-defined functions in a syntax tree.
//!
//! Once `overloads` has chosen among the functions of a name, the call has the catalog's name of that function, behind
//! a mark in backquotes. The dialect has no such quotes, so no SQL text can contain the mark. Another mark lists
//! the overloads among which a stored expression may choose.

use model::Result;
use model::routine::{Routine, RoutineKind};
use sql_cluster::Schema;
use sql_syntax::functions;
use sql_syntax::parts::quoted;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart, Query, TableAlias,
    TableFactor,
};
use std::sync::Arc;

const CHOSEN_MARK: &str = "chosen";
const KEPT_MARK: &str = "kept";

/// A call of a user-defined function.
pub(crate) struct WrittenCall<'a> {
    /// The functions that the name can mean. There is at least one.
    pub functions: Vec<Arc<Routine>>,
    /// Whether the name alone tells the function's name in the catalog.
    pub is_chosen: bool,
    pub arguments: &'a [FunctionArg],
}

impl<'a> WrittenCall<'a> {
    pub fn of_expr(expr: &'a Expr, schema: &dyn Schema) -> Option<Self> {
        let (name, arguments) = call_in(expr)?;
        let mut call = Self::new(name, arguments, schema)?;
        if !call.is_aggregate() {
            return (!has_clauses(expr)).then_some(call);
        }
        if let [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)] = arguments {
            call.arguments = &[];
        }
        Some(call)
    }

    pub fn of_table(factor: &'a TableFactor, schema: &dyn Schema) -> Option<Self> {
        let (name, arguments) = call_in_from(factor)?;
        Self::new(name, arguments, schema)
    }

    fn new(name: &ObjectName, arguments: &'a [FunctionArg], schema: &dyn Schema) -> Option<Self> {
        if let Some(chosen) = marked(name, CHOSEN_MARK) {
            return Some(Self { functions: vec![schema.routine(chosen)?], is_chosen: true, arguments });
        }
        if let Some(functions) = kept_functions(name, schema) {
            return (!functions.is_empty()).then_some(Self { functions, is_chosen: false, arguments });
        }
        let mut functions = schema.routines_named(&sql_name(name)?);
        functions.retain(|routine| routine.kind != RoutineKind::Procedure);
        let is_chosen = functions.len() == 1 && functions.iter().all(|function| function.overloads.is_none());
        (!functions.is_empty()).then_some(Self { functions, is_chosen, arguments })
    }

    /// The routines of a name are either all aggregates, or none.
    pub fn is_aggregate(&self) -> bool {
        self.functions.iter().any(|function| function.kind == RoutineKind::Aggregate)
    }

    pub fn sql_name(&self) -> &str {
        self.functions.first().map_or("", |function| function.sql_name())
    }
}

/// The users' functions that a call with this name can mean.
pub(crate) fn functions_named(name: &ObjectName, schema: &dyn Schema) -> Option<WrittenCall<'static>> {
    WrittenCall::new(name, &[], schema)
}

/// The name and the arguments of an expression that may call a user-defined function.
fn call_in(expr: &Expr) -> Option<(&ObjectName, &[FunctionArg])> {
    let Expr::Function(call) = expr else { return None };
    let FunctionArguments::List(list) = &call.args else { return None };
    // The parser qualifies every call that may be user-defined. So an unqualified one means the engine's function, even
    // if a user-defined function has the same name.
    (call.name.0.len() > 1).then_some((&call.name, &list.args[..]))
}

/// Whether a call has a clause that only aggregates and window functions take.
fn has_clauses(expr: &Expr) -> bool {
    let Expr::Function(call) = expr else { return false };
    let FunctionArguments::List(list) = &call.args else { return false };
    !list.clauses.is_empty()
        || list.duplicate_treatment.is_some()
        || call.over.is_some()
        || call.filter.is_some()
        || !call.within_group.is_empty()
}

/// Like `call_in`, for an item of FROM.
fn call_in_from(factor: &TableFactor) -> Option<(&ObjectName, &[FunctionArg])> {
    match factor {
        TableFactor::Table { name, args: Some(arguments), .. } => Some((name, &arguments.args[..])),
        TableFactor::Function { name, args, .. } => Some((name, &args[..])),
        _ => None,
    }
}

/// The name under which the schema has the functions of a call; None for a built-in function.
fn sql_name(name: &ObjectName) -> Option<String> {
    match &name.0[..] {
        [ObjectNamePart::Identifier(name)] => {
            Some(fold_case(name).text).filter(|it| !functions::is_callable_by_users(it))
        }
        [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(name)] => {
            (fold_case(schema).text == PUBLIC_SCHEMA).then(|| fold_case(name).text)
        }
        _ => None,
    }
}

/// The name by which SQL text calls a function, whatever built-in function has it too.
pub(super) fn qualified_name(function: &Routine) -> ObjectName {
    ObjectName::from(vec![quoted(PUBLIC_SCHEMA), quoted(function.sql_name())])
}

/// The name of a call that means this function and no other.
pub(super) fn chosen_name(function: &Routine) -> ObjectName {
    with_mark(CHOSEN_MARK, &function.name)
}

pub(super) fn with_mark(mark: &str, name: &str) -> ObjectName {
    ObjectName::from(vec![Ident::with_quote('`', mark), quoted(name)])
}

/// The inverse of `with_mark`.
pub(super) fn marked<'n>(name: &'n ObjectName, mark: &str) -> Option<&'n str> {
    let [ObjectNamePart::Identifier(first), ObjectNamePart::Identifier(name)] = &name.0[..] else { return None };
    (first.quote_style == Some('`') && first.value == mark).then_some(name.value.as_str())
}

/// Limits the calls in a stored expression to the functions that it was created with, whose names in the catalog
/// `is_kept` accepts. Otherwise anyone who may create an overload could have it run as the users of the expression.
pub(crate) fn keep_functions(
    tree: &mut impl walk::Tree,
    is_kept: &dyn Fn(&str) -> bool,
    schema: &dyn Schema,
) -> Result<()> {
    walk::change(tree, &mut Keeper { is_kept, schema })?;
    if schema.uses_binder() && schema.has_routines() {
        super::binder_functions::pin(tree, is_kept, schema)
    } else {
        Ok(())
    }
}

struct Keeper<'a> {
    is_kept: &'a dyn Fn(&str) -> bool,
    schema: &'a dyn Schema,
}

impl Keeper<'_> {
    fn kept_name(&self, call: Option<WrittenCall<'_>>) -> Option<ObjectName> {
        let mut functions = call?.functions;
        functions.retain(|function| (self.is_kept)(&function.name));
        match &functions[..] {
            [] => None,
            [only] => Some(chosen_name(only)),
            several => {
                let mut parts = vec![Ident::with_quote('`', KEPT_MARK)];
                parts.extend(several.iter().map(|function| quoted(&function.name)));
                Some(ObjectName::from(parts))
            }
        }
    }
}

impl RewritingVisitor for Keeper<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let (Some(name), Expr::Function(call)) = (self.kept_name(WrittenCall::of_expr(expr, self.schema)), expr) {
            call.name = name;
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let name = self.kept_name(WrittenCall::of_table(factor, self.schema));
        if let Some((name, table)) = name.zip(TableCall::of(factor)) {
            *table.name = name;
        }
        Ok(())
    }
}

/// The functions that `keep_functions` has listed in a name; None for any other name.
fn kept_functions(name: &ObjectName, schema: &dyn Schema) -> Option<Vec<Arc<Routine>>> {
    let mut parts = name.0.iter().filter_map(ObjectNamePart::as_ident);
    let mark = parts.next()?;
    let is_marked = mark.quote_style == Some('`') && mark.value == KEPT_MARK;
    is_marked.then(|| parts.filter_map(|part| schema.routine(&part.value)).collect())
}

/// The parts of a call in FROM around its arguments.
pub(crate) struct TableCall<'a> {
    pub name: &'a mut ObjectName,
    pub alias: &'a mut Option<TableAlias>,
    pub has_ordinality: bool,
}

impl<'a> TableCall<'a> {
    pub fn of(factor: &'a mut TableFactor) -> Option<Self> {
        match factor {
            TableFactor::Table { name, args: Some(_), alias, with_ordinality, .. }
            | TableFactor::Function { name, alias, with_ordinality, .. } => {
                Some(Self { name, alias, has_ordinality: *with_ordinality })
            }
            _ => None,
        }
    }
}

/// The arguments of a call in FROM that may be that of a user-defined function.
pub(crate) fn arguments_in_from(factor: &mut TableFactor) -> Vec<&mut Expr> {
    let arguments = match factor {
        TableFactor::Table { name, args: Some(arguments), .. } if sql_name(name).is_some() => &mut arguments.args,
        TableFactor::Function { name, args, .. } if sql_name(name).is_some() => args,
        _ => return Vec::new(),
    };
    let values = arguments.iter_mut().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value))
        | FunctionArg::Named { arg: FunctionArgExpr::Expr(value), .. } => Some(value),
        _ => None,
    });
    values.collect()
}

/// Whether a query calls a function of this name, which need not exist yet.
pub(crate) fn calls_name(query: &mut Query, name: &str) -> Result<bool> {
    struct Names(Vec<String>);
    impl RewritingVisitor for Names {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            self.0.extend(call_in(expr).and_then(|(name, _)| sql_name(name)));
            Ok(())
        }

        fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
            self.0.extend(call_in_from(factor).and_then(|(name, _)| sql_name(name)));
            Ok(())
        }
    }
    let mut names = Names(Vec::new());
    walk::change(query, &mut names)?;
    Ok(names.0.iter().any(|called| called == name))
}
