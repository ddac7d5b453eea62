//! Validates the optional clauses of constraints. Constraints are always enforced, are checked immediately and treat
//! NULLs as distinct; a clause that requests anything else is rejected.
//!
//! Nodes are destructured field by field, so a clause added by a new parser version causes a compile error here.

use crate::front::parse::StatementParser;
use crate::syntax::{Name, fold_case};
use model::Result;
use model::table::check_name;
use sqlparser::ast::{
    CheckConstraint, ConstraintCharacteristics, DeferrableInitial, IndexOption, IndexType, NullsDistinctOption,
    PrimaryKeyConstraint, UniqueConstraint,
};

/// Checks the clauses of a UNIQUE constraint and returns its name.
///
/// Errors: `Unsupported`.
pub(in crate::front) fn unique(source: &StatementParser, constraint: &UniqueConstraint) -> Result<Option<Name>> {
    let UniqueConstraint {
        name,
        index_name,
        index_type_display: _,
        index_type,
        columns: _,
        index_options,
        characteristics,
        nulls_distinct,
    } = constraint;
    if *nulls_distinct == NullsDistinctOption::NotDistinct {
        return Err(source.unsupported("UNIQUE NULLS NOT DISTINCT", None).with_hint("make the columns NOT NULL"));
    }
    key(source, index_type.as_ref(), index_options, characteristics.as_ref())?;
    Ok(name.as_ref().or(index_name.as_ref()).map(fold_case))
}

/// Checks the clauses of a primary key and returns its name.
///
/// Errors: `Unsupported`.
pub(in crate::front) fn primary_key(
    source: &StatementParser,
    constraint: &PrimaryKeyConstraint,
) -> Result<Option<Name>> {
    let PrimaryKeyConstraint { name, index_name, index_type, columns: _, index_options, characteristics } = constraint;
    key(source, index_type.as_ref(), index_options, characteristics.as_ref())?;
    Ok(name.as_ref().or(index_name.as_ref()).map(fold_case))
}

/// The name of a primary key as the catalog stores it.
///
/// Errors: `InvalidStatement` for a name that no constraint can have.
pub(in crate::front) fn key_name(name: Option<Name>) -> Result<Option<String>> {
    name.map(|name| check_name("constraint", &name.text).map(|()| name.text)).transpose()
}

/// Checks the clauses of a CHECK and returns its name.
///
/// Errors: `Unsupported`.
pub(in crate::front) fn check(source: &StatementParser, constraint: &CheckConstraint) -> Result<Option<Name>> {
    let CheckConstraint { name, expr: _, enforced } = constraint;
    source.reject_if(*enforced == Some(false), "NOT ENFORCED")?;
    Ok(name.as_ref().map(fold_case))
}

fn key(
    source: &StatementParser,
    index_type: Option<&IndexType>,
    options: &[IndexOption],
    characteristics: Option<&ConstraintCharacteristics>,
) -> Result<()> {
    source.reject_if(index_type.is_some_and(|ty| *ty != IndexType::BTree), "any index but USING BTREE")?;
    if let Some(option) = options.iter().find(|option| **option != IndexOption::Using(IndexType::BTree)) {
        return Err(source.unsupported(&format!("the index option \"{option}\" in a constraint"), None));
    }
    let Some(ConstraintCharacteristics { deferrable, initially, enforced }) = characteristics else { return Ok(()) };
    if *deferrable == Some(true) || *initially == Some(DeferrableInitial::Deferred) {
        let error = source.unsupported("a DEFERRABLE constraint", None);
        return Err(error.with_hint("keys are checked as each row is written: leave the clause out"));
    }
    source.reject_if(*enforced == Some(false), "NOT ENFORCED")
}
