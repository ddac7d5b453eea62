//! The parameters and the result of an overload, and the notation in which the table declares them:
//!
//! ```text
//! +(int4, int8) -> int8
//! jsonb_set(jsonb_in jsonb, path text[], replacement jsonb, create_if_missing bool = true) -> jsonb
//! json_extract_path(json, VARIADIC text[]) -> json
//! unnest(anyarray) -> SETOF anyelement
//! json_each(json) -> SETOF (key text, value json)
//! ```

use crate::types::Category;
use crate::{Base, Field, Type};
use std::fmt;

/// The declared type of a parameter or a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    Exact(Type),
    /// Any type, whatever the other arguments have.
    Any,
    /// In one call, this and the next three stand for one type.
    Element,
    Array,
    NonArray,
    Enum,
    /// This and the next stand for the common type of their arguments.
    Compatible,
    CompatibleArray,
}

const POLYMORPHIC: [(&str, Pattern); 7] = [
    ("any", Pattern::Any),
    ("anyelement", Pattern::Element),
    ("anyarray", Pattern::Array),
    ("anynonarray", Pattern::NonArray),
    ("anyenum", Pattern::Enum),
    ("anycompatible", Pattern::Compatible),
    ("anycompatiblearray", Pattern::CompatibleArray),
];

impl Pattern {
    fn parse(name: &str) -> Option<Self> {
        let polymorphic = POLYMORPHIC.into_iter().find(|(known, _)| *known == name).map(|(_, pattern)| pattern);
        polymorphic.or_else(|| Some(Self::Exact(Base::by_name(name)?.into())))
    }

    pub fn exact(&self) -> Option<&Type> {
        if let Self::Exact(ty) = self { Some(ty) } else { None }
    }

    pub fn category(&self) -> Category {
        self.exact().map_or(Category::PSEUDO, Type::category)
    }

    /// The pattern of each argument that a VARIADIC parameter of this pattern takes.
    pub fn element(&self) -> Self {
        match self {
            Self::Exact(Type::Array(element)) => Self::Exact((**element).clone()),
            Self::Array => Self::Element,
            Self::CompatibleArray => Self::Compatible,
            other => other.clone(),
        }
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exact(ty) => write!(f, "{ty:#}"),
            _ => POLYMORPHIC.iter().filter(|(_, pattern)| pattern == self).try_for_each(|(name, _)| f.write_str(name)),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    pub name: Option<String>,
    pub pattern: Pattern,
    /// The text of the value that a call may leave out.
    pub default: Option<String>,
}

impl Parameter {
    fn parse(text: &str) -> Option<Self> {
        let (declared, default) = text.split_once(" = ").map_or((text, None), |(it, value)| (it, Some(value.into())));
        let (name, ty) = declared.split_once(' ').map_or((None, declared), |(name, ty)| (Some(name.into()), ty));
        Some(Self { name, pattern: Pattern::parse(ty)?, default })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    pub name: String,
    pub parameters: Vec<Parameter>,
    /// Whether the last parameter takes one or more arguments. The body gets them as an array, unless it is `any`.
    pub is_variadic: bool,
    pub result: Pattern,
    /// The name of the result's column in FROM, if it is not that of the function.
    pub result_name: Option<String>,
    /// Whether the function returns rows. Its body returns an array of them.
    pub returns_set: bool,
}

impl Signature {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (call, result) = text.rsplit_once(") -> ")?;
        let (name, parameters) = call.split_once('(')?;
        let is_variadic = parameters.contains("VARIADIC ");
        let parameters = parse_list(&parameters.replace("VARIADIC ", ""))?;
        let returns_set = result.starts_with("SETOF ");
        let mut columns = parse_list(result.trim_start_matches("SETOF ").trim_matches(['(', ')']))?;
        let (result_name, result) = if columns.len() == 1 {
            columns.pop().map(|column| (column.name, column.pattern))?
        } else {
            let field = |column: Parameter| Some(Field { ty: column.pattern.exact()?.clone(), name: column.name? });
            (None, Pattern::Exact(Type::Record(columns.into_iter().map(field).collect::<Option<_>>()?)))
        };
        Some(Self { name: name.to_owned(), parameters, is_variadic, result, result_name, returns_set })
    }
}

fn parse_list(text: &str) -> Option<Vec<Parameter>> {
    text.split_terminator(", ").map(Parameter::parse).collect()
}

/// The name and the types of the parameters, such as `left(text,int4)`.
impl fmt::Display for Signature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let types: Vec<String> = self.parameters.iter().map(|parameter| parameter.pattern.to_string()).collect();
        write!(f, "{}({})", self.name, types.join(","))
    }
}
