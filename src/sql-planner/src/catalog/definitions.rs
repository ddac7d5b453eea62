//! Views, domains and sequences.

use super::SchemaCatalog;
use binder::{Binder, Domain, TableDescription, ViewDescription};
use model::domain::VALUE_NAME;
use model::namespace::PUBLIC_SCHEMA;
use model::user_type::UserType;
use model::{Code, Error, Result};
use scalar::{Expr, Field, Type};
use sql_front::definitions::{ViewReader, check_for_binder};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The definitions that a statement has read so far.
#[derive(Default)]
pub struct Definitions {
    views: ViewReader,
    /// A domain is None while its constraints are being bound.
    domains: RefCell<BTreeMap<String, Option<Arc<Domain>>>>,
}

impl SchemaCatalog<'_> {
    pub(super) fn describe_view(&self, name: &[String]) -> Result<Option<Arc<ViewDescription>>> {
        let view = match name {
            [name] => self.schema.view(name),
            [schema, name] if schema == PUBLIC_SCHEMA => self.schema.view(name),
            _ => None,
        };
        view.map(|view| self.definitions.views.describe(&view, self.schema).map(Arc::new)).transpose()
    }

    pub(super) fn describe_domain(&self, name: &str) -> Result<Option<Arc<Domain>>> {
        let domains = &self.definitions.domains;
        if let Some(known) = domains.borrow().get(name) {
            let recursive = || Error::new(Code::Unsupported, format!("a constraint of domain {name} casts to it"));
            return known.clone().ok_or_else(recursive).map(Some);
        }
        let Some(UserType::Domain(stored)) = self.schema.user_type(name) else { return Ok(None) };
        domains.borrow_mut().insert(name.to_owned(), None);
        let base = Type::of_column(stored.ty, stored.spelling);
        let checks = stored.checks.iter().map(|check| Ok((check.name.clone(), self.bind_check(check, &base)?)));
        let checks = checks.collect::<Result<_>>();
        domains.borrow_mut().remove(name);
        let domain = Arc::new(Domain { name: name.to_owned(), is_nullable: stored.nullable, checks: checks?, base });
        domains.borrow_mut().insert(name.to_owned(), Some(domain.clone()));
        Ok(Some(domain))
    }

    fn bind_check(&self, check: &model::Check, base: &Type) -> Result<Expr> {
        let columns = vec![Field { name: VALUE_NAME.to_owned(), ty: base.clone() }];
        let row = TableDescription { columns, ..TableDescription::default() };
        let condition = check_for_binder(check, self.schema)?;
        Binder::new(self, self.style, Vec::new()).bind_expression(&condition, &row, Some(&Type::BOOL))
    }

    pub(super) fn sequence_oid(&self, name: &str) -> Option<u32> {
        self.schema.sequence(name).map(|sequence| postgres::oids::of_sequence(sequence.id))
    }
}
