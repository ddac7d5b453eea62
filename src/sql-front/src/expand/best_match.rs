//! PostgreSQL's rules for choosing among routines by the types of a call's arguments.
//!
//! A candidate is the list of the types that its parameters have at the positions of the arguments. A string literal
//! and NULL have the type `unknown`, which can be converted to any other.

use postgres::types::Type;

/// In these lists, each type is implicitly converted to the later ones.
const IMPLICIT_CHAINS: [&[Type]; 3] = [
    &[Type::INT2, Type::INT4, Type::INT8, Type::NUMERIC, Type::FLOAT4, Type::FLOAT8],
    &[Type::DATE, Type::TIMESTAMP, Type::TIMESTAMPTZ],
    &[Type::TIME, Type::INTERVAL],
];
/// The preferred types of the categories that have several types.
const PREFERRED: [Type; 4] = [Type::FLOAT8, Type::TEXT, Type::TIMESTAMPTZ, Type::INTERVAL];
const STRING_CATEGORY: char = 'S';

/// The type that counts for the choice. A signature does not tell VARCHAR from TEXT.
pub(super) fn overloading_type(ty: Type) -> Type {
    match ty {
        Type::VARCHAR => Type::TEXT,
        Type::VARCHAR_ARRAY => Type::TEXT_ARRAY,
        other => other,
    }
}

/// Returns the positions of the candidates that fit best: none if no conversion is implicit, and several if the call
/// is ambiguous.
pub(super) fn best_matches(arguments: &[Type], candidates: &[Vec<Type>]) -> Vec<usize> {
    let count = |at: usize, test: fn(Type, Type) -> bool| {
        arguments.iter().zip(&candidates[at]).filter(|(from, to)| test(**from, **to)).count()
    };
    let mut left: Vec<usize> = (0..candidates.len()).filter(|at| count(*at, is_implicit) == arguments.len()).collect();
    let tests: [fn(Type, Type) -> bool; 2] =
        [|from, to| from == to, |from, to| from == to || PREFERRED.contains(&to) && category(from) == category(to)];
    for test in tests {
        let most = left.iter().map(|at| count(*at, test)).max();
        left.retain(|at| Some(count(*at, test)) == most);
    }
    if left.len() < 2 || !arguments.contains(&Type::UNKNOWN) {
        return left;
    }
    let left = by_category_of_unknowns(arguments, candidates, &left).unwrap_or(left);
    // If all other arguments have one type, the unknown ones are assumed to have it too.
    let known: Vec<Type> = arguments.iter().copied().filter(|ty| *ty != Type::UNKNOWN).collect();
    let Some(only) = known.first().filter(|first| known.iter().all(|ty| ty == *first)) else { return left };
    let accepting: Vec<usize> =
        left.iter().copied().filter(|at| candidates[*at].iter().all(|to| is_implicit(*only, *to))).collect();
    if accepting.len() == 1 { accepting } else { left }
}

/// Keeps the candidates that take each unknown argument as a string, or else in the one category that all have there,
/// and as its preferred type if any does. None if that decides nothing.
fn by_category_of_unknowns(arguments: &[Type], candidates: &[Vec<Type>], left: &[usize]) -> Option<Vec<usize>> {
    let mut kept = left.to_vec();
    for position in (0..arguments.len()).filter(|position| arguments[*position] == Type::UNKNOWN) {
        let types: Vec<Type> = left.iter().map(|at| candidates[*at][position]).collect();
        let first = category(*types.first()?);
        let wanted = if types.iter().any(|ty| category(*ty) == STRING_CATEGORY) {
            STRING_CATEGORY
        } else {
            types.iter().all(|ty| category(*ty) == first).then_some(first)?
        };
        let preferred = types.iter().copied().find(|ty| category(*ty) == wanted && PREFERRED.contains(ty));
        let fits = |ty: Type| category(ty) == wanted && preferred.is_none_or(|preferred| preferred == ty);
        kept.retain(|at| fits(candidates[*at][position]));
    }
    (!kept.is_empty()).then_some(kept)
}

fn is_implicit(from: Type, to: Type) -> bool {
    let is_in_order = |chain: &&[Type]| chain.iter().skip_while(|ty| **ty != from).any(|ty| *ty == to);
    match from.element().zip(to.element()) {
        Some((from, to)) => is_implicit(from, to),
        None => {
            from == to
                || from == Type::UNKNOWN
                || category(from) == STRING_CATEGORY && category(to) == STRING_CATEGORY
                || (from, to) == (Type::CHAR, Type::TEXT)
                || IMPLICIT_CHAINS.iter().any(is_in_order)
        }
    }
}

/// The letter of `pg_type.typcategory`. The types without one here are enums and their arrays.
fn category(ty: Type) -> char {
    ty.info().map_or(if ty.is_array() { 'A' } else { 'E' }, |info| info.category)
}
