//! The domains of a session.

use super::{Session, parse, parts_of};
use binder::{Domain, TableDescription};
use model::Result;
use scalar::{Field, Type};
use sqlparser::ast::{ColumnDef, ColumnOption, DataType};
use std::sync::Arc;

impl Session {
    /// Returns the type of the values, and the domain of them or of their elements.
    pub(super) fn declared(&self, written: &DataType) -> Result<(Type, Option<Arc<Domain>>)> {
        let ty = self.bind(&format!("SELECT NULL::{written}"))?.query.fields().remove(0).ty;
        let name = sql_syntax::types::user_type_name(written);
        Ok((ty, name.map_or(Ok(None), |name| binder::Catalog::domain(self, &name))?))
    }

    /// The parser's own CREATE DOMAIN lacks NOT NULL, so the text after it is read as the definition of a column.
    pub(super) fn create_domain(&mut self, text: &str) -> Result<()> {
        let (name, definition) = text.split_once(" AS ").unwrap();
        let ColumnDef { data_type, options, .. } = parse::column(&format!("value {definition}"))?;
        let (name, (base, _)) = (parts_of(&parse::name(name)?).pop().unwrap(), self.declared(&data_type)?);
        let row =
            TableDescription { columns: vec![Field { name: "value".into(), ty: base.clone() }], ..<_>::default() };
        let mut domain = Domain { name, base, is_nullable: true, checks: <_>::default() };
        for option in options {
            match option.option {
                ColumnOption::NotNull => domain.is_nullable = false,
                ColumnOption::Check(check) => {
                    let name = option.name.map_or_else(|| format!("{}_check", domain.name), |name| name.value);
                    domain.checks.insert(name, self.stored(&check.expr, &row, Some(&Type::BOOL))?);
                }
                _ => {}
            }
        }
        self.domains.push(Arc::new(domain));
        Ok(())
    }
}
