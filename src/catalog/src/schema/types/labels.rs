//! Renames a label of an enum in the definitions that use it, and has the rows of its tables copied with the new one.
//!
//! The catalog does not parse SQL. The front end asks for the texts that may have the label, and proposes their new
//! forms. One traversal serves both, so a text that was stored in between is noticed.

use super::casts::may_name_type;
use crate::schema::Schema;
use crate::schema::alter::{check_not_in_rules, check_reshardable};
use crate::shared::Shared;
use model::domain::{Domain, VALUE_NAME};
use model::enums::Relabeling;
use model::program::Step;
use model::user_type::{HasTypes, LabelRename, StoredText, UserType, changed_error};
use model::{Code, ColumnType, CompiledExpression, Error, Generated, Result, Table, Value, View};
use std::collections::BTreeSet;

impl Schema {
    /// Returns the SQL texts that may have a label of the enum `name`, each with the name of its object.
    ///
    /// Errors: `Unsupported` or `InUse` if a table cannot get the new label.
    pub fn texts_with_label(&self, name: &str, label: &Relabeling) -> Result<Vec<(String, StoredText)>> {
        let mut found = Vec::new();
        let rewrite = &mut |object: &str, stored: StoredText| {
            found.push((object.to_owned(), stored.clone()));
            Ok(stored.text().to_owned())
        };
        Renamer { name, label, object: String::new(), rewrite }.schema(&mut self.clone(), self.version)?;
        Ok(found)
    }

    /// Errors: those of `texts_with_label`; `SchemaChanged` if the change lacks a text.
    pub(super) fn rename_label(&mut self, name: &str, rename: &LabelRename, version: u64) -> Result<()> {
        let mut texts = rename.texts.iter();
        let rewrite = &mut |_: &str, stored: StoredText| {
            texts.find(|(old, _)| *old == stored).map(|(_, new)| new.clone()).ok_or_else(|| changed_error(name))
        };
        Renamer { name, label: &rename.label, object: String::new(), rewrite }.schema(self, version)
    }
}

/// The names and types of the values that an expression can read, by position.
type Inputs = [(String, ColumnType)];

struct Renamer<'r> {
    /// The name of the enum.
    name: &'r str,
    label: &'r Relabeling,
    /// The name of the object that is being visited.
    object: String,
    rewrite: &'r mut dyn FnMut(&str, StoredText) -> Result<String>,
}

impl Renamer<'_> {
    fn is_enum(&self, ty: ColumnType) -> bool {
        matches!(ty.scalar(), ColumnType::Enum(used) if used.name == self.name)
    }

    fn schema(&mut self, schema: &mut Schema, version: u64) -> Result<()> {
        let (name, mut relations) = (self.name, BTreeSet::new());
        for old in schema.tables.clone().values() {
            let mut table = old.clone();
            self.object.clone_from(&table.name);
            if table.uses_enum(name) {
                relations.insert(table.name.clone());
                self.table(table.make_mut())?;
            }
            self.triggers(&mut table, relations.contains(&self.object), version)?;
            if !table.is_same(old) {
                schema.tables.insert(old.name.clone(), table);
            }
        }
        for ty in schema.types.values_mut() {
            if matches!(&ty.definition, UserType::Domain(domain) if domain.uses_enum(name))
                && let UserType::Domain(domain) = &mut ty.make_mut().definition
            {
                self.object.clone_from(&domain.name);
                self.domain(domain)?;
            }
        }
        for routine in schema.routines.values_mut().filter(|it| it.uses_enum(name)).map(Shared::make_mut) {
            self.object.clone_from(&routine.name);
            for parameter in &mut routine.parameters {
                self.value(&mut parameter.default, parameter.ty);
                parameter.default_expression.iter_mut().try_for_each(|it| self.text(it, &[], Some(parameter.ty)))?;
            }
        }
        self.views(schema, relations, version)
    }

    /// `relations` are the tables that have the enum.
    fn views(&mut self, schema: &mut Schema, mut relations: BTreeSet<String>, version: u64) -> Result<()> {
        let is_source = |view: &View| !view.calls.is_empty() || may_name_type(&view.text, self.name);
        relations.extend(schema.views.values().filter(|view| is_source(view)).map(|view| view.name.clone()));
        for _ in 0..model::schema::VIEW_DEPTH_MAX {
            for view in schema.views.values() {
                if !relations.contains(&view.name) && view.uses.iter().any(|used| relations.contains(used)) {
                    relations.insert(view.name.clone());
                }
            }
        }
        for view in
            schema.views.values_mut().filter(|it| relations.contains(&it.name) && self.label.may_be_in(&it.text))
        {
            let text = (self.rewrite)(&view.name, StoredText::Query(view.text.clone()))?;
            if text != view.text {
                *view = Shared::new(View { text, version, ..View::clone(view) });
            }
        }
        Ok(())
    }

    fn triggers(&mut self, table: &mut Shared<Table>, has_enum: bool, version: u64) -> Result<()> {
        for at in 0..table.triggers.len() {
            let trigger = &table.triggers[at];
            let Some(mut text) = trigger.condition.clone() else { continue };
            if has_enum || !trigger.condition_functions.is_empty() || may_name_type(&text, self.name) {
                self.text(&mut text, &inputs_of(table), None)?;
            }
            if trigger.condition.as_ref() != Some(&text) {
                let table = table.make_mut();
                (table.triggers[at].condition, table.version) = (Some(text), version);
            }
        }
        Ok(())
    }

    fn table(&mut self, table: &mut Table) -> Result<()> {
        self.rows(table)?;
        let inputs = inputs_of(table);
        for column in &mut table.columns {
            let before = column.default.clone();
            self.value(&mut column.default, column.ty);
            self.value(&mut column.added, column.ty);
            if column.default != before {
                column.default_text = None;
            }
            column.default_text.iter_mut().try_for_each(|text| self.text(text, &[], Some(column.ty)))?;
            self.default(&mut column.generated, column.ty)?;
            column.domain.iter_mut().filter(|it| it.uses_enum(self.name)).try_for_each(|it| self.domain(it))?;
        }
        table.row_expressions_mut().try_for_each(|program| {
            let assigned_to = if let Some(Step::Convert { to, .. }) = program.steps.last() { Some(*to) } else { None };
            self.program(program, &inputs, assigned_to)
        })
    }

    /// Gives each column of the enum the program with which its values are copied.
    fn rows(&self, table: &mut Table) -> Result<()> {
        let refusal = format!("RENAME VALUE is not supported for table \"{}\"", table.name);
        check_reshardable(table, &format!("{refusal}, which is global or on vinyl"))
            .map_err(|error| error.with_hint("ADD VALUE, and UPDATE the rows"))?;
        if table
            .rewrites
            .derived
            .iter()
            .any(|(at, it)| table.columns[*at].expression.is_none() && it.uses_enum(self.name))
        {
            let message = format!("{refusal} together with a conversion of its values");
            return Err(Error::new(Code::Unsupported, message).with_hint("send it separately"));
        }
        for at in (0..table.columns.len()).filter(|at| self.is_enum(table.columns[*at].ty)) {
            check_not_in_rules(table, at)?;
            let own = CompiledExpression { text: table.columns[at].name.clone(), steps: vec![Step::Column(at)] };
            table.rewrites.derived.entry(at).or_insert(own).steps.push(Step::Relabel(Box::new(self.label.clone())));
        }
        Ok(())
    }

    fn domain(&mut self, domain: &mut Domain) -> Result<()> {
        self.value(&mut domain.default, domain.ty);
        self.default(&mut domain.generated, domain.ty)?;
        let inputs = [(VALUE_NAME.to_owned(), domain.ty)];
        domain.checks.iter_mut().try_for_each(|check| self.program(&mut check.program, &inputs, None))
    }

    fn value(&self, value: &mut Option<Value>, ty: ColumnType) {
        value.iter_mut().filter(|_| self.is_enum(ty)).for_each(|value| self.label.apply(value));
    }

    fn default(&mut self, default: &mut Option<Generated>, ty: ColumnType) -> Result<()> {
        if let Some(Generated::Computed(program)) = default { self.program(program, &[], Some(ty)) } else { Ok(()) }
    }

    fn program(
        &mut self,
        program: &mut CompiledExpression,
        inputs: &Inputs,
        assigned_to: Option<ColumnType>,
    ) -> Result<()> {
        let read: Vec<_> = program.columns().filter_map(|at| inputs.get(at).cloned()).collect();
        let has_enum = read.iter().map(|(_, ty)| *ty).chain(assigned_to).any(|ty| self.is_enum(ty));
        if !has_enum && !program.uses_enum(self.name) && program.query_needs().is_none() {
            return Ok(());
        }
        for step in &mut program.steps {
            match step {
                Step::Sql(sql) if self.label.may_be_in(sql.text()) => {
                    let text = (self.rewrite)(&self.object, StoredText::of_step(sql, assigned_to))?;
                    sql.set_text(text);
                }
                // Basic steps do not record the types of their constants.
                Step::Constant(Value::Text(text)) if *text == self.label.from => {
                    let message = format!("RENAME VALUE is not supported for {} of \"{}\"", program.text, self.object);
                    return Err(Error::new(Code::Unsupported, message).with_hint("drop that first"));
                }
                _ => {}
            }
        }
        self.text(&mut program.text, &read, assigned_to)
    }

    fn text(&mut self, text: &mut String, inputs: &Inputs, assigned_to: Option<ColumnType>) -> Result<()> {
        if self.label.may_be_in(text) {
            let stored = StoredText::Expression { text: text.clone(), inputs: inputs.to_vec(), assigned_to };
            *text = (self.rewrite)(&self.object, stored)?;
        }
        Ok(())
    }
}

fn inputs_of(table: &Table) -> Vec<(String, ColumnType)> {
    table.columns.iter().map(|column| (column.name.clone(), column.ty)).collect()
}
