//! The name of an output that has no alias. That of a column or a function outlasts casts and CASE around it.

use crate::Catalog;
use crate::errors::unsupported;
use crate::expressions::{trim_function, without_parentheses};
use crate::relation::{Subquery, SubqueryKind};
use crate::scope::folded;
use model::Result;
use scalar::{Expr, Operation, Type};
use sql_syntax::types::{dimensions_and_element, user_type_name};
use sqlparser::ast::{self, AccessExpr};

pub fn output_name(written: &ast::Expr, bound: &Expr, subqueries: &[Subquery]) -> String {
    use ast::Expr as E;
    // A subquery that gives the name is in the last operand of all forms around it, or before its subscripts.
    let last_subquery = bound.nodes().filter_map(|node| match node.operation {
        Operation::Subquery(position) if subqueries[position].kind == SubqueryKind::Scalar => {
            Some(&subqueries[position])
        }
        _ => None,
    });
    own_name(written, last_subquery.last()).unwrap_or_else(|| match without_parentheses(written) {
        E::Collate { expr, .. } => output_name(expr, bound, subqueries),
        E::CompoundFieldAccess { root, .. } => output_name(root, bound, subqueries),
        // The bound tree does not show a domain.
        E::Cast { data_type, .. } => user_type_of(data_type).unwrap_or_else(|| type_name(&bound.ty)),
        E::TypedString(_) | E::Interval(_) => type_name(&bound.ty),
        E::Case { .. } => "case".into(),
        _ => sql_syntax::UNNAMED_COLUMN.into(),
    })
}

/// The parser reads the literal `mood 'ok'` as a column with an alias, and a column often has the name of its type.
pub fn refuse_literal_as_alias(item: &ast::SelectItem, catalog: &dyn Catalog) -> Result<()> {
    let ast::SelectItem::ExprWithAlias { expr, alias } = item else { return Ok(()) };
    let name = sql_syntax::possible_literal_type(expr, alias);
    let Some(name) = name.and_then(|name| catalog.type_in_search_path(&folded(name))) else { return Ok(()) };
    if matches!(catalog.user_type(&name), Some(Type::Enum(it)) if !it.labels.contains(&alias.value)) {
        return Ok(());
    }
    Err(unsupported("a literal after the name of an enum or a domain")
        .with_hint("write a cast, as in 'ok'::mood, or AS before an alias"))
}

fn type_name(ty: &Type) -> String {
    match ty.element().unwrap_or(ty) {
        Type::Enum(definition) => without_schema(&definition.name),
        other => format!("{:#}", other.without_modifier()),
    }
}

/// The name of an enum or a domain without its schema, or that of an array type such as `_int4`.
fn user_type_of(written: &ast::DataType) -> Option<String> {
    let ast::DataType::Custom(name, _) = dimensions_and_element(written).1 else { return None };
    let name = folded(name.0.last()?.as_ident()?);
    (name.starts_with('_') || user_type_name(written).is_some()).then(|| without_schema(&name))
}

fn without_schema(stored_name: &str) -> String {
    model::namespace::split_name(stored_name, |_| true).1.to_owned()
}

fn own_name(written: &ast::Expr, subquery: Option<&Subquery>) -> Option<String> {
    use ast::Expr as E;
    let keyword = match written {
        E::Identifier(name) => return Some(folded(name)),
        E::CompoundIdentifier(parts) => return parts.last().map(folded),
        E::Function(ast::Function { name, .. }) | E::QualifiedWildcard(name, _) => {
            return name.0.last()?.as_ident().map(folded);
        }
        E::CompoundFieldAccess { root, access_chain } => {
            let field =
                access_chain.iter().rev().find_map(|step| if let AccessExpr::Dot(it) = step { Some(it) } else { None });
            return own_name(field.unwrap_or(root), subquery);
        }
        E::Nested(expr) | E::Cast { expr, .. } | E::Collate { expr, .. } | E::Case { else_result: Some(expr), .. } => {
            return own_name(expr, subquery);
        }
        E::Subquery(_) => &subquery?.query.outputs.first()?.name,
        E::Exists { negated: false, .. } => "exists",
        E::Array(_) => "array",
        E::Tuple(_) => "row",
        E::AtTimeZone { .. } => "timezone",
        E::Extract { .. } => "extract",
        E::Ceil { .. } => "ceil",
        E::Floor { .. } => "floor",
        E::Position { .. } => "position",
        E::Overlay { .. } => "overlay",
        E::Substring { shorthand: true, .. } => "substr",
        E::Substring { .. } => "substring",
        E::Trim { trim_where, .. } => trim_function(*trim_where),
        E::IsNormalized { negated: false, .. } => "is_normalized",
        _ => return None,
    };
    Some(keyword.to_owned())
}
