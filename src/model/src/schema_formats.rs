//! Finds the schema changes that builds before the formats 11, 13, 14, 17 and later cannot read or enforce.

use crate::comment::{CommentTarget, ObjectPart};
use crate::namespace::NamespaceChange;
use crate::precision::rounded_digits;
use crate::program::CompiledExpression;
use crate::schema::{Alteration, SchemaChange};
use crate::sequence_change::{IdentityChange, SequenceChange};
use crate::table::{Column, Generated};
use crate::trigger::{TriggerChange, TriggerSelection};
use crate::types::{ColumnType, TypeSpelling};
use crate::user_type::{HasTypes, TypeAlteration, TypeChange, UserType};
use crate::view_readers::ReadersChange;

impl SchemaChange {
    /// Whether this change, or a part of this batch, needs format 11.
    pub fn needs_format_11(&self) -> bool {
        self.parts().iter().any(|part| is_new_change(part) || part.has_expression(has_new_type::<CompiledExpression>))
    }

    /// Whether this change, or a part of this batch, needs format 13.
    pub fn needs_format_13(&self) -> bool {
        self.parts().iter().any(|part| match part {
            _ if part.has_type(|ty| ty.scalar().is_bit_string()) => true,
            SchemaChange::Namespace(_)
            | SchemaChange::AlterTable { alteration: Alteration::Trigger(_), .. }
            | SchemaChange::Comment { on: CommentTarget::Object(_, ObjectPart::Trigger(_)), .. } => true,
            SchemaChange::Comment { on: CommentTarget::Object(target, _), .. } => target.needs_format_13(),
            SchemaChange::CreateRoutine { routine, .. } => routine.needs_format_13(),
            SchemaChange::CreateTable { table } => !table.triggers.is_empty(),
            _ => false,
        })
    }

    /// Whether this change, or a part of this batch, needs format 14.
    pub fn needs_format_14(&self) -> bool {
        self.parts().iter().any(|part| match part {
            SchemaChange::CreateRoutine { routine, .. }
                if routine.aggregate.is_some() || !routine.depends_on.is_empty() =>
            {
                true
            }
            _ if has_default_text(part) => true,
            SchemaChange::Namespace(NamespaceChange::CreateTemporary { .. }) => true,
            SchemaChange::RenameView { .. } => true,
            _ if extends_routines(part) => true,
            _ => false,
        })
    }
}

impl SchemaChange {
    /// Whether this change, or a part of this batch, creates an ordered sequence, which needs format 17.
    pub fn creates_ordered_sequence(&self) -> bool {
        let is_ordered =
            |it: &Column| it.generated.as_ref().and_then(Generated::sequence).is_some_and(|it| it.is_ordered);
        self.parts().iter().any(|part| match part {
            Self::CreateSequence { sequence, .. } => sequence.is_ordered,
            Self::CreateTable { table } => table.columns.iter().any(is_ordered),
            Self::Sequence(SequenceChange::Identity { change: IdentityChange::Add { options, .. }, .. }) => {
                options.is_ordered
            }
            _ => false,
        })
    }

    /// Whether this change, or a part of this batch, needs format 18.
    pub fn needs_format_18(&self) -> bool {
        self.parts().iter().any(|part| match part {
            Self::AlterTable {
                alteration: Alteration::Trigger(TriggerChange::SetEnabled { triggers, .. }), ..
            } => *triggers == TriggerSelection::AllWithForeignKeys,
            Self::AlterTable { alteration: Alteration::MarkNotValid { .. }, .. }
            | Self::Type(TypeChange::Alter { alteration: TypeAlteration::RenameUsedLabel(_), .. }) => true,
            _ => false,
        })
    }

    /// Whether a part of this batch needs format 20.
    pub fn needs_format_20(&self) -> bool {
        self.parts().iter().any(|part| matches!(part, Self::Readers { .. }))
    }

    /// Whether this change, or a part of this batch, defines an index with sort keys, which needs format 21.
    pub fn needs_format_21(&self) -> bool {
        self.parts().iter().any(|part| match part {
            Self::CreateTable { table } => table.indexes.iter().any(|index| index.sort_keys().next().is_some()),
            Self::CreateIndex { index, .. } => index.sort_keys().next().is_some(),
            _ => false,
        })
    }

    /// Whether this change, or a part of this batch, is a rename that brings stored texts, which needs format 26.
    pub fn needs_format_26(&self) -> bool {
        self.parts().iter().any(|part| match part {
            Self::Readers { change: ReadersChange::Rewrite(_), .. } => true,
            Self::RenameRoutine { views: texts, .. }
            | Self::Namespace(NamespaceChange::Rename { texts, .. })
            | Self::Type(TypeChange::Alter { alteration: TypeAlteration::Rename { texts, .. }, .. }) => texts.is_some(),
            _ => false,
        })
    }

    /// Whether this change, or a part of this batch, has a routine with a `SignatureType`, which needs format 27.
    pub fn needs_format_27(&self) -> bool {
        let has_one = |part: &Self| matches!(part, Self::CreateRoutine { routine, .. } if routine.declared_types().next().is_some());
        self.parts().iter().any(has_one)
    }

    /// Whether this change, or a part of this batch, has a routine with `PlannerAttributes`, which need format 28.
    pub fn needs_format_28(&self) -> bool {
        let has_one = |part: &Self| matches!(part, Self::CreateRoutine { routine, .. } if !routine.planner.is_empty());
        self.parts().iter().any(has_one)
    }

    /// The change for a cluster below format 14, whose catalog shows the value of a constant default.
    pub fn without_default_texts(mut self) -> Self {
        match &mut self {
            Self::CreateTable { table } => table.columns.iter_mut().for_each(|column| column.default_text = None),
            Self::AlterTable { alteration: Alteration::SetDefault { text, .. }, .. } => *text = None,
            Self::AlterTable {
                alteration: Alteration::AddColumn { column } | Alteration::AddFilledColumn { column, .. },
                ..
            } => column.default_text = None,
            Self::Batch { changes, .. } => {
                *changes = std::mem::take(changes).into_iter().map(Self::without_default_texts).collect();
            }
            _ => {}
        }
        self
    }
}

fn has_default_text(change: &SchemaChange) -> bool {
    match change {
        SchemaChange::CreateTable { table } => table.columns.iter().any(|column| column.default_text.is_some()),
        SchemaChange::AlterTable { alteration: Alteration::SetDefault { text, .. }, .. } => text.is_some(),
        SchemaChange::AlterTable {
            alteration: Alteration::AddColumn { column } | Alteration::AddFilledColumn { column, .. },
            ..
        } => column.default_text.is_some(),
        _ => false,
    }
}

/// Whether a change has a default that runs as a query, a parameter of a row type, or a built-in trigger function.
fn extends_routines(change: &SchemaChange) -> bool {
    match change {
        SchemaChange::CreateRoutine { routine, .. } => routine.has_row_parameters(),
        SchemaChange::AlterTable { alteration: Alteration::Trigger(TriggerChange::Create { trigger, .. }), .. } => {
            trigger.is_built_in()
        }
        SchemaChange::AlterTable { alteration: Alteration::AddFilledColumn { column, .. }, .. } => {
            column.queried_default().is_some()
        }
        _ => change.has_expression(|program| program.query_needs().is_some()),
    }
}

fn is_new_change(change: &SchemaChange) -> bool {
    match change {
        SchemaChange::CreateTable { table } => table.columns.iter().any(is_new_column),
        SchemaChange::AlterTable { alteration, .. } => is_new_alteration(alteration),
        SchemaChange::CreateIndex { index, .. } => !index.is_column_list(),
        SchemaChange::CreateSequence { sequence, .. } => sequence.cycle,
        SchemaChange::CreateRoutine { routine, .. } => routine.is_strict || has_new_type(routine),
        SchemaChange::Sequence(_)
        | SchemaChange::Type(_)
        | SchemaChange::CreateExtension { .. }
        | SchemaChange::DropExtension { .. }
        | SchemaChange::Comment { .. } => true,
        _ => false,
    }
}

fn is_new_alteration(alteration: &Alteration) -> bool {
    match alteration {
        Alteration::AddColumn { column } => is_new_column(column),
        Alteration::SetType { ty, spelling, .. } | Alteration::Convert { ty, spelling, .. } => {
            is_new_type(*ty, *spelling)
        }
        Alteration::RenameConstraint { .. }
        | Alteration::AddUniqueUsingIndex { .. }
        | Alteration::SetDomain { .. }
        | Alteration::AddFilledColumn { .. }
        | Alteration::DropPrimaryKey => true,
        _ => false,
    }
}

fn is_new_column(column: &Column) -> bool {
    let sequence = column.generated.as_ref().and_then(Generated::sequence);
    is_new_type(column.ty, column.spelling)
        || sequence.is_some_and(|sequence| sequence.cycle)
        || column.expression.is_some()
}

impl SchemaChange {
    /// Whether this change has such a type in a column, a signature or an expression.
    pub(crate) fn has_type(&self, is_wanted: fn(ColumnType) -> bool) -> bool {
        let in_program = |program: &CompiledExpression| has_type(program, is_wanted);
        self.has_expression(in_program)
            || match self {
                Self::CreateTable { table } => has_type(table, is_wanted),
                Self::AlterTable { alteration, .. } => match alteration {
                    Alteration::AddColumn { column } => is_wanted(column.ty),
                    Alteration::AddFilledColumn { column, values } => is_wanted(column.ty) || in_program(values),
                    Alteration::SetType { ty, .. } | Alteration::Convert { ty, .. } => is_wanted(*ty),
                    _ => false,
                },
                Self::CreateIndex { index, .. } => index.expressions().any(in_program),
                Self::CreateRoutine { routine, .. } => has_type(routine, is_wanted),
                Self::Type(
                    TypeChange::Create(UserType::Domain(domain))
                    | TypeChange::Alter { alteration: TypeAlteration::ReplaceDomain { to: domain, .. }, .. },
                ) => has_type(&**domain, is_wanted),
                _ => false,
            }
    }
}

fn has_type<T: HasTypes>(definition: &T, is_wanted: fn(ColumnType) -> bool) -> bool {
    let mut is_found = false;
    definition.clone().visit_types(&mut |ty| is_found |= is_wanted(*ty));
    is_found
}

fn is_new_type(ty: ColumnType, spelling: Option<TypeSpelling>) -> bool {
    ty.needs_format_11() || rounded_digits(spelling).is_some()
}

fn has_new_type<T: HasTypes>(definition: &T) -> bool {
    has_type(definition, ColumnType::needs_format_11)
}
