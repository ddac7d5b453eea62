//! Reports which columns are visible wherever a body writes certain names, so that it can follow a renamed column.

use super::binder::Binder;
use super::queries::Relation;
use crate::body::{Body, Fragment, VariableType};
use crate::statement::{Assignment, Insert, OnConflict, Statement};
use model::Result;
use sql_cluster::Schema;
use sql_syntax::position::Position;
use sql_syntax::walk;
use sql_syntax::{Name, fold_case};
use sqlparser::ast::Expr;

/// A column, by the positions of its level, of its relation there, and of itself. A rename changes none of them.
pub(crate) type Place = (usize, usize, usize);

/// One use of a name that may be a column's.
pub(crate) struct Sighting {
    pub at: Position,
    pub qualifier: Option<String>,
    pub name: String,
    /// The variable that it means unless a column hides that.
    pub variable: Option<usize>,
    /// The parameters that are rows, and then the relations of each enclosing query, innermost last.
    levels: Vec<Vec<Relation>>,
}

impl Sighting {
    /// The columns that a name would mean here. There are several if it is ambiguous, or if USING has merged them.
    pub fn places(&self, qualifier: Option<&str>, name: &str) -> Vec<Place> {
        // A field of a parameter needs its qualifier.
        for level in (usize::from(qualifier.is_none())..self.levels.len()).rev() {
            let mut found = Vec::new();
            for (at, relation) in self.levels[level].iter().enumerate() {
                let named = relation.columns.iter().enumerate().filter(|(_, column)| *column == name);
                if qualifier.is_none_or(|qualifier| qualifier == relation.name) {
                    found.extend(named.map(|(column, _)| (level, at, column)));
                }
            }
            if !found.is_empty() {
                return found;
            }
        }
        Vec::new()
    }

    /// The names of a relation and of its column. The first is empty if the relation has none.
    pub fn names(&self, place: Place) -> Option<(&str, &str)> {
        let (level, relation, column) = place;
        let relation = self.levels.get(level)?.get(relation)?;
        Some((&relation.name, relation.columns.get(column)?))
    }
}

/// The names that a binder looks out for, and their uses so far.
pub(super) struct Watch {
    names: Vec<String>,
    found: Vec<Sighting>,
}

/// Returns the uses of `names` in a statement. If one position has several, the first is the right one.
///
/// Errors: those of `Binder::statement`.
pub(crate) fn sightings(
    body: &Body,
    sql: &Fragment<Statement>,
    names: &[&str],
    schema: &dyn Schema,
) -> Result<Vec<Sighting>> {
    let mut binder = Binder::by_position(body, schema, sql.scope);
    binder.watch = Some(Watch { names: names.iter().map(|name| (*name).to_owned()).collect(), found: Vec::new() });
    binder.statement(&mut Statement::clone(&sql.tree))?;
    Ok(binder.watch.map(|watch| watch.found).unwrap_or_default())
}

fn unnamed(columns: &[String]) -> Vec<Relation> {
    vec![Relation { name: String::new(), columns: columns.to_vec() }]
}

impl Binder<'_> {
    pub(super) fn note_name(&mut self, expr: &Expr) {
        self.note_expression(expr, |binder| binder.levels.clone());
    }

    /// Notes a key of ORDER BY or DISTINCT ON, where an output column hides those of tables.
    pub(super) fn note_sort_key(&mut self, key: &Expr, outputs: &[String]) {
        self.note_expression(key, |binder| [binder.levels.clone(), vec![unnamed(outputs)]].concat());
    }

    /// Notes a key of GROUP BY, where the columns of tables hide an output column.
    pub(super) fn note_group_key(&mut self, key: &Expr, outputs: &[String]) {
        self.note_expression(key, |binder| [vec![unnamed(outputs)], binder.levels.clone()].concat());
    }

    /// Notes a column of USING. It must stay the name of a column on both sides.
    pub(super) fn note_join_column(&mut self, name: Name) {
        self.note(vec![name], |binder| Vec::from_iter(binder.levels.last().cloned()));
    }

    pub(super) fn note_assigned(&mut self, table: &Name, assignments: &[Assignment]) {
        assignments.iter().for_each(|(column, _)| self.note_target(table, column));
    }

    fn note_target(&mut self, table: &Name, column: &Name) {
        let table = std::slice::from_ref(&table.text);
        self.note(vec![column.clone()], |binder| vec![unnamed(&binder.stored_columns(table))]);
    }

    /// Notes the parts of an INSERT that cannot have variables, and makes EXCLUDED visible to the rest.
    pub(super) fn note_insert(&mut self, insert: &Insert) -> Result<()> {
        if self.watch.is_none() {
            return Ok(());
        }
        let listed = insert.columns.iter().chain(&insert.conflict_target).flatten();
        listed.for_each(|column| self.note_target(&insert.table, column));
        if let Some(index) = &insert.conflict_index {
            let keys = index.keys.iter().map(|(key, _)| key);
            walk::change(&mut Vec::from_iter(keys.chain(&index.predicate).cloned()), self)?;
        }
        if let OnConflict::Update { assignments, .. } = &insert.on_conflict {
            self.note_assigned(&insert.table, assignments);
            let columns = self.stored_columns(std::slice::from_ref(&insert.table.text));
            // As an outer row, it leaves the names without a qualifier to the existing row.
            let own = self.levels.len().saturating_sub(1);
            self.levels.insert(own, vec![Relation { name: "excluded".to_owned(), columns }]);
        }
        Ok(())
    }

    fn note_expression(&mut self, expr: &Expr, levels: impl FnOnce(&Self) -> Vec<Vec<Relation>>) {
        match expr {
            _ if self.watch.is_none() => {}
            Expr::Identifier(name) => self.note(vec![fold_case(name)], levels),
            Expr::CompoundIdentifier(parts) => self.note(parts.iter().map(fold_case).collect(), levels),
            _ => {}
        }
    }

    fn note(&mut self, mut parts: Vec<Name>, levels: impl FnOnce(&Self) -> Vec<Vec<Relation>>) {
        let is_watched = |last: &Name| self.watch.as_ref().is_some_and(|watch| watch.names.contains(&last.text));
        if !parts.last().is_some_and(is_watched) {
            return;
        }
        let variable = self.find(&Vec::from_iter(parts.iter().map(|part| part.text.clone()))).map(|it| it.variable);
        let Some(Name { text: name, at: Some(at) }) = parts.pop() else { return };
        let rows = self.environment.body.variables.iter().filter_map(|it| match &it.ty {
            VariableType::Row(table) => {
                Some(Relation { name: it.name.clone(), columns: self.stored_columns(std::slice::from_ref(table)) })
            }
            _ => None,
        });
        let levels = std::iter::once(rows.collect()).chain(levels(self)).collect();
        let sighting = Sighting { at, qualifier: parts.pop().map(|part| part.text), name, variable, levels };
        if let Some(watch) = &mut self.watch {
            watch.found.push(sighting);
        }
    }
}
