//! Validates and commits changes of stored procedures and functions.
//!
//! Overloaded routines share a name in SQL. One of them may have it as its name in the catalog; the names of the others
//! continue with a parenthesis, as in `fee(integer,text)`.

use crate::access::Object;
use crate::op::FORMAT_12;
use crate::schema::Schema;
use crate::shared::Shared;
use model::error::unknown_name_error;
use model::rewritten_texts::RewrittenTexts;
use model::routine::{Parameter, Returns};
use model::{Code, Error, Format, Result, Routine, RoutineId, SchemaChange, sqlstate};

pub const ROUTINES_MAX: usize = 10_000;
/// Maximum total size of all routine bodies.
pub const BODIES_BYTES_MAX: usize = 16 << 20;

impl Schema {
    /// Looks up a procedure or function. Errors: `NoSuchFunction`, with the nearest name.
    pub fn routine(&self, name: &str) -> Result<&Shared<Routine>> {
        let names = self.routines.keys().map(String::as_str);
        self.routines
            .get(name)
            .ok_or_else(|| unknown_name_error(Code::NoSuchFunction, "procedure or function", name, names))
    }

    /// The routines that SQL calls by this name.
    pub fn routines_named(&self, sql_name: &str) -> Vec<&Shared<Routine>> {
        let overloads = self.routines.range(format!("{sql_name}(")..format!("{sql_name})")).map(|(_, routine)| routine);
        let found = self.routines.get(sql_name).into_iter().chain(overloads);
        found.filter(|routine| routine.sql_name() == sql_name).collect()
    }

    pub fn routine_by_id(&self, id: RoutineId) -> Option<&Shared<Routine>> {
        self.routines.values().find(|routine| routine.id == id)
    }

    /// Validates a change of a routine and fills in its id and version.
    ///
    /// Errors: `AlreadyExists`, `NoSuchFunction`, `InvalidStatement`, `LimitExceeded`.
    pub(crate) fn validate_routine_change(&self, change: &SchemaChange, version: u64) -> Result<SchemaChange> {
        match change {
            SchemaChange::CreateRoutine { routine, replace } => {
                routine.validate()?;
                self.check_signature_is_free(routine.sql_name(), routine)?;
                let known = self.routines.get(&routine.name);
                let id = match known {
                    Some(known) if *replace && known.kind == routine.kind => known.id,
                    Some(known) => return Err(exists(known)),
                    None => self.next_routine_id()?,
                };
                let replaced = known.map_or(0, |known| known.definition_bytes());
                let bodies: usize = self.routines.values().map(|routine| routine.definition_bytes()).sum();
                if bodies - replaced + routine.definition_bytes() > BODIES_BYTES_MAX {
                    let mib = BODIES_BYTES_MAX >> 20;
                    let message = format!("the bodies of all procedures and functions have at most {mib} MiB together");
                    return Err(Error::new(Code::LimitExceeded, message));
                }
                Ok(SchemaChange::CreateRoutine {
                    routine: Routine { id, version, ..routine.clone() },
                    replace: *replace,
                })
            }
            SchemaChange::RenameRoutine { name, to, .. } => {
                let routine = self.routine(name)?;
                match self.routines.get(to) {
                    Some(known) => Err(exists(known)),
                    None => self.check_signature_is_free(to, routine).map(|()| change.clone()),
                }
            }
            SchemaChange::DropRoutine { name } => self.routine(name).map(|_| change.clone()),
            other => Err(Error::internal(format!("the change of \"{}\" is not a routine change", other.object_name()))),
        }
    }

    /// Errors: `AlreadyExists` if another routine of this name has the same input types.
    fn check_signature_is_free(&self, sql_name: &str, routine: &Routine) -> Result<()> {
        let mut others = self.routines_named(sql_name).into_iter().filter(|other| other.name != routine.name);
        others.find(|other| other.input_types() == routine.input_types()).map_or(Ok(()), |known| Err(exists(known)))
    }

    /// Checks that a change leaves no function without the table whose row type it uses. With CASCADE, the statement
    /// drops such functions itself.
    ///
    /// Errors: `InUse`; `NoSuchTable` for a new function whose table was dropped.
    pub(crate) fn check_row_types(&self, change: &SchemaChange) -> Result<()> {
        match change {
            SchemaChange::CreateRoutine { routine, .. } => {
                routine.row_types().try_for_each(|table| self.table(table).map(drop))
            }
            SchemaChange::DropTable { table, cascade: false } => {
                let user = self.routines.values().find(|routine| routine.row_types().any(|used| used == table));
                let Some(user) = user else { return Ok(()) };
                let verb = if user.row_type_table() == Some(table.as_str()) { "returns" } else { "takes" };
                let message =
                    format!("table \"{table}\" can not be dropped: {} {} {verb} its rows", user.kind, user.signature());
                Err(Error::new(Code::InUse, message).with_hint("drop the function first, or both with CASCADE"))
            }
            _ => Ok(()),
        }
    }

    /// Lets the routines that use the row type of a table follow its new name.
    pub(crate) fn rename_row_type(&mut self, from: &str, to: &str, version: u64) {
        let users = self.routines.values_mut().filter(|routine| routine.row_types().any(|used| used == from));
        for routine in users.map(Shared::make_mut) {
            routine.version = version;
            let result = if let Returns::RowOf { relation, .. } = &mut routine.returns { Some(relation) } else { None };
            let tables = routine.parameters.iter_mut().filter_map(|it| it.row_type.as_mut()).chain(result);
            tables.filter(|table| table.as_str() == from).for_each(|table| to.clone_into(table));
        }
    }

    /// Checks that a change does not break a view that calls the function. Applies from format 7 on.
    ///
    /// Errors: `InUse`; `NoSuchFunction` for a new view whose function was dropped; `SchemaChanged` for a rename that
    /// lacks the query of a view.
    pub(crate) fn check_functions_of_views(&self, change: &SchemaChange) -> Result<()> {
        let (name, what) = match change {
            SchemaChange::CreateView { view, .. } => {
                return view.calls.iter().try_for_each(|name| self.routine(name).map(drop));
            }
            SchemaChange::DropRoutine { name } => (name, "be dropped"),
            SchemaChange::RenameRoutine { name, views: Some(texts), .. } => {
                let mut callers = self.views.values().filter(|view| view.calls.contains(name));
                let Some(view) = callers.find(|view| texts.new_form(&view.text).is_none()) else { return Ok(()) };
                return Err(Error::new(Code::SchemaChanged, format!("view \"{}\" was changed meanwhile", view.name)));
            }
            SchemaChange::RenameRoutine { name, views: None, .. } => (name, "be renamed"),
            SchemaChange::CreateRoutine { routine, replace: true }
                if self.routines.get(&routine.name).is_some_and(|known| !is_call_compatible(routine, known)) =>
            {
                (&routine.name, "change its parameters or its result type")
            }
            _ => return Ok(()),
        };
        let caller = self.views.values().find(|view| view.calls.contains(name));
        let Some(view) = caller.filter(|_| self.routines.contains_key(name)) else { return Ok(()) };
        let message = format!("function \"{name}\" can not {what}: view \"{}\" calls it", view.name);
        Err(Error::new(Code::InUse, message).with_hint("drop the view first"))
    }

    /// Lets the views that call a function follow its new name.
    fn rename_in_views(&mut self, name: &str, to: &str, texts: &RewrittenTexts, version: u64) {
        self.rewrite_views(texts, version);
        let callers = self.views.values_mut().filter(|view| view.calls.iter().any(|called| called == name));
        for view in callers.map(Shared::make_mut) {
            view.calls.iter_mut().filter(|called| *called == name).for_each(|called| to.clone_into(called));
            view.calls.sort();
        }
    }

    /// Checks that a change does not break an aggregate, or the default of a parameter, that calls the function.
    ///
    /// Errors: `InUse`; `NoSuchFunction` for a new routine whose function was dropped.
    pub(crate) fn check_functions_of_routines(&self, change: &SchemaChange) -> Result<()> {
        let (name, new, what) = match change {
            SchemaChange::DropRoutine { name } => (name, None, "be dropped"),
            SchemaChange::RenameRoutine { name, .. } => (name, None, "be renamed"),
            SchemaChange::CreateRoutine { routine, replace } => {
                routine.depends_on.iter().try_for_each(|name| self.routine(name).map(drop))?;
                if !replace {
                    return Ok(());
                }
                (&routine.name, Some(routine), "change its parameters or its result type")
            }
            _ => return Ok(()),
        };
        let Some(old) = self.routines.get(name) else { return Ok(()) };
        // An aggregate passes no defaults.
        let still_fits = |caller: &Routine| {
            new.is_some_and(|new| {
                is_call_compatible(new, old)
                    && (caller.aggregate.is_none() || new.parameters.len() == old.parameters.len())
            })
        };
        let Some(caller) = self.routines.values().find(|it| it.depends_on.contains(name) && !still_fits(it)) else {
            return Ok(());
        };
        let message = format!("function \"{name}\" can not {what}: {} {} calls it", caller.kind, caller.signature());
        Err(Error::new(Code::InUse, message).with_hint(format!("drop the {} first", caller.kind)))
    }

    /// Returns the id for a new routine, after checking the limit on their number.
    fn next_routine_id(&self) -> Result<RoutineId> {
        if self.routines.len() >= ROUTINES_MAX {
            let message = format!("a cluster has {ROUTINES_MAX} procedures and functions at most");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        self.routine_id_last.checked_add(1).ok_or_else(|| Error::internal("routine ids are exhausted"))
    }

    /// Applies a change that `validate_routine_change` accepted; returns the dropped object, if any.
    pub(crate) fn commit_routine(&mut self, change: &SchemaChange, version: u64, format: Format) -> Option<Object> {
        let format = (format >= FORMAT_12).then_some(format);
        match change {
            SchemaChange::CreateRoutine { routine, .. } => {
                self.routine_id_last = self.routine_id_last.max(routine.id);
                let named_in_format = self.routines.get(&routine.name).map_or(format, |known| known.named_in_format);
                self.routines.insert(routine.name.clone(), Shared::new(Routine { named_in_format, ..routine.clone() }));
            }
            SchemaChange::RenameRoutine { name, to, views } => {
                views.iter().for_each(|texts| self.rename_in_views(name, to, texts, version));
                if let Some(mut routine) = self.routines.remove(name) {
                    let renamed = routine.make_mut();
                    renamed.name.clone_from(to);
                    renamed.overloads = None;
                    (renamed.version, renamed.named_in_format) = (version, format);
                    self.routines.insert(to.clone(), routine);
                }
            }
            SchemaChange::DropRoutine { name } => {
                return self.routines.remove(name).map(|routine| Object::Routine(routine.id));
            }
            _ => {}
        }
        None
    }
}

/// Whether `new` accepts every argument list that `old` does, and has the same return type.
fn is_call_compatible(new: &Routine, old: &Routine) -> bool {
    let keeps = |(old, new): (&Parameter, &Parameter)| {
        (old.ty, old.mode, old.own_type_name()) == (new.ty, new.mode, new.own_type_name())
            && (!old.has_default() || new.has_default())
    };
    let added = new.parameters.get(old.parameters.len()..);
    (&new.returns, &new.declared_results) == (&old.returns, &old.declared_results)
        && old.parameters.iter().zip(&new.parameters).all(keeps)
        && added
            .is_some_and(|added| added.iter().all(|parameter| parameter.has_default() && !parameter.mode.is_output()))
}

fn exists(known: &Routine) -> Error {
    Error::new(Code::AlreadyExists, format!("{} \"{}\" exists already", known.kind, known.name))
        .with_sqlstate(sqlstate::DUPLICATE_FUNCTION)
}
