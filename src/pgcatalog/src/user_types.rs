//! The names of enums and domains, and the texts of their parts.

use crate::names::parse_qualified;
use crate::snapshot::Catalog;
use model::domain::Domain;
use model::{Check, Generated};
use postgres::oids;
use postgres::types::Type;

impl Catalog {
    /// The name of an enum or a domain, or of the elements of an array of them.
    pub fn user_type_name(&self, ty: Type) -> Option<&str> {
        self.objects().user_types.get(&ty.element().unwrap_or(ty).0).map(String::as_str)
    }

    /// The SQL name of a type without a modifier.
    pub(crate) fn sql_name(&self, ty: Type) -> String {
        match self.user_type_name(ty) {
            Some(name) => self.public_name(name) + if ty.is_array() { "[]" } else { "" },
            None => ty.to_string(),
        }
    }

    pub(crate) fn find_user_type(&self, text: &str) -> Option<Type> {
        let element = text.trim_end().strip_suffix("[]");
        let parts = parse_qualified(element.unwrap_or(text)).ok()?;
        let (name, schema) = parts.split_last()?;
        let candidates = self.candidates(schema.last().map(String::as_str), name);
        let ty = Type::of_user_type(candidates.iter().find(|stored| self.state.schema.types.contains_key(*stored))?);
        if element.is_some() { ty.array() } else { Some(ty) }
    }

    /// The constraints of all domains with their OIDs, which are below those of the tables' constraints.
    pub(crate) fn domain_checks(&self) -> impl Iterator<Item = (u32, &Domain, &Check)> {
        let checks =
            self.state.schema.domains().flat_map(|domain| domain.checks.iter().map(move |check| (domain, check)));
        checks.zip(oids::USER_TYPES).map(|((domain, check), oid)| (oid, domain, check))
    }

    pub(crate) fn domain_default_text(&self, domain: &Domain) -> Option<String> {
        match &domain.generated {
            Some(Generated::Computed(program)) => Some(self.text_with_schemas(&program.text)),
            _ => Some(
                self.stored_default_text(domain.default.as_ref()?, Type::of_spelling(domain.ty, domain.spelling).0),
            ),
        }
    }
}
