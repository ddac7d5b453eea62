//! The columns that RETURNING reads besides those of the changed table: those of FROM and USING, and `xmax` in an
//! INSERT, by which clients tell updated rows from inserted ones.

use crate::statement::{Delete, Statement, Update};
use model::{Result, Table, Value};
use sql_cluster::Schema;
use sql_syntax::parts::{self, quoted};
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    AccessExpr, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName, Query, SelectItem,
    SelectItemQualifiedWildcardKind, SetExpr,
};
use std::collections::BTreeSet;
use std::ptr;

const XMAX: &str = "xmax";
const WILDCARD: &str = "*";
/// The relation of the columns that are written without a table.
const UNQUALIFIED: &str = "__unqualified";

/// A column of RETURNING that the changed table does not have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExtraColumn {
    pub relation: Option<String>,
    pub name: String,
}

impl ExtraColumn {
    /// Finds such columns outside the subqueries of a list, for a table that the statement calls `qualifier`.
    /// Without the table's definition, only names that are written with another table count.
    pub fn find_all(items: &[SelectItem], table: Option<&Table>, qualifier: &str) -> Vec<Self> {
        let mut finder = Finder { table, qualifier, depth: 0, parts: BTreeSet::new(), found: BTreeSet::new() };
        // The visitor never fails.
        items.iter().try_for_each(|item| walk::read(item, &mut finder)).unwrap_or_default();
        // A bare name finds the column that is also written with its table.
        let has_table = |name: &str| finder.found.iter().any(|it| it.relation.is_some() && it.name == name);
        finder.found.iter().filter(|it| it.relation.is_some() || !has_table(&it.name)).cloned().collect()
    }

    /// Whether it stands for the whole row of its relation.
    pub fn is_wildcard(&self) -> bool {
        self.name == WILDCARD
    }

    pub fn is_xmax(&self) -> bool {
        self.relation.is_none() && self.name == XMAX
    }

    /// The column as the statement's own query reads it.
    pub fn to_expr(&self) -> Expr {
        match &self.relation {
            Some(relation) => parts::column(relation, &self.name),
            None => Expr::Identifier(quoted(&self.name)),
        }
    }

    pub fn relation_name(&self) -> &str {
        self.relation.as_deref().unwrap_or(UNQUALIFIED)
    }
}

struct Finder<'a> {
    table: Option<&'a Table>,
    qualifier: &'a str,
    /// The number of enclosing subqueries.
    depth: usize,
    /// The addresses of the identifiers that are only parts of longer names.
    parts: BTreeSet<*const Expr>,
    found: BTreeSet<ExtraColumn>,
}

impl ReadingVisitor for Finder<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let (relation, name) = match expr {
            Expr::Identifier(_) if self.parts.remove(&ptr::from_ref(expr)) => return Ok(()),
            // In `to_json(other.*)` the wildcard is a whole row.
            Expr::Function(Function { args: FunctionArguments::List(list), .. }) if self.depth == 0 => {
                for argument in &list.args {
                    if let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) = argument
                        && let Some(name) = name.0.last().and_then(|part| part.as_ident()).map(|it| fold_case(it).text)
                        && name != self.qualifier
                    {
                        self.found.insert(ExtraColumn { relation: Some(name), name: WILDCARD.to_owned() });
                    }
                }
                return Ok(());
            }
            Expr::CompoundFieldAccess { root, access_chain } => {
                let fields =
                    access_chain.iter().filter_map(|it| if let AccessExpr::Dot(it) = it { Some(it) } else { None });
                self.parts.extend(fields.map(ptr::from_ref));
                // The parser reads `t.c[1]` as a field of `t`.
                let (Expr::Identifier(relation), Some(AccessExpr::Dot(Expr::Identifier(name)))) =
                    (&**root, access_chain.first())
                else {
                    return Ok(());
                };
                self.parts.insert(ptr::from_ref(&**root));
                (Some(fold_case(relation).text), fold_case(name).text)
            }
            Expr::Identifier(name) => (None, fold_case(name).text),
            Expr::CompoundIdentifier(names) => match &names[..] {
                [relation, name] => (Some(fold_case(relation).text), fold_case(name).text),
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        let first = relation.as_deref().unwrap_or(&name);
        let is_own = relation.is_none() && self.table.is_none_or(|table| table.column_position(&name).is_some());
        if self.depth == 0 && first != self.qualifier && !is_own {
            self.found.insert(ExtraColumn { relation, name });
        }
        Ok(())
    }
}

/// Builds `relation.*`.
pub(crate) fn wildcard_of(relation: &str) -> SelectItem {
    let name = ObjectName::from(vec![quoted(relation)]);
    SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), Default::default())
}

/// Whether an item of RETURNING stands for columns of FROM or USING, if the statement has any.
pub(crate) fn is_joined_wildcard(item: &SelectItem, qualifier: &str, schema: &dyn Schema) -> bool {
    match item {
        _ if !schema.uses_binder() => false,
        SelectItem::Wildcard(_) => schema.dialect().is_some_and(|dialect| !dialect.omits_joined_columns),
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
            name.0.last().and_then(|part| part.as_ident()).is_some_and(|name| fold_case(name).text != qualifier)
        }
        _ => false,
    }
}

/// Whether the RETURNING of an UPDATE or a DELETE has a wildcard that stands for columns of FROM or USING.
pub(crate) fn has_joined_wildcard(statement: &Statement, schema: &dyn Schema) -> bool {
    let (Statement::Update(Update { table, alias, from: others, returning, .. })
    | Statement::Delete(Delete { table, alias, using: others, returning, .. })) = statement
    else {
        return false;
    };
    let qualifier = &alias.as_ref().unwrap_or(table).text;
    !others.is_empty() && returning.iter().flatten().any(|item| is_joined_wildcard(item, qualifier, schema))
}

/// Makes each `RETURNING *` of a statement mean only the changed table, for any caller.
pub(crate) fn omit_joined_columns(statement: &mut Statement) {
    match statement {
        Statement::Update(Update { table, alias, from: others, returning: Some(items), .. })
        | Statement::Delete(Delete { table, alias, using: others, returning: Some(items), .. })
            if !others.is_empty() =>
        {
            let wildcards = items.iter_mut().filter(|item| matches!(item, SelectItem::Wildcard(_)));
            wildcards.for_each(|item| *item = wildcard_of(&alias.as_ref().unwrap_or(table).text));
        }
        Statement::Compound(compound) => {
            compound.parts.iter_mut().for_each(|part| omit_joined_columns(&mut part.statement));
        }
        _ => {}
    }
}

/// Adds the sources of the extra columns to `SELECT list FROM table`, the query that has the types of RETURNING.
pub(crate) fn with_extra_sources(
    mut query: Query,
    statement: &Statement,
    table: Option<&Table>,
    qualifier: &str,
    schema: &dyn Schema,
) -> Query {
    let SetExpr::Select(select) = &mut *query.body else { return query };
    let extra = ExtraColumn::find_all(&select.projection, table, qualifier);
    let reads_others = !extra.is_empty() || has_joined_wildcard(statement, schema);
    let (with, others) = match statement {
        Statement::Update(update) if reads_others => (update.with.clone(), update.from.clone()),
        Statement::Delete(delete) if reads_others => (delete.with.clone(), delete.using.clone()),
        Statement::Insert(_) if extra.iter().any(ExtraColumn::is_xmax) => {
            let expr = literal::expression_not_ordinal(&Value::Integer(0));
            let row = parts::select(vec![SelectItem::ExprWithAlias { expr, alias: quoted(XMAX) }], Vec::new(), None);
            (None, vec![parts::without_joins(parts::derived_table(row, parts::alias(UNQUALIFIED)))])
        }
        _ => return query,
    };
    for item in select.projection.iter_mut().filter(|item| matches!(item, SelectItem::Wildcard(_))) {
        if matches!(statement, Statement::Insert(_)) || !is_joined_wildcard(item, qualifier, schema) {
            *item = wildcard_of(qualifier);
        }
    }
    select.from.extend(others);
    Query { with, ..query }
}
