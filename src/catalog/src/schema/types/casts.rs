//! Gives a renamed type its new name in the SQL texts that cast to it.
//!
//! As for [labels](super::labels), one traversal lists the texts for the front end, and stores their new forms.

use crate::schema::Schema;
use model::domain::Domain;
use model::letter_case::lower;
use model::program::Step;
use model::rewritten_texts::RewrittenTexts;
use model::user_type::{UserType, changed_error};
use model::{CompiledExpression, Generated, Result, Table};
use std::collections::BTreeSet;

/// Whether a text may have a cast to a type.
pub(super) fn may_name_type(text: &str, name: &str) -> bool {
    lower(name).rsplit(['.', '"']).next().is_some_and(|bare| lower(text).contains(bare))
}

/// Returns the new form of an expression, if it has one.
type Rewrite<'r> = &'r mut dyn FnMut(&str) -> Option<String>;

impl Schema {
    /// Returns the stored expressions that may have a cast to a type. The queries of views are not among them.
    pub fn expressions_naming_type(&self, name: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        self.clone().rewrite_expressions(self.version, &mut |text| {
            found.extend(may_name_type(text, name).then(|| text.to_owned()));
            None
        });
        found
    }

    /// Stores the texts that follow the rename of these types.
    ///
    /// Errors: `SchemaChanged` if `texts` lacks one; those of `changeable_table`.
    pub(crate) fn rename_in_casts(&mut self, names: &[&str], texts: &RewrittenTexts, version: u64) -> Result<()> {
        let mut missed = None;
        let mut rewrite = |old: &str| {
            let new = texts.new_form(old);
            missed = missed.or_else(|| names.iter().find(|name| new.is_none() && may_name_type(old, name)));
            new.filter(|new| *new != old).map(str::to_owned)
        };
        self.views.values().for_each(|view| _ = rewrite(&view.text));
        self.rewrite_views(texts, version);
        let tables = self.rewrite_expressions(version, &mut rewrite);
        if let Some(name) = missed {
            return Err(changed_error(name));
        }
        tables.iter().try_for_each(|table| self.changeable_table(table).map(drop))
    }

    /// Returns the names of the tables that have changed.
    fn rewrite_expressions(&mut self, version: u64, rewrite: Rewrite<'_>) -> Vec<String> {
        let (mut rewriter, mut changed) = (Rewriter { rewrite, has_changed: false }, Vec::new());
        for old in self.tables.clone().values() {
            let mut table = old.clone();
            if rewriter.changes(|it| it.table(table.make_mut())) {
                table.make_mut().version = version;
                self.tables.insert(old.name.clone(), table);
                changed.push(old.name.clone());
            }
        }
        for ty in self.types.values_mut() {
            let UserType::Domain(mut domain) = ty.definition.clone() else { continue };
            if rewriter.changes(|it| it.domain(&mut domain)) {
                ty.make_mut().definition = UserType::Domain(domain);
            }
        }
        for routine in self.routines.values_mut() {
            let mut parameters = routine.parameters.clone();
            let defaults = parameters.iter_mut().filter_map(|parameter| parameter.default_expression.as_mut());
            if rewriter.changes(|it| defaults.for_each(|text| it.text(text))) {
                let routine = routine.make_mut();
                (routine.parameters, routine.version) = (parameters, version);
            }
        }
        changed
    }
}

struct Rewriter<'r> {
    rewrite: Rewrite<'r>,
    has_changed: bool,
}

impl Rewriter<'_> {
    /// Whether a visit changes any text.
    fn changes(&mut self, visit: impl FnOnce(&mut Self)) -> bool {
        visit(self);
        std::mem::take(&mut self.has_changed)
    }

    fn table(&mut self, table: &mut Table) {
        for column in &mut table.columns {
            column.default_text.iter_mut().for_each(|text| self.text(text));
            self.default(&mut column.generated);
            column.domain.iter_mut().for_each(|domain| self.domain(domain));
        }
        table.row_expressions_mut().for_each(|program| self.program(program));
        table.triggers.iter_mut().filter_map(|trigger| trigger.condition.as_mut()).for_each(|text| self.text(text));
    }

    fn domain(&mut self, domain: &mut Domain) {
        self.default(&mut domain.generated);
        domain.checks.iter_mut().for_each(|check| self.program(&mut check.program));
    }

    fn default(&mut self, default: &mut Option<Generated>) {
        if let Some(Generated::Computed(program)) = default {
            self.program(program);
        }
    }

    fn program(&mut self, program: &mut CompiledExpression) {
        self.text(&mut program.text);
        for step in &mut program.steps {
            if let Step::Sql(sql) = step
                && let Some(new) = (self.rewrite)(sql.text())
            {
                sql.set_text(new);
                self.has_changed = true;
            }
        }
    }

    fn text(&mut self, text: &mut String) {
        if let Some(new) = (self.rewrite)(text) {
            (*text, self.has_changed) = (new, true);
        }
    }
}
