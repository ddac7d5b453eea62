//! Finds the parameters that must fit the length of a domain.
//!
//! In `$1::code`, PostgreSQL gives the parameter the domain as its type, and so rejects a value that is too long. Here
//! it has the base type, and the cast would cut the value.

use super::casts::placeholder;
use crate::parse::Parsed;
use crate::statement::traversal::walk_whole_statement;
use model::user_type::UserType;
use model::{ColumnType, Result, text};
use sql_cluster::Schema;
use sql_syntax::types::{dimensions_and_element, user_type_name};
use sql_syntax::walk::RewritingVisitor;
use sqlparser::ast::{DataType, Expr};
use sqlparser::tokenizer::Location;
use std::collections::BTreeMap;

/// See `Description::sized_parameters`. The caller removes those whose types the client has declared.
pub(super) fn sized_parameters(parsed: &Parsed, schema: &dyn Schema) -> Result<Vec<(usize, ColumnType)>> {
    if parsed.params_count == 0 || schema.domains().is_empty() {
        return Ok(Vec::new());
    }
    let mut uses = Uses { schema, of_parameter: BTreeMap::new() };
    walk_whole_statement(&mut parsed.statement.clone(), &mut uses)?;
    let sized = |(position, types): (usize, BTreeMap<Location, Option<ColumnType>>)| {
        let first = (*types.values().next()?)?;
        types.values().all(|ty| *ty == Some(first)).then_some((position, first))
    };
    Ok(uses.of_parameter.into_iter().filter_map(sized).collect())
}

struct Uses<'a> {
    schema: &'a dyn Schema,
    /// The sized type that each use of a parameter is cast to. Any other use may be the one that decides its type.
    of_parameter: BTreeMap<usize, BTreeMap<Location, Option<ColumnType>>>,
}

impl Uses<'_> {
    fn sized_base_type(&self, written: &DataType) -> Option<ColumnType> {
        let UserType::Domain(domain) = self.schema.user_type(&user_type_name(written)?)? else { return None };
        let element = domain.ty.scalar();
        let has_length = text::is_text(element) && element != ColumnType::Text || element.is_bit_string();
        has_length.then(|| if dimensions_and_element(written).0 > 0 { element.array() } else { domain.ty })
    }
}

impl RewritingVisitor for Uses<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let (operand, target) = match &*expr {
            Expr::Cast { expr, data_type, .. } => (&**expr, Some(data_type)),
            other => (other, None),
        };
        if let Some((position, location)) = placeholder(operand) {
            let ty = target.and_then(|written| self.sized_base_type(written));
            // A cast is visited before its operand.
            self.of_parameter.entry(position).or_default().entry(location).or_insert(ty);
        }
        Ok(())
    }
}
