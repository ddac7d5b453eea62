//! Doubles the quotes within the names of a tree that is about to be printed.
//!
//! sqlparser takes a quote for escaped already if it follows another one or a backslash. Such a name would be read back
//! as another name, or as SQL. Its traversal does not visit names, so this file lists their places in the clauses that
//! the dialect accepts.

use crate::parts::join_constraint;
use crate::walk::RewritingVisitor;
use model::Result;
use sqlparser::ast::{
    ArrayElemTypeDef, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, JoinConstraint,
    NamedWindowDefinition, NamedWindowExpr, ObjectName, ObjectNamePart, Query, Select, SelectItem,
    SelectItemQualifiedWildcardKind, TableAlias, TableFactor, TableWithJoins, TypedString, WindowType,
};

pub(crate) struct NameEscaper;

impl RewritingVisitor for NameEscaper {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        query.with.iter_mut().flat_map(|with| &mut with.cte_tables).for_each(|cte| escape_alias(&mut cte.alias));
        query.locks.iter_mut().filter_map(|lock| lock.of.as_mut()).for_each(escape_parts);
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &mut select.projection {
            match item {
                SelectItem::ExprWithAlias { alias, .. } => escape(alias),
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                    escape_parts(name)
                }
                _ => {}
            }
        }
        for NamedWindowDefinition(name, window) in &mut select.named_window {
            escape(name);
            match window {
                NamedWindowExpr::NamedWindow(other) => escape(other),
                NamedWindowExpr::WindowSpec(window) => window.window_name.iter_mut().for_each(escape),
            }
        }
        select.from.iter_mut().for_each(escape_using);
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let alias = match factor {
            TableFactor::Table { name, args, alias, .. } => {
                escape_parts(name);
                args.iter_mut().flat_map(|list| &mut list.args).for_each(escape_argument);
                alias
            }
            TableFactor::Function { name, args, alias, .. } => {
                escape_parts(name);
                args.iter_mut().for_each(escape_argument);
                alias
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                escape_using(table_with_joins);
                alias
            }
            TableFactor::Derived { alias, .. } | TableFactor::UNNEST { alias, .. } => alias,
            _ => return Ok(()),
        };
        alias.iter_mut().for_each(escape_alias);
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            Expr::Identifier(name) | Expr::Named { name, .. } => escape(name),
            Expr::CompoundIdentifier(parts) => parts.iter_mut().for_each(escape),
            Expr::QualifiedWildcard(name, _) | Expr::Collate { collation: name, .. } => escape_parts(name),
            Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => escape_type(data_type),
            Expr::Function(call) => escape_call(call),
            _ => {}
        }
        Ok(())
    }
}

fn escape(name: &mut Ident) {
    if let Some(quote) = name.quote_style.filter(|quote| name.value.contains(*quote)) {
        name.value = name.value.replace(quote, &format!("{quote}{quote}"));
    }
}

fn escape_parts(name: &mut ObjectName) {
    for part in &mut name.0 {
        if let ObjectNamePart::Identifier(part) = part {
            escape(part);
        }
    }
}

fn escape_alias(alias: &mut TableAlias) {
    escape(&mut alias.name);
    for column in &mut alias.columns {
        escape(&mut column.name);
        column.data_type.iter_mut().for_each(escape_type);
    }
}

fn escape_type(ty: &mut DataType) {
    match ty {
        DataType::Custom(name, _) => escape_parts(name),
        DataType::Array(ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::AngleBracket(element)) => {
            escape_type(element)
        }
        _ => {}
    }
}

fn escape_call(call: &mut Function) {
    escape_parts(&mut call.name);
    if let FunctionArguments::List(list) = &mut call.args {
        list.args.iter_mut().for_each(escape_argument);
    }
    match &mut call.over {
        Some(WindowType::NamedWindow(name)) => escape(name),
        Some(WindowType::WindowSpec(window)) => window.window_name.iter_mut().for_each(escape),
        None => {}
    }
}

fn escape_argument(argument: &mut FunctionArg) {
    if let FunctionArg::Named { name, .. } = argument {
        escape(name);
    }
    let (FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } | FunctionArg::Unnamed(arg)) = argument;
    if let FunctionArgExpr::QualifiedWildcard(name) = arg {
        escape_parts(name);
    }
}

fn escape_using(from: &mut TableWithJoins) {
    for join in &mut from.joins {
        if let Some(JoinConstraint::Using(columns)) = join_constraint(&mut join.join_operator) {
            columns.iter_mut().for_each(escape_parts);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::dialect::PicodataDialect;
    use crate::parts::quoted_text;
    use crate::printing::to_sql;
    use proptest::prelude::*;
    use sqlparser::parser::Parser;

    /// Each `#` is the place of a name.
    const QUERY: &str = "WITH # (#) AS (SELECT 1 AS #) SELECT #, #.#, #.*, (#).#, #.#(#.*, # => 1), 1::#, \
        CAST(1 AS #.#[]), # COLLATE #, sum(1) OVER #, sum(1) OVER (# ORDER BY #) FROM #.# AS # (#) JOIN # USING (#), \
        (# LEFT JOIN # USING (#)) AS #, #(# => 1) AS # (# #), LATERAL #(#.*) AS #, unnest(#) AS # (#), \
        (SELECT 1) AS # WINDOW # AS (#) FOR UPDATE OF #";

    proptest! {
        #[test]
        fn any_name_is_read_back_in_every_place(name in r#"[a"'\\ ,-]{1,6}"#) {
            let parse = |text: &str| Parser::new(&PicodataDialect).try_with_sql(text).unwrap().parse_query().unwrap();
            let query = parse(&QUERY.replace('#', &quoted_text(&name)));
            prop_assert_eq!(parse(&to_sql(query.clone()).unwrap()), query);
        }
    }
}
