//! The columns of a result: the names that users see, and the unique names that the planner uses.

use crate::resolve::scope::{Column, QueryLevel, unused_name_from};
use model::Result;
use sql_syntax::fold_case;
use sql_syntax::parts::quoted;
use sql_syntax::set_functions::returns_set;
use sql_syntax::walk;
use sqlparser::ast::{Expr, ObjectNamePart, SelectItem, Values};
use std::collections::{HashMap, HashSet};

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// The name that users see.
    pub name: String,
    /// The column's name in DataFusion's plan, which is unique in the result.
    pub planned: String,
}

impl Output {
    /// Creates a column whose name the planner can use unchanged.
    pub fn with_same_planner_name(name: String) -> Self {
        Self { planned: name.clone(), name }
    }
}

/// The way to choose the planner's names for the columns of a query.
#[derive(Clone, Copy, Debug)]
pub enum OutputNaming<'n> {
    /// The user's names, made unique where necessary.
    Original,
    /// Names that no other operand of a set operation has, because the planner joins the operands by name.
    Operand(usize),
    /// The given name, for the only column of a scalar subquery.
    Fixed(&'n str),
}

impl OutputNaming<'_> {
    /// Chooses unique planner names for the output columns of a query. A name for which `is_taken` holds is given only
    /// to the input column that already has it.
    pub fn apply(self, columns: &[Column], from: &QueryLevel, is_taken: impl Fn(&str) -> bool) -> Vec<Output> {
        let mut outputs: Vec<Output> = Vec::with_capacity(columns.len());
        let (mut planned, mut numbers) = (HashSet::new(), HashMap::new());
        // The planner computes the neighbours of a set-returning function in one step with the input columns that the
        // select list reads, so their names must differ.
        let contents: Vec<Contents> = columns.iter().map(|column| Contents::of(&column.expr)).collect();
        let has_set = contents.iter().any(|it| it.has_set_function);
        let read: HashSet<&str> =
            contents.iter().filter(|_| has_set).flat_map(|it| &it.columns).map(String::as_str).collect();
        for (column, own) in columns.iter().zip(&contents) {
            let is_plain =
                matches!(self, OutputNaming::Original) && from.inner_name(&column.expr) == Some(&column.name);
            let wanted = match self {
                OutputNaming::Original => column.name.clone(),
                OutputNaming::Operand(number) => format!("__{number}_{}", column.name),
                OutputNaming::Fixed(name) => name.to_owned(),
            };
            // The suffix counter is kept per name, since there may be thousands of equal names.
            let number = numbers.entry(wanted.clone()).or_insert(1);
            let is_read = |name: &str| !own.has_set_function && read.contains(name);
            let is_known = |name: &str| planned.contains(name) || (!is_plain && (is_taken(name) || is_read(name)));
            let name = unused_name_from(&wanted, number, is_known);
            planned.insert(name.clone());
            outputs.push(Output { name: column.name.clone(), planned: name });
        }
        outputs
    }
}

/// The names of the columns that an expression reads, and whether it calls a set-returning function.
#[derive(Default)]
struct Contents {
    columns: Vec<String>,
    has_set_function: bool,
}

impl Contents {
    fn of(expr: &Expr) -> Self {
        let mut contents = Self::default();
        // The visitor never fails.
        _ = walk::read(expr, &mut contents);
        contents
    }
}

impl walk::ReadingVisitor for Contents {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        match expr {
            Expr::CompoundIdentifier(parts) => self.columns.extend(parts.last().map(|column| column.value.clone())),
            Expr::Function(call) => {
                let name = call.name.0.last().and_then(ObjectNamePart::as_ident);
                self.has_set_function |= name.is_some_and(|name| returns_set(&fold_case(name).text));
            }
            _ => {}
        }
        Ok(())
    }
}

impl QueryLevel {
    /// Returns the planner's name of a column of this level's tables. None for an outer column, which always needs an
    /// alias.
    fn inner_name<'e>(&self, expr: &'e Expr) -> Option<&'e String> {
        let Expr::CompoundIdentifier(parts) = expr else { return None };
        let [table, name] = &parts[..] else { return None };
        self.relations().any(|relation| relation.planned == table.value).then_some(&name.value)
    }

    /// Whether a column is output under its input name.
    pub fn output_keeps_input_name(&self, expr: &Expr, output: &Output) -> bool {
        self.inner_name(expr) == Some(&output.planned)
    }

    /// Builds the select list item for a column.
    pub fn select_item(&self, expr: Expr, output: &Output) -> SelectItem {
        match self.output_keeps_input_name(&expr, output) {
            true => SelectItem::UnnamedExpr(expr),
            false => SelectItem::ExprWithAlias { expr, alias: quoted(&output.planned) },
        }
    }
}

/// Returns an empty VALUES, a placeholder for a query that was taken out of the tree.
pub fn empty_values() -> Values {
    Values { explicit_row: false, value_keyword: false, rows: Vec::new() }
}
