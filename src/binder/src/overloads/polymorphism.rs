//! Finds the types that `anyelement`, `anycompatible` and their kin stand for in one call.

use crate::coercion::{implicit_common_type, is_implicit};
use crate::errors::mismatch;
use model::Result;
use scalar::Type;
use scalar::table::Pattern;

pub struct Substitution {
    /// None if no argument has told it.
    element: Option<Type>,
    compatible: Type,
}

impl Substitution {
    /// None if arguments of these types do not fit the patterns.
    pub fn find(patterns: &[Pattern], types: &[&Type]) -> Option<Self> {
        let (mut elements, mut compatibles) = (Vec::new(), Vec::new());
        for (pattern, ty) in patterns.iter().zip(types).filter(|(_, ty)| !ty.is_unknown()) {
            match pattern {
                Pattern::Exact(target) => is_implicit(ty, target).then_some(())?,
                Pattern::Any => {}
                Pattern::Element | Pattern::NonArray | Pattern::Enum => elements.push(*ty),
                Pattern::Array => elements.push(ty.element()?),
                Pattern::Compatible => compatibles.push(*ty),
                Pattern::CompatibleArray => compatibles.push(ty.element()?),
            }
        }
        let element = elements.first().map(|first| first.without_modifier());
        let fits = |pattern: &Pattern| match pattern {
            Pattern::NonArray => !matches!(element, Some(Type::Array(_))),
            Pattern::Enum => matches!(element, Some(Type::Enum(_))),
            _ => true,
        };
        (elements.windows(2).all(|pair| pair[0].is_same(pair[1])) && patterns.iter().all(fits)).then_some(())?;
        Some(Self { element, compatible: implicit_common_type(compatibles.into_iter())? })
    }

    /// The type of a result, or that to which an argument of the type `actual` is converted.
    ///
    /// Errors: `WrongType` if the arguments do not tell it.
    pub fn apply(&self, pattern: &Pattern, actual: &Type) -> Result<Type> {
        let element = || {
            let message = "could not determine polymorphic type because input has type unknown";
            self.element.clone().ok_or_else(|| mismatch(message).with_hint("add a cast"))
        };
        match pattern {
            Pattern::Exact(ty) => Ok(ty.clone()),
            Pattern::Any => Ok(if actual.is_unknown() { Type::TEXT } else { actual.clone() }),
            Pattern::Element | Pattern::NonArray | Pattern::Enum => element(),
            Pattern::Array => array_of(element()?),
            Pattern::Compatible => Ok(self.compatible.clone()),
            Pattern::CompatibleArray => array_of(self.compatible.clone()),
        }
    }
}

/// Errors: `WrongType` for an array, which cannot be an element.
pub fn array_of(element: Type) -> Result<Type> {
    if element.element().is_some() {
        let error = mismatch(format!("could not find array type for data type {element}"));
        return Err(error.with_sqlstate(model::sqlstate::UNDEFINED_OBJECT));
    }
    Ok(element.array())
}
