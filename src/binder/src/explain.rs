//! Prints a bound query with a line for each node, for tests.

use crate::TableDescription;
use crate::privileges::TablePrivileges;
use crate::relation::{
    AggregateCall, BoundQuery, Computed, FrameBound, Query, Relation, RowLock, SortKey, Source, Step, WindowCall,
};
use crate::writes::{Action, Assignments, ConflictAction, NewValue, Write};
use std::fmt::{self, Display, Formatter};

fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// Empty if there are no items.
fn clause<T: Display>(name: &str, items: impl IntoIterator<Item = T>) -> String {
    Some(list(items)).filter(|items| !items.is_empty()).map_or_else(String::new, |items| format!(" {name} [{items}]"))
}

fn line(f: &mut Formatter<'_>, depth: usize, text: impl Display) -> fmt::Result {
    writeln!(f, "{}{}", "  ".repeat(depth), text.to_string().trim_end())
}

impl Display for BoundQuery {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write_query(f, &self.query, 0)?;
        for (position, subquery) in self.subqueries.iter().enumerate() {
            line(f, 0, format!("Subquery {position}: {:?} {}", subquery.kind, list(&subquery.columns)))?;
            write_query(f, &subquery.query, 1)?;
        }
        for (position, with) in self.with_queries.iter().enumerate() {
            line(f, 0, format!("With {position}: {}", with.name))?;
            write_query(f, &with.query, 1)?;
            with.recursion.iter().try_for_each(|recursion| write_query(f, &recursion.query, 1))?;
        }
        Ok(())
    }
}

fn write_query(f: &mut Formatter<'_>, query: &Query, depth: usize) -> fmt::Result {
    line(f, depth, format!("Output {}", list(query.outputs.iter().map(|it| format!("{}: {}", it.name, it.value)))))?;
    write_relation(f, &query.relation, depth + 1)
}

fn write_relation(f: &mut Formatter<'_>, relation: &Relation, depth: usize) -> fmt::Result {
    match relation {
        Relation::OneRow => Ok(()),
        Relation::Step(input, step) => line(f, depth, step).and_then(|()| write_relation(f, input, depth + 1)),
        Relation::Join { kind, left, right, condition } => {
            line(f, depth, format!("{kind:?} join{}", clause("on", condition)))?;
            [left, right].into_iter().try_for_each(|side| write_relation(f, side, depth + 1))
        }
        Relation::Source(source, columns) => {
            let (title, queries): (String, &[Query]) = match source {
                Source::Table(table) => (format!("Scan {}", table.name), &[]),
                Source::Values(rows) => {
                    (format!("Values {}", list(rows.iter().map(|it| format!("[{}]", list(it))))), &[])
                }
                Source::Derived(query) => ("Derived".into(), std::slice::from_ref(query)),
                Source::SetOperation { operator, is_all, operands } => {
                    (format!("{operator:?}{}", if *is_all { " all" } else { "" }), &**operands)
                }
                Source::With(position) => (format!("With {position}"), &[]),
                Source::WorkTable(position) => (format!("Work table {position}"), &[]),
            };
            line(f, depth, format!("{title} {}", list(columns).replace(',', "")))?;
            queries.iter().try_for_each(|query| write_query(f, query, depth + 1))
        }
    }
}

impl Display for Step {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Filter(condition) => write!(f, "Filter {condition}"),
            Self::Mark(column) => write!(f, "Mark {column}"),
            Self::Compute(values) => write!(f, "Compute {}", list(values)),
            Self::Expand { calls, ordinality } => {
                write!(f, "Expand {}{}", list(calls), clause("ordinality", ordinality))
            }
            Self::Aggregate { keys, sets, calls } => {
                let sets = sets.iter().flatten().map(|set| format!("({})", list(set)));
                write!(f, "Aggregate{}{} {}", clause("by", keys), clause("sets", sets), list(calls))
            }
            Self::Window(calls) => write!(f, "Window {}", list(calls)),
            Self::Distinct(keys) => write!(f, "Distinct {}", list(keys)),
            Self::DistinctOn { keys, order } => write!(f, "Distinct on {}{}", list(keys), clause("order", order)),
            Self::Sort(keys) => write!(f, "Sort {}", list(keys)),
            Self::Limit { offset, count, with_ties } => {
                let ties = if *with_ties { " with ties" } else { "" };
                write!(f, "Limit{}{}{ties}", clause("offset", offset), clause("count", count))
            }
            Self::Barrier => f.write_str("Barrier"),
            Self::Lock(locks) => write!(f, "Lock {}", list(locks)),
            Self::Write(write) => {
                let Write { table, old_row, returned_row, xmax, action } = &**write;
                let rows = clause("old", old_row) + &clause("returned", returned_row) + &clause("xmax", xmax);
                write!(f, "Write {}{rows}: {}", table.name, action_text(action, table))
            }
        }
    }
}

impl Display for RowLock {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}] {} {:?}", self.table.name, list(&self.columns), self.mode.name(), self.wait)
    }
}

fn column_names<'p>(table: &TableDescription, positions: impl IntoIterator<Item = &'p usize>) -> String {
    list(positions.into_iter().filter_map(|position| table.columns.get(*position)).map(|column| &column.name))
}

fn value_text(value: &NewValue) -> String {
    value.as_ref().map_or_else(|| "default".into(), ToString::to_string)
}

fn update_text(assignments: &Assignments, table: &TableDescription) -> String {
    let values =
        assignments.values.iter().map(|(at, value)| format!("{} = {}", column_names(table, [at]), value_text(value)));
    format!("update {}{}", list(values), clause("with", &assignments.records))
}

fn action_text(action: &Action, table: &TableDescription) -> String {
    match action {
        Action::Insert(new, conflict) => {
            let rows = list(new.rows.iter().map(|row| format!("[{}]", list(row.iter().map(value_text)))));
            let conflict = conflict.iter().map(|conflict| {
                let action = match &conflict.action {
                    ConflictAction::Nothing => "nothing".into(),
                    ConflictAction::Replace => "replace".into(),
                    ConflictAction::Update(it) => {
                        update_text(&it.assignments, table)
                            + &clause("where", &it.condition)
                            + &clause("excluded", &it.excluded)
                    }
                };
                format!("; on conflict [{}] {action}", list(&conflict.arbiters))
            });
            format!("insert ({}) {rows}{}", column_names(table, &new.positions), list(conflict))
        }
        Action::Update(assignments) => update_text(assignments, table),
        Action::Delete => "delete".into(),
        Action::Merge { is_matched, clauses } => clauses.iter().fold(format!("merge by {is_matched}"), |text, it| {
            let kind = if it.is_matched { "matched" } else { "not matched" };
            let action = it.action.as_ref().map_or("nothing".into(), |action| action_text(action, table));
            format!("{text}; {kind}{} {action}", clause("and", &it.condition))
        }),
    }
}

/// As in GRANT: `SELECT (a, b), UPDATE (b) ON t`, and for the owner of a view `... ON t TO owner`.
impl Display for TablePrivileges {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let kinds = [("SELECT", &self.select), ("INSERT", &self.insert), ("UPDATE", &self.update)];
        let needed = kinds.into_iter().filter_map(|(name, columns)| match columns.as_ref()? {
            any if any.is_empty() => Some(name.to_owned()),
            columns => Some(format!("{name} ({})", column_names(&self.table, columns))),
        });
        write!(f, "{} ON {}", list(needed.chain(self.delete.then(|| "DELETE".into()))), self.table.name)?;
        self.role.iter().try_for_each(|role| write!(f, " TO {role}"))
    }
}

impl<T: Display> Display for Computed<T> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {}", self.column, self.value)
    }
}

impl Display for SortKey {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let direction = if self.is_descending { " desc" } else { "" };
        write!(f, "{}{direction}{}", self.value, if self.are_nulls_first { " nulls first" } else { "" })
    }
}

impl Display for AggregateCall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let distinct = if self.is_distinct { "distinct " } else { "" };
        write!(f, "{}({distinct}{})", self.entry.signature.name, list(&self.arguments))?;
        write!(f, "{}{}", clause("order", &self.order), clause("filter", &self.filter))
    }
}

impl Display for WindowCall {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { call, window } = self;
        write!(f, "{call}{}{}", clause("partition", &window.partition), clause("order", &window.order))?;
        window.frame.iter().try_for_each(|frame| write!(f, " {} [{}, {}]", frame.units, frame.start, frame.end))?;
        window.frame.iter().filter_map(|frame| frame.exclusion).try_for_each(|it| write!(f, " EXCLUDE {}", it.words()))
    }
}

impl Display for FrameBound {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unbounded => f.write_str("unbounded"),
            Self::Preceding(offset) => write!(f, "{offset} preceding"),
            Self::CurrentRow => f.write_str("current row"),
            Self::Following(offset) => write!(f, "{offset} following"),
        }
    }
}
