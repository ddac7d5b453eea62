//! Decides whether a call means a built-in function or a user-defined one of the same name.
//!
//! That depends on who wrote the call, so that no user can put code into the statements of others. Each function here
//! returns the names that mean user-defined functions in a text. The parser qualifies their calls with `public`; any
//! call of a built-in name that remains unqualified, such as a generated one, means the built-in function.
//!
//! A cast such as `date(x)` has the opposite default: a user's function gets its calls. If the author does not trust
//! that function, the names include `pg_catalog.date`, and the parser writes the CAST. Likewise a user's function
//! stands in for `pg_catalog.f(x)` that is not built in; if the author does not trust it, the parser refuses the call.

use crate::parse::cast_names::type_called;
use crate::statement::{SchemaAction, SchemaStatement};
use model::namespace::{CATALOG_SCHEMA, PUBLIC_SCHEMA, SearchPath, stored_name};
use model::routine::{Routine, RoutineKind};
use model::rules::SqlRules;
use model::{PrivilegeTarget, RequiredRights, Rights};
use sql_cluster::Schema;
use sql_syntax::functions::{is_callable_by_users, is_reserved};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

const ADMIN_NAME: &str = "admin";
/// The functions that are built in since format 17.
const FORMAT_17_NAMES: &str = "
get_byte int2send int4send int8send make_timestamptz num_nonnulls num_nulls overlaps pg_relation_is_updatable
regexp_substr set_byte uuid_send
";

/// The words of a text that name both a built-in and a user-defined function. If there are any, users cannot share a
/// plan of the text.
pub(crate) fn ambiguous_names(text: &str, schema: &dyn Schema) -> BTreeSet<String> {
    let mut is_replaceable = replaceable_names();
    words_where(text, schema, |name| {
        is_replaceable(name) && is_contested(name, ADMIN_NAME, &imposed_path(schema), schema)
            || names_both_functions(name, schema)
    })
}

fn names_both_functions(name: &str, schema: &dyn Schema) -> bool {
    is_callable_by_users(name) && functions_named(name, schema).next().is_some()
}

/// The words of a text, in lower case, that pass a test; none if there are no routines.
fn words_where(text: &str, schema: &dyn Schema, mut test: impl FnMut(&str) -> bool) -> BTreeSet<String> {
    if !schema.has_routines() {
        return BTreeSet::new();
    }
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_')
        .filter(|word| word.starts_with(|c: char| !c.is_ascii_digit()))
        .map(|word| if word.contains(char::is_uppercase) { word.to_lowercase().into() } else { Cow::from(word) })
        .filter(|name| test(name))
        .map(Cow::into_owned)
        .collect()
}

/// Returns a test for the successive words of a text: whether one names a cast, or a function that `pg_catalog` lacks.
fn replaceable_names() -> impl FnMut(&str) -> bool {
    let mut follows_catalog = false;
    move |name| {
        std::mem::replace(&mut follows_catalog, name == CATALOG_SCHEMA) && !is_callable_by_users(name)
            || type_called(name).is_some()
    }
}

/// The replaceable names of a text that a function in `public` or in the path has, which the author does not trust.
fn contested_calls(text: &str, author: &str, path: impl Fn() -> SearchPath, schema: &dyn Schema) -> BTreeSet<String> {
    let mut names = words_where(text, schema, replaceable_names());
    names.retain(|name| is_contested(name, author, &path(), schema));
    names.iter().map(|name| stored_name(CATALOG_SCHEMA, name)).collect()
}

/// Those in a text of the caller.
pub(super) fn contested_calls_of_statement(text: &str, schema: &dyn Schema) -> BTreeSet<String> {
    contested_calls(text, &schema.user_name(), || imposed_path(schema), schema)
}

/// The schemas that the caller has not chosen: `public`, or the whole path if it runs as the owner of a routine.
fn imposed_path(schema: &dyn Schema) -> SearchPath {
    if schema.path_overrides().owner.is_some() { schema.search_path() } else { SearchPath::public() }
}

/// In a text of the caller: the functions that the caller trusts and may execute.
pub(crate) fn shadowed_in_statement(text: &str, schema: &dyn Schema) -> BTreeSet<String> {
    let mut names = words_where(text, schema, |name| names_both_functions(name, schema));
    names.retain(|name| {
        functions_named(name, schema).any(|function| {
            is_trusted(&function, &schema.user_name(), schema) && schema.authorize(&[execution_of(&function)]).is_ok()
        })
    });
    names.extend(contested_calls_of_statement(text, schema));
    names
}

/// In the statements that follow this one in a batch of schema changes.
pub(crate) fn shadowed_after(statement: &SchemaStatement) -> impl Iterator<Item = String> {
    statement.actions.iter().filter_map(|action| match action {
        SchemaAction::CreateRoutine { routine, .. } if routine.kind != RoutineKind::Procedure => {
            is_callable_by_users(&routine.name).then(|| routine.name.clone())
        }
        _ => None,
    })
}

/// In the body of a routine. A stored one means the same for all its callers.
pub(crate) fn shadowed_in_body(routine: &Routine, schema: &dyn Schema) -> BTreeSet<String> {
    let is_stored = schema.routine(&routine.name).is_some_and(|stored| stored.version == routine.version);
    let mut names = words_where(&routine.body, schema, |name| names_both_functions(name, schema));
    match routine.kind {
        _ if !is_stored => names = shadowed_in_statement(&routine.body, schema),
        // Keep the user functions that it called when it was created, which its required privileges record.
        RoutineKind::Function if !routine.is_interpreted => {
            names.retain(|name| functions_named(name, schema).any(|it| routine.needs.contains(&execution_of(&it))))
        }
        RoutineKind::Function | RoutineKind::Procedure | RoutineKind::Aggregate => {
            let owner = schema.owner_of_routine(&routine.name);
            names.retain(|name| functions_named(name, schema).any(|it| is_trusted(&it, &owner, schema)))
        }
    }
    if is_stored {
        let owner = schema.owner_of_routine(&routine.name);
        names.extend(contested_calls(&routine.body, &owner, || schema.search_path_in(routine), schema));
    }
    // A function may wrap the built-in function of its name. It calls itself with the name of its schema.
    names.remove(routine.sql_name());
    names
}

fn functions_named(name: &str, schema: &dyn Schema) -> impl Iterator<Item = Arc<Routine>> + use<> {
    schema.routines_named(name).into_iter().filter(|routine| routine.kind != RoutineKind::Procedure)
}

/// Whether programs from before format 17 may have their own function of this built-in name.
pub(super) fn is_built_in_since_format_17(name: &str) -> bool {
    FORMAT_17_NAMES.split_whitespace().any(|known| known == name)
}

/// Whether the functions of this stored name keep the calls of all users.
pub(super) fn is_trusted_by_all(stored: &str, schema: &dyn Schema) -> bool {
    functions_named(stored, schema).any(|function| is_trusted(&function, ADMIN_NAME, schema))
}

fn is_contested(name: &str, author: &str, path: &SearchPath, schema: &dyn Schema) -> bool {
    let stored = path.searched().chain([PUBLIC_SCHEMA]).map(|namespace| stored_name(namespace, name));
    stored.flat_map(|stored| functions_named(&stored, schema)).any(|function| !is_trusted(&function, author, schema))
}

/// A function from before format 12, or one that is older than the built-in function, has had the calls of all users,
/// and programs rely on that.
fn is_trusted(function: &Routine, author: &str, schema: &dyn Schema) -> bool {
    let (_, name) = schema.split_name(function.sql_name());
    let is_older = |format| {
        format < SqlRules::FORMAT_17.format && (is_built_in_since_format_17(name) || type_called(name).is_some())
    };
    function.named_in_format.is_none_or(is_older) && !is_reserved(function.sql_name())
        || [author, ADMIN_NAME].contains(&schema.owner_of_routine(&function.name).as_str())
}

fn execution_of(function: &Routine) -> RequiredRights {
    RequiredRights { on: PrivilegeTarget::Routine(function.name.clone()), rights: Rights::EXECUTE }
}
