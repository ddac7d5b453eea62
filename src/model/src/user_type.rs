//! The types that users define, their changes, and the places where other definitions have copies of them.

use crate::domain::Domain;
use crate::enums::{EnumDefinition, Relabeling};
use crate::expression::SqlExpression;
use crate::index::KeyValue;
use crate::program::Step;
use crate::rewritten_texts::RewrittenTexts;
use crate::routine::Returns;
use crate::table::check_name;
use crate::{Code, ColumnType, CompiledExpression, Error, Generated, Result, Routine, Table, sqlstate};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum UserType {
    Enum(EnumDefinition),
    Domain(Box<Domain>),
}

/// A schema change of an enum or a domain. Since format 11.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TypeChange {
    Create(UserType),
    Alter {
        name: String,
        alteration: TypeAlteration,
    },
    SetOwner {
        name: String,
        to: String,
    },
    /// With `is_domain`, another kind of type is an error.
    Drop {
        name: String,
        is_domain: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum TypeAlteration {
    Rename {
        to: String,
        /// Without them, no stored text may cast to the type. Since format 26.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        texts: Option<RewrittenTexts>,
    },
    AddLabel {
        label: String,
        place: EnumLabelPosition,
        if_not_exists: bool,
    },
    RenameLabel {
        from: String,
        to: String,
    },
    /// Any other change of a domain. Its expressions were compiled for `from`, which must still be the definition.
    ReplaceDomain {
        from: Box<Domain>,
        to: Box<Domain>,
    },
    /// Renames a label also in the rows and the definitions that have it. Since format 18.
    RenameUsedLabel(Box<LabelRename>),
}

/// The catalog does not parse SQL, so this has the new form of every stored text that may have the label.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LabelRename {
    pub label: Relabeling,
    pub texts: Vec<(StoredText, String)>,
}

/// An SQL text in the catalog, with what gives its names their types.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum StoredText {
    /// The query of a view.
    Query(String),
    /// An expression over named values. A trigger's condition qualifies them with `old` and `new`.
    Expression { text: String, inputs: Vec<(String, ColumnType)>, assigned_to: Option<ColumnType> },
}

impl StoredText {
    pub fn of_step(step: &SqlExpression, assigned_to: Option<ColumnType>) -> Self {
        let inputs = step.inputs().iter().enumerate().map(|(at, ty)| (SqlExpression::input_name(at), *ty)).collect();
        Self::Expression { text: step.text().to_owned(), inputs, assigned_to }
    }

    pub fn text(&self) -> &str {
        let (Self::Query(text) | Self::Expression { text, .. }) = self;
        text
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum EnumLabelPosition {
    Last,
    Before(String),
    After(String),
}

/// The number of different results of `oid_number`.
pub const OID_NUMBER_COUNT: u32 = 1 << 26;

/// The number from which a type's OID is computed. The catalog refuses two types with the same one.
pub fn oid_number(name: &str) -> u32 {
    let hash = Sha256::digest(name);
    u32::from_be_bytes(std::array::from_fn(|at| hash[at])) % OID_NUMBER_COUNT
}

pub fn missing_error(name: &str) -> Error {
    Error::precise(Code::NoSuchTable, sqlstate::UNDEFINED_OBJECT, format!("type \"{name}\" does not exist"))
}

pub fn changed_error(name: &str) -> Error {
    Error::new(Code::SchemaChanged, format!("type \"{name}\" was changed meanwhile"))
}

/// Returns the error for a type that is not of the expected `kind`: `an enum` or `a domain`.
pub fn wrong_kind_error(name: &str, kind: &str) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, format!("\"{name}\" is not {kind}"))
}

impl TypeChange {
    pub fn name(&self) -> &str {
        match self {
            Self::Create(ty) => ty.name(),
            Self::Alter { name, .. } | Self::SetOwner { name, .. } | Self::Drop { name, .. } => name,
        }
    }

    /// Whether masters must check or rewrite the existing rows.
    pub fn affects_rows(&self) -> bool {
        self.adds_constraint() || matches!(self, Self::Alter { alteration: TypeAlteration::RenameUsedLabel(_), .. })
    }

    /// Whether existing rows may violate the new definition.
    pub fn adds_constraint(&self) -> bool {
        let Self::Alter { alteration: TypeAlteration::ReplaceDomain { from, to }, .. } = self else { return false };
        from.nullable && !to.nullable
            || to.checks.iter().any(|new| from.checks.iter().all(|old| old.program != new.program))
    }
}

impl UserType {
    pub fn name(&self) -> &str {
        match self {
            Self::Enum(definition) => &definition.name,
            Self::Domain(domain) => &domain.name,
        }
    }

    /// Checks the type's name and definition. Errors: `InvalidStatement`, `LimitExceeded`, `AlreadyExists`.
    pub fn validate(&self) -> Result<()> {
        check_name("type", self.name())?;
        match self {
            Self::Enum(definition) => definition.validate(),
            Self::Domain(domain) => domain.validate(),
        }
    }

    /// Returns the type after an ALTER. Errors: those of `validate`; `WrongType` for an unknown label; `SchemaChanged`.
    pub fn altered(mut self, alteration: &TypeAlteration) -> Result<Self> {
        use TypeAlteration as A;
        match (&mut self, alteration) {
            (Self::Enum(definition), A::Rename { to, .. }) => definition.name.clone_from(to),
            (Self::Domain(domain), A::Rename { to, .. }) => domain.name.clone_from(to),
            (Self::Enum(definition), A::AddLabel { label, if_not_exists: true, .. })
                if definition.labels.contains(label) => {}
            (Self::Enum(definition), A::AddLabel { label, place, .. }) => {
                let at = match place {
                    EnumLabelPosition::Last => definition.labels.len(),
                    EnumLabelPosition::Before(next) => definition.position(next)?,
                    EnumLabelPosition::After(previous) => definition.position(previous)? + 1,
                };
                definition.labels.insert(at, label.clone());
            }
            (Self::Enum(definition), A::RenameLabel { from, to }) => {
                let at = definition.position(from).map_err(|it| it.with_sqlstate(sqlstate::INVALID_PARAMETER_VALUE))?;
                definition.labels[at].clone_from(to);
            }
            (_, A::RenameUsedLabel(rename)) => {
                let Relabeling { from, to } = rename.label.clone();
                return self.altered(&A::RenameLabel { from, to });
            }
            (Self::Domain(domain), A::ReplaceDomain { from, to }) if domain.is_same(from) => domain.clone_from(to),
            (other, A::ReplaceDomain { .. }) => return Err(changed_error(other.name())),
            (Self::Domain(domain), A::AddLabel { .. } | A::RenameLabel { .. }) => {
                return Err(wrong_kind_error(&domain.name, "an enum"));
            }
        }
        self.validate().map(|()| self)
    }
}

impl Domain {
    /// Like `==`, but a constant that is NaN equals itself.
    pub fn is_same(&self, other: &Self) -> bool {
        self == other || format!("{self:?}") == format!("{other:?}")
    }
}

/// A definition with column types in it.
pub trait HasTypes: Clone {
    fn visit_types(&mut self, visit: &mut dyn FnMut(&mut ColumnType));

    /// The enums that it has copies of, with repetitions.
    fn enums(&self) -> Vec<crate::enums::EnumType> {
        let mut found = Vec::new();
        self.clone().visit_types(&mut |ty| {
            if let ColumnType::Enum(used) = ty.scalar() {
                found.push(used);
            }
        });
        found
    }

    fn uses_enum(&self, name: &str) -> bool {
        self.enums().iter().any(|used| used.name == name)
    }

    /// Replaces the copies of the enum that has been called `name`.
    fn replace_enum(&mut self, name: &str, new: &EnumDefinition) {
        self.visit_types(&mut |ty| {
            if matches!(ty.scalar(), ColumnType::Enum(used) if used.name == name) {
                let new = ColumnType::Enum(new.intern());
                *ty = if ty.element().is_some() { new.array() } else { new };
            }
        });
    }
}

impl HasTypes for CompiledExpression {
    fn visit_types(&mut self, visit: &mut dyn FnMut(&mut ColumnType)) {
        for step in &mut self.steps {
            match step {
                Step::Cast(to) => visit(to),
                Step::Convert { from, to } => from.iter_mut().chain([to]).for_each(&mut *visit),
                Step::Sql(expression) => expression.inputs_mut().iter_mut().for_each(&mut *visit),
                Step::Seeded(seeded) => seeded.program.visit_types(visit),
                _ => {}
            }
        }
    }
}

impl HasTypes for Generated {
    fn visit_types(&mut self, visit: &mut dyn FnMut(&mut ColumnType)) {
        match self {
            Self::Computed(program) => program.visit_types(visit),
            Self::Identity { .. } | Self::NextOf { .. } => {}
        }
    }
}

impl HasTypes for Domain {
    fn visit_types(&mut self, visit: &mut dyn FnMut(&mut ColumnType)) {
        visit(&mut self.ty);
        self.generated.iter_mut().for_each(|default| default.visit_types(visit));
        self.checks.iter_mut().for_each(|check| check.program.visit_types(visit));
    }
}

impl HasTypes for Table {
    fn visit_types(&mut self, visit: &mut dyn FnMut(&mut ColumnType)) {
        for column in &mut self.columns {
            visit(&mut column.ty);
            column.generated.iter_mut().for_each(|default| default.visit_types(visit));
            column.domain.iter_mut().for_each(|domain| domain.visit_types(visit));
        }
        self.row_expressions_mut().for_each(|program| program.visit_types(visit));
        for key in
            self.indexes.iter_mut().filter_map(|index| index.definition.as_deref_mut()).flat_map(|it| &mut it.keys)
        {
            if let KeyValue::Expression(_, ty) = &mut key.value {
                visit(ty);
            }
        }
    }
}

impl HasTypes for Routine {
    fn visit_types(&mut self, visit: &mut dyn FnMut(&mut ColumnType)) {
        self.parameters.iter_mut().for_each(|parameter| visit(&mut parameter.ty));
        match &mut self.returns {
            Returns::Nothing | Returns::Record { .. } | Returns::RowOf { .. } | Returns::Trigger => {}
            Returns::Value(ty) | Returns::Values(ty) => visit(ty),
            Returns::Rows(columns) => columns.iter_mut().for_each(|(_, ty)| visit(ty)),
        }
        if let Some(aggregate) = &mut self.aggregate {
            visit(&mut aggregate.state);
        }
    }
}
