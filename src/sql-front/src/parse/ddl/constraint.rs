//! Validates the optional clauses of constraints. Constraints are always enforced and treat NULLs as distinct; a
//! clause that requests anything else is rejected. Only foreign keys can be deferred: DEFERRABLE on another key is
//! recorded, and its execution warns or fails.
//!
//! Nodes are destructured field by field, so a clause added by a new parser version causes a compile error here.

use crate::parse::StatementParser;
use crate::parse::name_scope::NameKind;
use crate::parse::tokens::set_columns::SET_COLUMNS_MARK;
use crate::statement::{ForeignKeyDraft, TableAlterationDraft};
use model::table::check_name;
use model::{Code, Deferral, Error, ReferentialAction, Result};
use sql_syntax::{Name, fold_case};
use sqlparser::ast::{
    self, CheckConstraint, ConstraintCharacteristics, ConstraintReferenceMatchKind, ConstraintUsingIndex,
    DeferrableInitial, ForeignKeyConstraint, IndexOption, IndexType, NullsDistinctOption, PrimaryKeyConstraint,
    UniqueConstraint,
};

/// Checks the clauses of a UNIQUE constraint and returns its name.
///
/// Errors: `Unsupported`.
pub(crate) fn unique_constraint_name(source: &StatementParser, constraint: &UniqueConstraint) -> Result<Option<Name>> {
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
pub(crate) fn primary_key_constraint_name(
    source: &StatementParser,
    constraint: &PrimaryKeyConstraint,
) -> Result<Option<Name>> {
    let PrimaryKeyConstraint { name, index_name, index_type, columns: _, index_options, characteristics } = constraint;
    key(source, index_type.as_ref(), index_options, characteristics.as_ref())?;
    Ok(name.as_ref().or(index_name.as_ref()).map(fold_case))
}

/// Reads PRIMARY KEY USING INDEX or UNIQUE USING INDEX.
///
/// Errors: `Unsupported`.
pub(super) fn key_using_index(
    source: &StatementParser,
    constraint: &ConstraintUsingIndex,
    is_primary: bool,
) -> Result<TableAlterationDraft> {
    let ConstraintUsingIndex { name, index_name, characteristics } = constraint;
    key(source, None, &[], characteristics.as_ref())?;
    Ok(TableAlterationDraft::AddKeyUsingIndex {
        name: name.as_ref().map(fold_case),
        index: fold_case(index_name),
        is_primary,
    })
}

/// The name of a primary key as the catalog stores it.
///
/// Errors: `InvalidStatement` for a name that no constraint can have.
pub(crate) fn stored_key_name(name: Option<Name>) -> Result<Option<String>> {
    name.map(|name| check_name("constraint", &name.text).map(|()| name.text)).transpose()
}

/// Checks the clauses of a CHECK and returns its name.
///
/// Errors: `Unsupported`.
pub(crate) fn check_constraint_name(source: &StatementParser, constraint: &CheckConstraint) -> Result<Option<Name>> {
    let CheckConstraint { name, expr: _, enforced } = constraint;
    source.reject_if(*enforced == Some(false), "NOT ENFORCED")?;
    Ok(name.as_ref().map(fold_case))
}

/// Reads a FOREIGN KEY constraint, or a column's REFERENCES clause, which has neither a name nor columns of its own.
///
/// Errors: `Unsupported`, `InvalidStatement`.
pub(crate) fn foreign_key_draft(
    source: &StatementParser,
    constraint: &ForeignKeyConstraint,
) -> Result<ForeignKeyDraft> {
    let ForeignKeyConstraint {
        name,
        index_name,
        columns,
        foreign_table,
        referred_columns,
        on_delete,
        on_update,
        match_kind,
        characteristics,
    } = constraint;
    source.reject_if(index_name.is_some(), "an index name in FOREIGN KEY")?;
    source.reject_if(*match_kind == Some(ConstraintReferenceMatchKind::Partial), "MATCH PARTIAL")?;
    let mut lists = referred_columns.splitn(2, |column| column.value == SET_COLUMNS_MARK);
    let mut next_list = || lists.next().into_iter().flatten().map(fold_case).collect();
    let (parent_columns, delete_set_columns) = (next_list(), next_list());
    Ok(ForeignKeyDraft {
        name: name.as_ref().map(fold_case),
        columns: columns.iter().map(fold_case).collect(),
        parent: source.resolve_name(NameKind::Relation, foreign_table)?,
        parent_columns,
        on_delete: action(*on_delete),
        delete_set_columns,
        on_update: action(*on_update),
        is_match_full: *match_kind == Some(ConstraintReferenceMatchKind::Full),
        deferral: deferral(source, characteristics.as_ref())?,
    })
}

fn action(written: Option<ast::ReferentialAction>) -> ReferentialAction {
    match written {
        None | Some(ast::ReferentialAction::NoAction) => ReferentialAction::NoAction,
        Some(ast::ReferentialAction::Restrict) => ReferentialAction::Restrict,
        Some(ast::ReferentialAction::Cascade) => ReferentialAction::Cascade,
        Some(ast::ReferentialAction::SetNull) => ReferentialAction::SetNull,
        Some(ast::ReferentialAction::SetDefault) => ReferentialAction::SetDefault,
    }
}

/// Reads a constraint's DEFERRABLE and INITIALLY clauses.
///
/// Errors: `Unsupported`, `InvalidStatement`.
pub(super) fn deferral(
    source: &StatementParser,
    characteristics: Option<&ConstraintCharacteristics>,
) -> Result<Deferral> {
    let Some(ConstraintCharacteristics { deferrable, initially, enforced }) = characteristics else {
        return Ok(Deferral::NotDeferrable);
    };
    source.reject_if(*enforced == Some(false), "NOT ENFORCED")?;
    match (deferrable, initially) {
        (Some(false), Some(DeferrableInitial::Deferred)) => {
            let message = "a foreign key cannot be both NOT DEFERRABLE and INITIALLY DEFERRED";
            Err(Error::new(Code::InvalidStatement, message).with_hint("leave one of them out"))
        }
        (_, Some(DeferrableInitial::Deferred)) => Ok(Deferral::InitiallyDeferred),
        (Some(true), _) => Ok(Deferral::InitiallyImmediate),
        _ => Ok(Deferral::NotDeferrable),
    }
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
        source.has_deferrable_key.set(true);
    }
    source.reject_if(*enforced == Some(false), "NOT ENFORCED")
}
