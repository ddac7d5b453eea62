//! Prints stored names as a session must write them to mean the same objects.

use crate::expand::binder_functions;
use crate::expand::views::walk_tables;
use model::namespace::{PUBLIC_SCHEMA, SearchPath};
use model::{Result, temporary};
use pgcatalog::names::identifier;
use sql_cluster::Schema;
use sql_syntax::extension_calls::function_name_in_public_schema;
use sql_syntax::fold_case;
use sql_syntax::set_functions::EXPAND_ARRAY;
use sql_syntax::types::{array_type, dimensions_and_element, user_type_name};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{DataType, Expr, Ident, ObjectName, ObjectNamePart, TableFactor};

#[derive(Clone, Copy)]
pub struct NamePrinter<'a> {
    pub schema: &'a dyn Schema,
    pub path: &'a SearchPath,
    /// Whether the objects of `public` are printed with their schema in any case.
    pub qualifies_public: bool,
}

impl NamePrinter<'_> {
    /// Prints the name of a relation, with its schema unless the search path finds it first.
    pub fn print(&self, stored: &str) -> String {
        let (namespace, name) = self.schema.split_name(stored);
        let exists =
            |it: &str| it == stored || self.schema.has_relation(it) || !self.schema.routines_named(it).is_empty();
        let is_visible = self.path.find(name, exists).is_some_and(|found| found == stored);
        match is_visible && !(self.qualifies_public && namespace == PUBLIC_SCHEMA) {
            true => identifier(name),
            false => format!("{}.{}", self.schema_name(namespace), identifier(name)),
        }
    }

    /// Like `print`, for a function. The search path never finds a temporary one.
    pub fn print_function(&self, stored: &str) -> String {
        let (namespace, name) = self.schema.split_name(stored);
        match temporary::is_temporary(stored) {
            true => format!("{}.{}", self.schema_name(namespace), identifier(name)),
            false => self.print(stored),
        }
    }

    /// For an expression outside a view. Returns whether it has changed.
    pub fn unqualify_built_in_calls(&self, expr: &mut Expr) -> bool {
        binder_functions::unqualify(expr, &|_| true, self.schema).unwrap_or(false)
    }

    fn schema_name(&self, namespace: &str) -> String {
        identifier(if self.path.temporary() == Some(namespace) { temporary::ALIAS } else { namespace })
    }

    /// Writes the tables, functions and types of other schemas than `public` as `schema.name`. Returns whether there
    /// were any.
    pub fn spell_out_schemas(&self, tree: &mut impl walk::Tree) -> Result<bool> {
        let mut speller = Speller { names: *self, has_found: false };
        walk_tables(tree, |factor, stored| {
            if let TableFactor::Table { name, .. } = factor {
                speller.spell(name, &stored);
            }
            Ok(())
        })?;
        walk::change(tree, &mut speller)?;
        Ok(speller.has_found)
    }
}

/// The parser removes this schema from its one function, but PostgreSQL needs it.
pub fn spell_out_information_schema(tree: &mut impl walk::Tree) -> Result<()> {
    walk::change(tree, &mut InformationSchema)
}

struct InformationSchema;

impl InformationSchema {
    fn spell(function: &mut ObjectName) {
        if matches!(&function.0[..], [ObjectNamePart::Identifier(name)] if fold_case(name).text == EXPAND_ARRAY) {
            function.0.insert(0, ObjectNamePart::Identifier(Ident::new("information_schema")));
        }
    }
}

impl RewritingVisitor for InformationSchema {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } = factor {
            Self::spell(name);
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Function(call) = expr {
            Self::spell(&mut call.name);
        }
        Ok(())
    }
}

struct Speller<'a> {
    names: NamePrinter<'a>,
    has_found: bool,
}

impl Speller<'_> {
    fn spell(&mut self, name: &mut ObjectName, stored: &str) {
        let (namespace, bare) = self.names.schema.split_name(stored);
        if namespace != PUBLIC_SCHEMA {
            *name = ObjectName::from(vec![Ident::new(self.names.schema_name(namespace)), Ident::new(identifier(bare))]);
            self.has_found = true;
        }
    }

    fn spell_type(&mut self, data_type: &mut DataType) {
        let stored = user_type_name(data_type).filter(|it| self.names.schema.split_name(it).0 != PUBLIC_SCHEMA);
        if let Some(stored) = stored {
            let mut name = ObjectName(Vec::new());
            self.spell(&mut name, &stored);
            *data_type = array_type(DataType::Custom(name, Vec::new()), dimensions_and_element(data_type).0);
        }
    }
}

impl RewritingVisitor for Speller<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } = factor
            && let Some((stored, _)) = function_name_in_public_schema(name)
        {
            self.spell(name, &stored);
        }
        if let TableFactor::Table { alias: Some(alias), .. } | TableFactor::Function { alias: Some(alias), .. } = factor
        {
            alias.columns.iter_mut().filter_map(|column| column.data_type.as_mut()).for_each(|it| self.spell_type(it));
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            Expr::Function(call) => {
                if let Some((stored, _)) = function_name_in_public_schema(&call.name) {
                    self.spell(&mut call.name, &stored);
                }
            }
            Expr::Cast { data_type, .. } => self.spell_type(data_type),
            _ => {}
        }
        Ok(())
    }
}
