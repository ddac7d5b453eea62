//! Matches the arguments of a call to the parameters of its routine.

use crate::syntax::Name;
use model::routine::Routine;
use model::{Code, Error, Result};

/// Orders the arguments of a call by parameter; None where the default applies.
///
/// Errors: `Argument`.
pub(in crate::front) fn order_arguments<'a, T>(
    routine: &Routine,
    arguments: &'a [(Option<Name>, T)],
) -> Result<Vec<Option<&'a T>>> {
    let wrong = |message: String| {
        let parameters = routine.parameters.iter().map(|parameter| format!("{} {}", parameter.name, parameter.ty));
        let hint = format!("the signature is {}({})", routine.name, parameters.collect::<Vec<_>>().join(", "));
        Err(Error::new(Code::Argument, message).with_hint(hint))
    };
    let mut arranged: Vec<Option<&T>> = routine.parameters.iter().map(|_| None).collect();
    for (at, (name, value)) in arguments.iter().enumerate() {
        let place = match name {
            None => Some(at),
            Some(name) => routine.parameters.iter().position(|parameter| parameter.name == name.text),
        };
        match (place.and_then(|place| arranged.get_mut(place)), name) {
            (Some(slot), _) if slot.is_none() => *slot = Some(value),
            (_, Some(name)) => return wrong(format!("\"{}\" is not a parameter, or is given twice", name.text)),
            (_, None) => {
                let (takes, given) = (routine.parameters.len(), arguments.len());
                return wrong(format!(
                    "{} \"{}\" takes {takes} arguments, but {given} are given",
                    routine.kind, routine.name
                ));
            }
        }
    }
    let missing = arranged.iter().zip(&routine.parameters).find(|(given, p)| given.is_none() && p.default.is_none());
    match missing {
        Some((_, parameter)) => wrong(format!("parameter \"{}\" has no value", parameter.name)),
        None => Ok(arranged),
    }
}
