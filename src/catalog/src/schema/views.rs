//! Views and their dependencies: an object that a view reads cannot be dropped, and changes only while the view is
//! detached from it (`model::view_readers`).

use crate::access::Object;
use crate::schema::Schema;
use crate::shared::Shared;
use crate::state::State;
use model::rewritten_texts::RewrittenTexts;
use model::schema::VIEW_DEPTH_MAX;
use model::view_readers::{ReadersChange, ViewQuery};
use model::{Code, Error, Result, View};
use std::collections::BTreeSet;

pub const VIEWS_MAX: usize = 10_000;

impl State {
    /// Errors: `NoSuchTable`, `AlreadyExists`; `InUse` if another view reads it, whose text has the old name.
    pub(super) fn check_view_rename(&self, name: &str, to: &str) -> Result<()> {
        self.schema.views.get(name).ok_or_else(|| missing_view(name))?;
        self.check_new_name(to)?;
        let what = format!("view \"{name}\" cannot be renamed");
        self.schema.check_unused(name, &what, "drop the other view first and recreate it afterwards")
    }

    /// Renames a view. It keeps its owner, privileges and comments.
    pub(super) fn rename_view(&mut self, name: &str, to: &str, version: u64) -> Result<()> {
        let schema = self.schema.make_mut();
        let view = schema.views.remove(name).ok_or_else(|| missing_view(name))?;
        schema.views.insert(to.to_owned(), Shared::new(View { name: to.to_owned(), version, ..View::clone(&view) }));
        let (old, new) = (Object::View(name.to_owned()), Object::View(to.to_owned()));
        if let Some(comments) = schema.object_comments.remove(&old) {
            schema.object_comments.insert(new.clone(), comments);
        }
        self.transfer_access(old, new);
        Ok(())
    }
}

fn missing_view(name: &str) -> Error {
    Error::new(Code::NoSuchTable, format!("view \"{name}\" does not exist"))
}

impl Schema {
    /// Names of the views that read this table or view directly.
    fn readers<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s str> {
        let reads = move |view: &&Shared<View>| view.uses.iter().any(|used| used == name);
        self.views.values().filter(reads).map(|view| view.name.as_str())
    }

    /// All views that need this table or view, directly or through others.
    pub(crate) fn dependents(&self, name: &str) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut left = vec![name.to_owned()];
        while let Some(name) = left.pop() {
            for reader in self.readers(&name) {
                if found.insert(reader.to_owned()) {
                    left.push(reader.to_owned());
                }
            }
        }
        found
    }

    /// Errors: `InUse` when a view reads it.
    pub(crate) fn check_unused(&self, name: &str, what: &str, hint: &str) -> Result<()> {
        let Some(reader) = self.readers(name).next() else { return Ok(()) };
        let message = format!("{what}: view \"{reader}\" reads it");
        Err(Error::new(Code::InUse, message).with_hint(hint))
    }

    /// Errors: `SchemaChanged` unless the relation has the readers for which the change was compiled.
    pub(super) fn check_readers(&self, relation: &str, change: &ReadersChange) -> Result<()> {
        let is_current = match change {
            ReadersChange::Detach(listed) => {
                let present = self.readers(relation).map(|name| (name, self.views[name].fingerprint()));
                listed.iter().map(|(name, it)| (name.as_str(), *it)).collect::<BTreeSet<_>>() == present.collect()
            }
            ReadersChange::Attach(listed) => listed.iter().all(|(name, _)| self.views.contains_key(name)),
            ReadersChange::Rewrite(_) => return Ok(()),
        };
        if is_current && (self.tables.contains_key(relation) || self.views.contains_key(relation)) {
            return Ok(());
        }
        Err(Error::new(Code::SchemaChanged, format!("the views of \"{relation}\" were changed meanwhile")))
    }

    pub(super) fn change_readers(&mut self, relation: &str, change: &ReadersChange, version: u64) {
        match change {
            ReadersChange::Rewrite(texts) => self.rewrite_views(texts, version),
            ReadersChange::Detach(listed) => {
                for (name, _) in listed {
                    self.views.get_mut(name).into_iter().for_each(|it| it.make_mut().uses.retain(|it| it != relation));
                }
            }
            ReadersChange::Attach(listed) => {
                for (name, query) in listed {
                    let Some(view) = self.views.get_mut(name).map(Shared::make_mut) else { continue };
                    view.uses.push(relation.to_owned());
                    view.uses.sort();
                    if let Some(ViewQuery { text, columns }) = query.clone() {
                        (view.text, view.columns, view.version) = (text, columns, version);
                    }
                }
            }
        }
    }

    /// Gives the views the queries that they have after a rename.
    pub(super) fn rewrite_views(&mut self, texts: &RewrittenTexts, version: u64) {
        for view in self.views.values_mut() {
            if let Some(text) = texts.new_form(&view.text).filter(|new| *new != view.text).map(str::to_owned) {
                let view = view.make_mut();
                (view.text, view.version) = (text, version);
            }
        }
    }

    /// The nesting depth of views at `name` (0 for a table); None if it exceeds `depth_max`.
    fn depth(&self, name: &str, depth_max: usize) -> Option<usize> {
        let Some(view) = self.views.get(name) else { return Some(0) };
        let depth_max = depth_max.checked_sub(1)?;
        let below: Option<Vec<usize>> = view.uses.iter().map(|used| self.depth(used, depth_max)).collect();
        Some(1 + below?.into_iter().max().unwrap_or(0))
    }

    /// Validates a new view.
    ///
    /// Errors: `AlreadyExists`, `NoSuchTable`, `InvalidStatement`, `InUse`, `LimitExceeded`.
    pub(crate) fn check_view(&self, view: &View, replace: bool) -> Result<()> {
        view.validate()?;
        match self.views.get(&view.name) {
            Some(known) if replace => self.check_replacement(known, view)?,
            None if self.views.len() < VIEWS_MAX => {}
            None => return Err(Error::new(Code::LimitExceeded, format!("a cluster has {VIEWS_MAX} views at most"))),
            Some(_) => {
                return Err(Error::new(Code::AlreadyExists, format!("view \"{}\" exists already", view.name)));
            }
        }
        for used in &view.uses {
            if !self.views.contains_key(used) && self.operable_table(used).is_none() {
                return Err(Error::new(Code::NoSuchTable, format!("table \"{used}\" does not exist")));
            }
        }
        let depths: Option<Vec<usize>> = view.uses.iter().map(|used| self.depth(used, VIEW_DEPTH_MAX - 1)).collect();
        if depths.is_none() {
            let message = format!("views can be nested at most {VIEW_DEPTH_MAX} deep");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        Ok(())
    }

    fn check_replacement(&self, known: &View, view: &View) -> Result<()> {
        let dependents = self.dependents(&view.name);
        let own = |used: &&String| **used == view.name || dependents.contains(*used);
        if let Some(used) = view.uses.iter().find(own) {
            let message = format!("view \"{}\" would read itself, through \"{used}\"", view.name);
            return Err(Error::new(Code::InvalidStatement, message));
        }
        let outer = |view: &View| view.columns.iter().map(|(_, outer)| outer.clone()).collect::<Vec<_>>();
        match dependents.first() {
            Some(reader) if !outer(view).starts_with(&outer(known)) => {
                let message = format!("view \"{}\" would lose columns that view \"{reader}\" may read", view.name);
                Err(Error::new(Code::InUse, message).with_hint("keep the columns and add new ones behind them"))
            }
            _ => Ok(()),
        }
    }
}
