//! Finds the built-in function that a name means, if no user's function has it.
//!
//! The parser puts `public` before each name that the manual does not list, since it may be that of a user's function.

use super::calls::function_name;
use crate::Binder;
use crate::errors::at;
use model::{Error, Extension, Result};
use scalar::builtins;
use sql_syntax::extension_calls::{INTERNAL_FUNCTIONS, function_name_in_public_schema};
use sql_syntax::functions::{check_supported, is_callable_by_users, resolve_list_alias};
use sqlparser::ast::{ObjectName, Spanned};

/// Another name of a function, and the name of its entries.
const ALIASES: [(&str, &str); 34] = [
    ("array_contains", "array_has"),
    ("array_empty", "empty"),
    ("array_extract", "array_element"),
    ("array_indexof", "array_position"),
    ("array_join", "array_to_string"),
    ("array_push_back", "array_append"),
    ("array_push_front", "array_prepend"),
    ("array_remove_all", "array_remove"),
    ("array_replace_all", "array_replace"),
    ("array_concat", "array_cat"),
    ("arrays_overlap", "array_has_any"),
    ("covar", "covar_samp"),
    ("current_catalog", "current_database"),
    ("current_role", "current_user"),
    ("current_time", "localtime"),
    ("datetrunc", "date_trunc"),
    ("dot_product", "inner_product"),
    ("element_at", "map_extract"),
    ("ifnull", "nvl"),
    ("instr", "strpos"),
    ("list_zip", "arrays_zip"),
    ("make_list", "make_array"),
    ("mean", "avg"),
    ("quantile_cont", "percentile_cont"),
    ("rand", "random"),
    ("signum", "sign"),
    ("string_to_list", "string_to_array"),
    ("substring_index", "substr_index"),
    ("today", "current_date"),
    ("trim", "btrim"),
    ("user", "current_user"),
    ("var", "var_samp"),
    ("var_population", "var_pop"),
    ("var_sample", "var_samp"),
];

impl Binder<'_> {
    /// Errors: `NoSuchFunction`, also for an extension that is not installed; those of `check_supported`.
    pub(crate) fn builtin_name(&self, written: &ObjectName) -> Result<String> {
        if !self.catalog.is_lenient() {
            return function_name(written);
        }
        let name = match function_name_in_public_schema(written) {
            Some((name, true)) if !is_callable_by_users(&name) => {
                let last = written.0.last().map_or_else(|| written.span(), Spanned::span);
                self.check_unlisted(&name).map(|()| name).map_err(at(last))?
            }
            // pgcrypto has these two as well.
            Some((name, true)) if name == "digest" || name == "gen_random_uuid" => name,
            _ => function_name(written)?,
        };
        if INTERNAL_FUNCTIONS.contains(&name.as_str()) {
            check_supported(&name)?;
        }
        if let Some(extension) = Extension::of_function(&name).filter(|it| !self.catalog.has_extension(*it)) {
            return Err(extension.required_error(format_args!("function \"{name}\"")));
        }
        let name = resolve_list_alias(&name).unwrap_or(name);
        Ok(ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, meant)| (*meant).to_owned()))
    }

    /// Like `builtin_name`, for a call in an expression. There only generated code leaves an internal name unqualified.
    pub(super) fn builtin_name_in_expression(&self, written: &ObjectName) -> Result<String> {
        let internal = function_name(written).ok().filter(|name| INTERNAL_FUNCTIONS.contains(&name.as_str()));
        internal.map_or_else(|| self.builtin_name(written), Ok)
    }

    /// Returns the error for a name that nothing has, with a hint; otherwise the given one.
    pub(super) fn explain_unknown_name(&self, name: &str, error: Error) -> Error {
        let has_entries = builtins().by_name(name).chain(builtins().lenient_by_name(name)).next().is_some();
        check_supported(name).err().filter(|_| self.catalog.is_lenient() && !has_entries).unwrap_or(error)
    }

    fn check_unlisted(&self, name: &str) -> Result<()> {
        let is_known = builtins().by_name(name).next().is_some()
            || Extension::of_function(name).is_some()
            || self.type_called(name)?.is_some();
        if is_known { Ok(()) } else { check_supported(name) }
    }
}
