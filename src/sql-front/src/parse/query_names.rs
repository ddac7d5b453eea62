//! Puts the catalog's names into a query: those of its tables and functions, and the qualifiers of its columns.
//!
//! A table `s.t` becomes `public."s.t" AS t`, and a function `public."s.f"`, so later stages know only one schema. A
//! column `s.t.c` becomes `t.c`. If a query needs the schemas to tell two FROM items named `t` apart, the tables get
//! their qualified names as aliases instead. A first traversal finds those names, and a second one rewrites the query.

use super::name_scope::{NameKind, NameScope, start_of};
use model::namespace::{CATALOG_SCHEMA, is_system_schema, stored_name};
use model::temporary::is_written_as_temporary;
use model::{Code, Error, Result};
use sql_syntax::call::{builtin_call, naming_part};
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::nextval::sequence_function_of;
use sql_syntax::parts::{alias, quoted};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{
    AccessExpr, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, ObjectNamePart, Query,
    Select, SelectItem, SelectItemQualifiedWildcardKind, TableAlias, TableFactor, Value, ValueWithSpan, With,
};
use sqlparser::tokenizer::Location;
use std::collections::{BTreeMap, BTreeSet};

/// Resolves the names of a tree in which `clauses` has qualified the calls of user-defined functions with `public`.
/// `unqualified_calls` has the places of those that were written without a schema.
///
/// Errors: `Unsupported` for another database or an ambiguous qualifier; those of `NameScope::qualified`.
pub(super) fn resolve(
    tree: &mut impl walk::Tree,
    names: &NameScope<'_>,
    unqualified_calls: &BTreeSet<Location>,
    outer_ctes: &[String],
) -> Result<()> {
    let mut resolver = Resolver {
        names,
        unqualified_calls,
        pass: Pass::Survey,
        ctes: vec![outer_ctes.to_vec()],
        detached_withs: Vec::new(),
        meanings: BTreeMap::new(),
        told_apart: BTreeSet::new(),
    };
    walk::change(tree, &mut resolver)?;
    resolver.pass = Pass::Rewrite;
    walk::change(tree, &mut resolver)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Survey,
    Rewrite,
}

struct Resolver<'a> {
    names: &'a NameScope<'a>,
    unqualified_calls: &'a BTreeSet<Location>,
    pass: Pass,
    /// The names of the common table expressions that are in scope.
    ctes: Vec<Vec<String>>,
    /// The WITH clauses of the enclosing queries, detached because they have been walked already.
    detached_withs: Vec<Option<With>>,
    /// For each name of a FROM item, the stored names of the tables that it stands for; None for any other item.
    meanings: BTreeMap<String, BTreeSet<Option<String>>>,
    /// The names that a column qualifies with a schema, or that one FROM has twice.
    told_apart: BTreeSet<String>,
}

fn folded(name: &ObjectName) -> Vec<String> {
    name.0.iter().filter_map(ObjectNamePart::as_ident).map(|part| fold_case(part).text).collect()
}

/// Replaces a name with a stored one, which keeps the position of its last part for errors.
fn set_stored_name(name: &mut ObjectName, stored: &str) {
    let Some(span) = name.0.last().and_then(ObjectNamePart::as_ident).map(|last| last.span) else { return };
    *name = ObjectName::from(vec![Ident { span, ..quoted(PUBLIC_SCHEMA) }, Ident { span, ..quoted(stored) }]);
}

impl Resolver<'_> {
    fn note_meaning(&mut self, name: &str, table: Option<&str>) {
        if self.pass == Pass::Survey {
            self.meanings.entry(name.to_owned()).or_default().insert(table.map(str::to_owned));
        }
    }

    fn is_contested(&self, name: &str) -> bool {
        self.pass == Pass::Rewrite
            && self.told_apart.contains(name)
            && self.meanings.get(name).is_some_and(|meanings| meanings.len() > 1)
    }

    /// The alias of a table that was written as `name`, without an alias.
    fn default_alias(&self, name: &str, stored: &str) -> String {
        if !self.is_contested(name) {
            return name.to_owned();
        }
        format!("{}.{name}", self.names.split_name(stored).0)
    }

    /// Returns the stored name for the parts of a name with a schema; None unless that is a schema of users.
    fn qualified(&self, kind: NameKind, parts: &[String]) -> Result<Option<String>> {
        let (schema, name) = match parts {
            [schema, name] => (schema, name),
            [database, schema, name] => self.names.check_database(database).map(|()| (schema, name))?,
            _ => return Ok(None),
        };
        let is_of_system = is_system_schema(schema) && !is_written_as_temporary(schema);
        if is_of_system { Ok(None) } else { self.names.qualified(kind, schema, name).map(Some) }
    }

    fn table(&mut self, name: &mut ObjectName, known_as: &mut Option<TableAlias>) -> Result<()> {
        let parts = folded(name);
        let Some(bare) = parts.last() else { return Ok(()) };
        let stored = match parts.len() {
            1 if self.ctes.iter().flatten().any(|cte| cte == bare) => None,
            1 => {
                self.names.note_lookup(NameKind::Relation, bare, start_of(name));
                if self.names.skips_public_namesake(bare) {
                    name.0.insert(0, ObjectNamePart::Identifier(quoted(CATALOG_SCHEMA)));
                    return self.table(name, known_as);
                }
                Some(self.names.look_up(NameKind::Relation, bare))
            }
            _ => self.qualified(NameKind::Relation, &parts)?,
        };
        if known_as.is_none() {
            self.note_meaning(bare, stored.as_deref());
        }
        if self.pass == Pass::Survey {
            return Ok(());
        }
        if parts.len() == 3 {
            name.0.remove(0);
        }
        let Some(stored) = stored else { return Ok(()) };
        if stored != *bare {
            set_stored_name(name, &stored);
        }
        if known_as.is_none() && (stored != *bare || self.is_contested(bare)) {
            *known_as = Some(alias(&self.default_alias(bare, &stored)));
        }
        Ok(())
    }

    /// Returns the stored name of a function, unless the call has it already or may mean a built-in function.
    fn stored_function_name(&self, name: &ObjectName) -> Result<Option<String>> {
        let parts = folded(name);
        let (Some(bare), Some(last)) = (parts.last(), name.0.last().and_then(ObjectNamePart::as_ident)) else {
            return Ok(None);
        };
        let is_unqualified = self.unqualified_calls.contains(&last.span.start);
        let is_looked_up =
            is_unqualified && (!is_callable_by_users(bare) || self.names.find_shadowing_function(bare).is_some());
        if is_looked_up {
            self.names.note_lookup(NameKind::Routine, bare, last.span.start);
        }
        let stored = match is_unqualified {
            true if self.names.searches_only_public() || !is_looked_up => None,
            true => self.names.find(NameKind::Routine, bare),
            false => self.qualified(NameKind::Routine, &parts)?,
        };
        Ok(stored.filter(|stored| stored != bare || parts.len() == 3))
    }

    /// Resolves the name of a function. Returns the name as it was written, if that has changed.
    fn function(&self, name: &mut ObjectName) -> Result<Option<String>> {
        if self.pass == Pass::Survey {
            return Ok(None);
        }
        let Some(stored) = self.stored_function_name(name)? else { return Ok(None) };
        let bare = folded(name).pop();
        set_stored_name(name, &stored);
        Ok(bare)
    }

    /// Returns the replacement for the parts before a column or `*`, if they need one.
    fn qualifier(&mut self, parts: &[Ident]) -> Result<Option<Ident>> {
        let names: Vec<String> = parts.iter().map(|part| fold_case(part).text).collect();
        let (schema, table) = match &names[..] {
            [table] if self.is_contested(table) => {
                let message = format!("\"{table}\" alone is not supported where it names tables of several schemas");
                return Err(Error::new(Code::Unsupported, message).with_hint("write its schema too, or use aliases"));
            }
            [schema, table] if self.names.has_schema(&self.names.unaliased(schema)) => (schema, table),
            [database, schema, table] if self.names.has_schema(schema) => {
                self.names.check_database(database).map(|()| (schema, table))?
            }
            _ => return Ok(None),
        };
        let stored = stored_name(&self.names.unaliased(schema), table);
        self.note_meaning(table, Some(&stored));
        if self.pass == Pass::Survey {
            self.told_apart.insert(table.clone());
            return Ok(None);
        }
        Ok(parts.first().map(|first| Ident { span: first.span, ..quoted(&self.default_alias(table, &stored)) }))
    }

    fn wildcard(&mut self, name: &mut ObjectName) -> Result<()> {
        let parts: Vec<Ident> = name.0.iter().filter_map(ObjectNamePart::as_ident).cloned().collect();
        if let Some(qualifier) = self.qualifier(&parts)? {
            *name = ObjectName::from(vec![qualifier]);
        }
        Ok(())
    }

    /// The parser reads `s.t.c[1]` as fields of `s`.
    fn subscripted_column(&mut self, root: &mut Expr, chain: &mut Vec<AccessExpr>) -> Result<()> {
        let Expr::Identifier(first) = &*root else { return Ok(()) };
        let fields = chain.iter().map_while(|part| match part {
            AccessExpr::Dot(Expr::Identifier(field)) => Some(field.clone()),
            _ => None,
        });
        let mut parts: Vec<Ident> = std::iter::once(first.clone()).chain(fields).collect();
        parts.pop();
        if let Some(qualifier) = self.qualifier(&parts)? {
            *root = Expr::Identifier(qualifier);
            chain.drain(..parts.len() - 1);
        }
        Ok(())
    }
}

/// Keeps the name of a sequence from becoming a constant when its parameter or variable is replaced, because a constant
/// counts as a stored name. The engine then looks it up in the search path.
fn defer_sequence_name(argument: &mut Expr) {
    match argument {
        Expr::Cast { expr: inner, .. } | Expr::Nested(inner) => defer_sequence_name(inner),
        Expr::Value(ValueWithSpan { value: Value::Placeholder(_), .. })
        | Expr::Identifier(_)
        | Expr::CompoundIdentifier(_) => *argument = builtin_call("coalesce", [argument.clone()]),
        _ => {}
    }
}

impl RewritingVisitor for Resolver<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let mut with = query.with.take();
        self.ctes.push(Vec::new());
        if let Some(with) = &mut with {
            let names: Vec<String> = with.cte_tables.iter().map(|cte| fold_case(&cte.alias.name).text).collect();
            if with.recursive {
                self.ctes.pop();
                self.ctes.push(names.clone());
            }
            for (cte, name) in with.cte_tables.iter_mut().zip(names) {
                walk::change(&mut cte.query, self)?;
                if let Some(known) = self.ctes.last_mut() {
                    known.push(name);
                }
            }
        }
        self.detached_withs.push(with);
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.ctes.pop();
        query.with = self.detached_withs.pop().flatten();
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        let mut seen = BTreeSet::new();
        for from in &select.from {
            for factor in std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)) {
                if let TableFactor::Table { name, alias: None, .. } = factor {
                    self.told_apart.extend(folded(name).pop().filter(|bare| !seen.insert(bare.clone())));
                }
            }
        }
        for item in &mut select.projection {
            if let SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) = item {
                self.wildcard(name)?;
            } else if let SelectItem::UnnamedExpr(expr) = &*item
                && let Expr::Function(call) = naming_part(expr)
                && self.pass == Pass::Rewrite
                && self.stored_function_name(&call.name)?.is_some()
                && let Some(label) = folded(&call.name).pop()
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&label) };
            }
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { alias: Some(known_as), .. }
        | TableFactor::Derived { alias: Some(known_as), .. }
        | TableFactor::Function { alias: Some(known_as), .. } = &*factor
        {
            self.note_meaning(&fold_case(&known_as.name).text, None);
        }
        match factor {
            TableFactor::Table { name, args: None, alias: known_as, .. } => self.table(name, known_as),
            TableFactor::Table { name, alias: known_as, .. } | TableFactor::Function { name, alias: known_as, .. } => {
                if let Some(bare) = self.function(name)? {
                    known_as.get_or_insert_with(|| alias(&bare));
                }
                let columns = known_as.iter_mut().flat_map(|known_as| &mut known_as.columns);
                for ty in columns.filter_map(|column| column.data_type.as_mut()).filter(|_| self.pass == Pass::Rewrite)
                {
                    *ty = self.names.resolve_type(ty);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let names_sequence =
            self.pass == Pass::Rewrite && sequence_function_of(expr).is_some() && !self.names.searches_only_public();
        match expr {
            Expr::CompoundIdentifier(parts) => {
                let length = parts.len().saturating_sub(1);
                if let Some(qualifier) = self.qualifier(&parts[..length])? {
                    parts.splice(..length, [qualifier]);
                }
            }
            Expr::CompoundFieldAccess { root, access_chain } => self.subscripted_column(root, access_chain)?,
            Expr::QualifiedWildcard(name, _) => self.wildcard(name)?,
            Expr::Function(call) => {
                self.function(&mut call.name)?;
                let FunctionArguments::List(list) = &mut call.args else { return Ok(()) };
                for (at, argument) in list.args.iter_mut().enumerate() {
                    match argument {
                        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => self.wildcard(name)?,
                        FunctionArg::Unnamed(FunctionArgExpr::Expr(name)) if names_sequence && at == 0 => {
                            defer_sequence_name(name)
                        }
                        _ => {}
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }
}
