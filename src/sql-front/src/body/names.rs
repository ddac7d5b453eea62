//! The names of a body's variables and labels, and the places in which each is visible.
//!
//! Every name links to the one that was visible before it, so one position identifies a whole scope.

use sql_syntax::PUBLIC_SCHEMA;

/// The variables of a trigger function that follow NEW and OLD.
pub const TRIGGER_VARIABLES: [&str; 10] = [
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_relid",
    "tg_nargs",
    TRIGGER_ARGUMENTS,
];
/// The only array whose subscripts begin at 0.
pub const TRIGGER_ARGUMENTS: &str = "tg_argv";

/// The catalog's name of a table or a function, from the parts of the name that is written.
pub fn catalog_name(parts: &[String]) -> String {
    match parts {
        [schema, name] if schema == PUBLIC_SCHEMA => name.clone(),
        _ => parts.join("."),
    }
}

/// The names that are visible at one place of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope(usize);

impl Scope {
    /// The scope that has nothing but the routine's name as a label.
    pub const ROOT: Self = Self(0);
}

#[derive(Debug)]
pub struct Names {
    entries: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    name: String,
    /// None for the beginning of a block or a loop, whose label is the name.
    variable: Option<usize>,
    previous: Option<Scope>,
}

impl Names {
    pub fn new(routine: &str) -> Self {
        Self { entries: vec![Entry { name: routine.to_owned(), variable: None, previous: None }] }
    }

    /// The label of the parameters; empty in a DO block.
    pub fn routine(&self) -> &str {
        self.entries.first().map_or("", |root| &root.name)
    }

    /// Begins a block within a scope. Its label may be empty.
    pub fn begin_block(&mut self, outer: Scope, label: &str) -> Scope {
        self.push(Entry { name: label.to_owned(), variable: None, previous: Some(outer) })
    }

    pub fn add_variable(&mut self, scope: Scope, name: &str, variable: usize) -> Scope {
        self.push(Entry { name: name.to_owned(), variable: Some(variable), previous: Some(scope) })
    }

    fn push(&mut self, entry: Entry) -> Scope {
        self.entries.push(entry);
        Scope(self.entries.len() - 1)
    }

    /// The entries of a scope, from the innermost.
    fn visible(&self, scope: Scope) -> impl Iterator<Item = &Entry> {
        std::iter::successors(self.entries.get(scope.0), |entry| self.entries.get(entry.previous?.0))
    }

    pub fn find(&self, scope: Scope, name: &str) -> Option<usize> {
        self.visible(scope).filter(|entry| entry.name == name).find_map(|entry| entry.variable)
    }

    /// Whether the innermost block already has this name.
    pub fn is_in_block(&self, scope: Scope, name: &str) -> bool {
        self.visible(scope).take_while(|entry| entry.variable.is_some()).any(|entry| entry.name == name)
    }

    /// Finds `label.name`. Unlike in PostgreSQL, the routine's name also labels its outermost block.
    pub fn find_qualified(&self, scope: Scope, label: &str, name: &str) -> Option<usize> {
        let (mut in_block, mut in_inner_block) = (None, None);
        for entry in self.visible(scope) {
            match entry.variable {
                Some(variable) if entry.name == name => in_block = in_block.or(Some(variable)),
                Some(_) => {}
                None if entry.name == label && in_block.is_some() => return in_block,
                None if entry.name == label && entry.previous.is_none() => return in_inner_block,
                None => in_inner_block = in_block.take(),
            }
        }
        None
    }
}
