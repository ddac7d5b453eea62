//! Resolves the names of enums and domains in definitions.
//!
//! A text is first parsed without the catalog, so that the result can be cached. If a definition in it names an unknown
//! type, it is parsed again with the types of the schema, as its own earlier statements change them.

use super::StatementParser;
use crate::parse::name_scope::NameScope;
use crate::parse::shadowing;
use crate::statement::DeclaredType;
use model::namespace::{PUBLIC_SCHEMA, SearchPath};
use model::routine::SignatureType;
use model::user_type::{TypeChange, UserType};
use model::{ColumnType, Error, Result, Routine, enums, sqlstate};
use sql_cluster::{Schema, own_search_path};
use sql_syntax::types::{
    array_type, catalog_type, column_type, column_type_among, dimensions_and_element, held_as, spelling,
    user_type_name, wide_numeric_type,
};
use sqlparser::ast::DataType;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// Whether a text that failed to parse with this error may parse with `parse_in_schema`.
pub fn needs_user_types(error: &Error) -> bool {
    [sqlstate::UNDEFINED_OBJECT, sqlstate::INVALID_SCHEMA_NAME].contains(&error.sqlstate())
}

pub(crate) struct TypeScope<'a> {
    schema: &'a dyn Schema,
    /// The types that the text has changed so far; None for a name that is free again.
    changed: RefCell<BTreeMap<String, Option<UserType>>>,
    shadowed: BTreeSet<String>,
    pub names: NameScope<'a>,
}

impl<'a> TypeScope<'a> {
    pub fn new(text: &str, schema: &'a dyn Schema) -> Self {
        let path = schema.search_path();
        let searches_public = path.searched().any(|name| name == PUBLIC_SCHEMA);
        let shadowed = if searches_public {
            shadowing::shadowed_in_statement(text, schema)
        } else {
            shadowing::contested_calls_of_statement(text, schema)
        };
        Self { shadowed, ..Self::in_path(schema, path) }
    }

    /// The scope in which the body of a routine begins. None if all its names mean objects of `public`.
    pub fn of_body(routine: &Routine, schema: &'a dyn Schema) -> Option<Self> {
        let is_plain = schema.has_plain_names() && own_search_path(routine).is_none();
        (!is_plain).then(|| Self::in_path(schema, schema.search_path_in(routine)))
    }

    /// A scope in which no built-in function is shadowed.
    pub fn in_path(schema: &'a dyn Schema, path: SearchPath) -> Self {
        Self { schema, changed: RefCell::default(), shadowed: BTreeSet::new(), names: NameScope::new(schema, path) }
    }
}

/// The names of built-in functions that mean user-defined ones in the text; none without the catalog.
pub(super) fn shadowed_function_names<'a>(scope: Option<&'a TypeScope<'_>>) -> &'a BTreeSet<String> {
    static NONE: BTreeSet<String> = BTreeSet::new();
    scope.map_or(&NONE, |scope| &scope.shadowed)
}

impl StatementParser<'_> {
    pub fn user_type(&self, name: &str) -> Option<UserType> {
        let scope = self.types?;
        scope.changed.borrow().get(name).cloned().unwrap_or_else(|| scope.schema.user_type(name))
    }

    /// Whether the text is parsed with the types of the schema.
    pub fn has_schema(&self) -> bool {
        self.types.is_some()
    }

    /// Whether the schema is known to have a table or a view of this name.
    pub fn is_relation(&self, name: &str) -> bool {
        self.types.is_some_and(|scope| scope.schema.table(name).is_some() || scope.schema.view(name).is_some())
    }

    /// Lets the following statements see a change.
    ///
    /// Errors: those of an invalid definition.
    pub fn record_type_change(&self, change: &TypeChange) -> Result<()> {
        let Some(scope) = self.types else { return Ok(()) };
        let after = match change {
            TypeChange::Create(ty) => ty.validate().map(|()| Some(ty.clone()))?,
            TypeChange::Alter { name, alteration } => {
                self.user_type(name).map(|ty| ty.altered(alteration)).transpose()?
            }
            TypeChange::SetOwner { .. } => return Ok(()),
            TypeChange::Drop { .. } => None,
        };
        if matches!(after, Some(UserType::Enum(_))) {
            enums::check_capacity()?;
        }
        let mut changed = scope.changed.borrow_mut();
        changed.insert(change.name().to_owned(), None);
        changed.extend(after.map(|ty| (ty.name().to_owned(), Some(ty))));
        Ok(())
    }

    /// Resolves a written type, which may be built in, an enum or a domain.
    ///
    /// Errors: those of `column_type`.
    pub fn declared_type(&self, written: &DataType) -> Result<DeclaredType> {
        match wide_numeric_type(written).filter(|_| self.rules.has_wide_numbers()) {
            Some(ty) => Ok(DeclaredType { ty: ty?, spelling: None, domain: None }),
            None => self.type_with_decimals(written),
        }
    }

    fn type_with_decimals(&self, written: &DataType) -> Result<DeclaredType> {
        let resolved = self.resolve_type(written);
        // As in PostgreSQL, the declared number of dimensions means nothing.
        let (dimensions, element) = dimensions_and_element(&resolved);
        let written = &array_type(element.clone(), dimensions.min(1));
        let ty = match user_type_name(written).and_then(|name| self.user_type(&name)) {
            Some(UserType::Domain(domain)) => {
                self.reject_if(dimensions_and_element(written).0 > 0, "an array of a domain")?;
                return Ok(DeclaredType { ty: domain.ty, spelling: domain.spelling, domain: Some(domain) });
            }
            Some(UserType::Enum(definition)) => column_type_among(written, [ColumnType::Enum(definition.intern())])?,
            None => column_type(written)?,
        };
        Ok(DeclaredType { ty, spelling: spelling(written), domain: None })
    }

    /// Returns a domain or a type of the catalog with the type that holds its values; None for any other type.
    pub fn signature_type(&self, written: &DataType) -> Option<(ColumnType, SignatureType)> {
        if let Some(ty) = catalog_type(written).filter(|_| self.rules.uses_binder()) {
            let name = ty.element().unwrap_or(ty).info()?.sql_name;
            let name = if ty.is_array() { format!("{name}[]") } else { name.to_owned() };
            return Some((held_as(ty)?, SignatureType::Catalog(name)));
        }
        let domain = self.type_with_decimals(written).ok()?.domain?;
        Some((domain.ty.with_numeric_as_decimal().without_bit_length(), SignatureType::Domain(domain.name)))
    }

    /// The type of a routine's parameter or result. As in PostgreSQL, it takes bit strings of any length.
    pub fn type_of_parameter(&self, written: &DataType) -> Result<ColumnType> {
        let DeclaredType { ty, domain, .. } = self.type_with_decimals(written)?;
        self.reject_if(domain.is_some(), "a domain in the signature of an aggregate").map(|()| ty.without_bit_length())
    }
}
