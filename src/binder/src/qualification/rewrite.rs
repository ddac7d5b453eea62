//! Edits the syntax tree of a query by the binder's notes.
//!
//! A node must keep its address until its note is used. So a list is changed only after its members, and each note is
//! removed with its use, before a new node can get the same address.

use super::items::{Item, ItemKind, Origin};
use super::notes::{Address, Meaning, Notes, address};
use crate::errors::unsupported;
use crate::expressions::{is_keyword, without_parentheses};
use model::{Error, Result, Value};
use sql_syntax::balance::balance;
use sql_syntax::interpreted::ALL_FIELDS;
use sql_syntax::parts::{alias, join_constraint, lateral_table_if, quoted, select};
use sql_syntax::qualified::unexpanded;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{UNNAMED_COLUMN, fold_case, literal};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    AccessExpr, BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, Ident,
    JoinConstraint, ObjectName, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableFactor,
    TableWithJoins,
};
use std::collections::BTreeMap;

pub fn apply(query: &mut Query, notes: Notes) -> Result<()> {
    walk::change(query, &mut Rewriter { notes, selects: Vec::new(), outputs: BTreeMap::new() })
}

/// A value with its name.
type Output = (String, Expr);

struct Rewriter {
    notes: Notes,
    /// For each enclosing SELECT, its outputs. They are rewritten first, since other clauses copy from them, and then
    /// set aside.
    selects: Vec<Vec<Output>>,
    /// By `Select`, for the notes that refer to them.
    outputs: BTreeMap<Address, Vec<Output>>,
}

fn missing_note() -> Error {
    Error::internal("the binder has not seen a part of the query of a view")
}

/// The name in `t.*`.
fn wildcard_name(expr: &Expr) -> Option<&ObjectName> {
    if let Expr::QualifiedWildcard(name, _) = without_parentheses(expr) { Some(name) } else { None }
}

/// Keeps a whole row one value where `t.*` would be expanded.
fn single_value(expr: Expr) -> Expr {
    if wildcard_name(&expr).is_some() { unexpanded(expr) } else { expr }
}

/// Whether an item of a join may read the items before that join.
fn has_lateral(tables: &TableWithJoins) -> bool {
    tables.joins.iter().map(|join| &join.relation).chain([&tables.relation]).any(|factor| match factor {
        TableFactor::Table { args, .. } => args.is_some(),
        TableFactor::Derived { lateral, .. } => *lateral,
        TableFactor::NestedJoin { table_with_joins, .. } => has_lateral(table_with_joins),
        _ => true,
    })
}

fn set_root(access: &mut Expr, value: Expr) {
    let Expr::CompoundFieldAccess { root, access_chain } = access else { return };
    match (access_chain.first(), &value) {
        (None, _) => *access = value,
        (Some(AccessExpr::Subscript(_)), Expr::CompoundIdentifier(_)) => **root = value,
        _ => **root = Expr::Nested(Box::new(value)),
    }
}

/// Returns one field of `(record).*`; None for any other expression.
fn field_of_expansion(expr: &Expr, name: &str) -> Option<Expr> {
    let Expr::CompoundFieldAccess { root, access_chain } = without_parentheses(expr) else { return None };
    let [chain @ .., AccessExpr::Dot(Expr::Identifier(last))] = &access_chain[..] else { return None };
    let chain = chain.iter().cloned().chain([AccessExpr::Dot(Expr::Identifier(quoted(name)))]);
    (last.value == ALL_FIELDS).then(|| Expr::CompoundFieldAccess { root: root.clone(), access_chain: chain.collect() })
}

fn select_item(output: Output) -> SelectItem {
    let (name, expr) = output;
    let has_name = match &expr {
        Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|last| last.value == name),
        other => matches!(other, Expr::Value(_)) && name == UNNAMED_COLUMN,
    };
    if has_name { SelectItem::UnnamedExpr(expr) } else { SelectItem::ExprWithAlias { expr, alias: quoted(&name) } }
}

/// Returns a key that stands for an output: its value, or its position where the value would mean something else.
fn key_of(outputs: &[Output], position: usize) -> Expr {
    let value = &outputs[position].1;
    let is_ambiguous = matches!(value, Expr::Value(_) | Expr::UnaryOp { .. } | Expr::Tuple(_) | Expr::Identifier(_))
        || outputs[..position].iter().any(|(_, earlier)| earlier == value);
    if is_ambiguous { literal::expression(&Value::Integer(position as i64 + 1)) } else { value.clone() }
}

impl Rewriter {
    fn item_name(&self, item: usize) -> ObjectName {
        vec![quoted(self.notes.items.name(item))].into()
    }

    /// The parentheses let it stand before an operator.
    fn whole_row(&self, item: usize) -> Expr {
        Expr::Nested(Box::new(Expr::QualifiedWildcard(self.item_name(item), AttachedToken::empty())))
    }

    fn spell_all(&self, origins: &[Origin]) -> Result<Vec<Expr>> {
        origins.iter().map(|origin| self.notes.items.spell(origin)).collect()
    }

    /// Returns the columns of the `*` or `t.*` with this address; None if it is not expanded.
    fn take_star(&mut self, node: Address) -> Result<Option<Vec<Expr>>> {
        self.notes.stars.remove(&node).map(|origins| self.spell_all(&origins)).transpose()
    }

    /// Returns the new form of the name that begins with `first`, if it has this many parts.
    fn take_name(&mut self, first: &Ident, length: usize) -> Result<Option<Expr>> {
        let node = address(first);
        if self.notes.names.get(&node).is_none_or(|(parts, _)| *parts != length) {
            return Ok(None);
        }
        Ok(match self.notes.names.remove(&node).ok_or_else(missing_note)?.1 {
            Meaning::Column(origin) => Some(self.notes.items.spell(&origin)?),
            Meaning::Row(item) => Some(self.whole_row(item)),
            Meaning::Output(select) => {
                let (name, mut outputs) = (fold_case(first).text, self.outputs.get(&select).into_iter().flatten());
                outputs.find(|(label, _)| *label == name).map(|(_, value)| Expr::Nested(Box::new(value.clone())))
            }
        })
    }

    fn outputs_of(&mut self, item: &mut SelectItem) -> Result<Vec<Output>> {
        let unbound = || unsupported("in a view, a subquery whose value is never used");
        let labels = self.notes.labels.remove(&address(item)).ok_or_else(unbound)?;
        let star = match &*item {
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => Some(address(name)),
            SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => wildcard_name(expr).map(address),
            other => Some(address(other)),
        };
        let values = match (star, item) {
            (None, SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) => {
                walk::change(expr, self)?;
                let value = |label: &String| match field_of_expansion(expr, label) {
                    Some(mut field) => self.simplify_field(&mut field).map(|()| field),
                    None => Ok(single_value(without_parentheses(expr).clone())),
                };
                labels.iter().map(value).collect::<Result<_>>()?
            }
            _ => self.take_star(star.ok_or_else(missing_note)?)?.ok_or_else(missing_note)?,
        };
        if values.len() == labels.len() { Ok(labels.into_iter().zip(values).collect()) } else { Err(missing_note()) }
    }

    /// Returns the values that a member of a row constructor stands for.
    fn row_fields(&mut self, member: &Expr) -> Result<Vec<Expr>> {
        let columns = if let Expr::QualifiedWildcard(name, _) = member { self.take_star(address(name))? } else { None };
        Ok(columns.unwrap_or_else(|| vec![single_value(member.clone())]))
    }

    fn expand_row(&mut self, members: &mut Vec<Expr>) -> Result<()> {
        *members = members.iter().map(|member| self.row_fields(member)).collect::<Result<Vec<_>>>()?.concat();
        Ok(())
    }

    fn expand_values(&mut self, body: &mut SetExpr) -> Result<()> {
        let mut bodies = vec![body];
        while let Some(body) = bodies.pop() {
            match body {
                SetExpr::Values(values) => values.rows.iter_mut().try_for_each(|row| self.expand_row(row))?,
                SetExpr::SetOperation { left, right, .. } => bodies.extend([&mut **left, &mut **right]),
                _ => {}
            }
        }
        Ok(())
    }

    fn expand_row_call(&mut self, arguments: &mut Vec<FunctionArg>) -> Result<()> {
        let mut fields = Vec::new();
        for argument in &*arguments {
            fields.extend(match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(member)) => self.row_fields(member)?,
                FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => {
                    self.take_star(address(name))?.ok_or_else(missing_note)?
                }
                _ => return Err(missing_note()),
            });
        }
        *arguments = fields.into_iter().map(|field| FunctionArg::Unnamed(FunctionArgExpr::Expr(field))).collect();
        Ok(())
    }

    /// Writes each whole row as a plain `t.*`.
    fn rewrite_arguments(&mut self, arguments: &mut [FunctionArg]) {
        for argument in arguments {
            let (FunctionArg::Unnamed(arg) | FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. }) =
                argument;
            let name = match &*arg {
                FunctionArgExpr::QualifiedWildcard(name) => {
                    self.notes.rows.remove(&address(name)).map(|item| self.item_name(item))
                }
                FunctionArgExpr::Expr(value) => wildcard_name(value).cloned(),
                _ => None,
            };
            if let Some(name) = name {
                *arg = FunctionArgExpr::QualifiedWildcard(name);
            }
        }
    }

    fn rewrite_joins(&mut self, tables: &mut TableWithJoins) -> Result<()> {
        for join in &mut tables.joins {
            let Some(columns) = self.notes.joins.remove(&address(join)) else { continue };
            let constraint = join_constraint(&mut join.join_operator).ok_or_else(missing_note)?;
            let binary = |left, op, right| Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) };
            let spell = |origin| self.notes.items.spell(origin);
            let equalities =
                columns.iter().map(|[left, right]| Ok(binary(spell(left)?, BinaryOperator::Eq, spell(right)?)));
            let equalities = equalities.collect::<Result<Vec<_>>>()?.into_iter();
            let all = equalities.reduce(|earlier, next| binary(earlier, BinaryOperator::And, next));
            let mut condition = all.unwrap_or_else(|| literal::expression(&Value::Boolean(true)));
            balance(&mut condition);
            *constraint = JoinConstraint::On(condition);
        }
        Ok(())
    }

    /// Returns the subquery that replaces a join whose whole row is read. As in PostgreSQL, that row keeps its fields
    /// when the tables change.
    fn subquery_for_join(&self, item: usize, tables: &TableWithJoins) -> Result<Option<TableFactor>> {
        let Item { kind: ItemKind::Join(origins), columns, is_read_whole: true, .. } = &self.notes.items.list[item]
        else {
            return Ok(None);
        };
        let outputs = columns.iter().cloned().zip(self.spell_all(origins)?).map(select_item).collect();
        let rows = select(outputs, vec![tables.clone()], None);
        Ok(Some(lateral_table_if(has_lateral(tables), rows, alias(self.notes.items.name(item)))))
    }

    /// Writes `(t.*).a` as `t.a`, which follows a rename of the column.
    fn simplify_field(&self, expr: &mut Expr) -> Result<()> {
        let Expr::CompoundFieldAccess { root, access_chain } = expr else { return Ok(()) };
        let Some(AccessExpr::Dot(Expr::Identifier(field))) = access_chain.first() else { return Ok(()) };
        let table = wildcard_name(root).and_then(|name| name.0.last()?.as_ident());
        if let Some(origin) = table.and_then(|table| self.notes.items.find(&table.value, &fold_case(field).text)) {
            access_chain.remove(0);
            set_root(expr, self.notes.items.spell(&origin)?);
        }
        Ok(())
    }

    /// The parser takes the later parts of the name in `t.a[1]` for fields.
    fn rewrite_access(&mut self, access: &mut Expr) -> Result<()> {
        let Expr::CompoundFieldAccess { root, access_chain } = access else { return Ok(()) };
        let dots = access_chain.iter().take_while(|it| matches!(it, AccessExpr::Dot(Expr::Identifier(_)))).count();
        if let Expr::Identifier(first) = &**root
            && let Some(value) = self.take_name(first, 1 + dots)?
        {
            access_chain.drain(..dots);
            set_root(access, value);
        } else if matches!(**root, Expr::Cast { .. } | Expr::Function(_)) {
            let value = root.as_ref().clone();
            set_root(access, value);
        }
        self.simplify_field(access)
    }
}

impl RewritingVisitor for Rewriter {
    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.expand_values(&mut query.body)
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        let (node, mut outputs) = (address(select), Vec::new());
        for item in &mut std::mem::take(&mut select.projection) {
            outputs.extend(self.outputs_of(item)?);
        }
        if self.notes.named_outputs.remove(&node) {
            self.outputs.insert(node, outputs.clone());
        }
        self.selects.push(outputs);
        Ok(())
    }

    fn leave_select(&mut self, select: &mut Select) -> Result<()> {
        select.from.iter_mut().try_for_each(|tables| self.rewrite_joins(tables))?;
        select.projection = self.selects.pop().ok_or_else(missing_note)?.into_iter().map(select_item).collect();
        // The view must outlast a change of the primary key.
        if let Some(origins) = self.notes.dependent_keys.remove(&address(select))
            && let GroupByExpr::Expressions(keys, _) = &mut select.group_by
        {
            keys.extend(self.spell_all(&origins)?);
        }
        Ok(())
    }

    fn leave_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let item = self.notes.factors.remove(&address(factor));
        let alias = match factor {
            TableFactor::Table { name, args, alias, .. } => {
                if let Some(table) = item.and_then(|item| self.notes.items.list[item].table.take()) {
                    (*name, *args) = (table, None);
                }
                args.iter_mut().for_each(|list| self.rewrite_arguments(&mut list.args));
                alias
            }
            TableFactor::Function { args, alias, .. } => {
                self.rewrite_arguments(args);
                alias
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                self.rewrite_joins(table_with_joins)?;
                if let Some(subquery) = item.map_or(Ok(None), |item| self.subquery_for_join(item, table_with_joins))? {
                    *factor = subquery;
                    return Ok(());
                }
                alias
            }
            TableFactor::Derived { alias, .. } | TableFactor::UNNEST { alias, .. } => alias,
            _ => return Err(missing_note()),
        };
        *alias = item.and_then(|item| self.notes.items.alias(item, alias.take()));
        Ok(())
    }

    /// The parts of a key that stands for an output have no notes.
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if self.notes.keys.contains_key(&address(expr)) {
            *expr = literal::expression(&Value::Null);
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some((select, position)) = self.notes.keys.remove(&address(expr)) {
            *expr = key_of(self.outputs.get(&select).ok_or_else(missing_note)?, position);
            return Ok(());
        }
        let replacement = match expr {
            Expr::Identifier(name) => self.take_name(name, 1)?,
            Expr::CompoundIdentifier(parts) => self.take_name(parts.first().ok_or_else(missing_note)?, parts.len())?,
            Expr::QualifiedWildcard(name, _) => self.notes.rows.remove(&address(name)).map(|it| self.whole_row(it)),
            Expr::Nested(inner) if matches!(**inner, Expr::Nested(_)) => Some(inner.as_ref().clone()),
            Expr::CompoundFieldAccess { .. } => return self.rewrite_access(expr),
            Expr::Tuple(members) => return self.expand_row(members),
            Expr::Function(call) => {
                match &mut call.args {
                    FunctionArguments::List(list) if is_keyword(&call.name, "row") => {
                        self.expand_row_call(&mut list.args)?
                    }
                    FunctionArguments::List(list) => self.rewrite_arguments(&mut list.args),
                    _ => {}
                }
                None
            }
            _ => None,
        };
        if let Some(replacement) = replacement {
            *expr = replacement;
        }
        Ok(())
    }
}
