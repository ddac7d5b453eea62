//! Chooses among the overloads that could take the arguments of a call. Each rule narrows them, until one is left:
//!
//! 1. The most arguments that need no cast.
//! 2. The most arguments that need no cast, or one to the preferred type of their category.
//! 3. For an untyped literal: a string if any overload takes one, and then the preferred type.
//! 4. Untyped literals get the type of the other arguments, if those all have the same.

use super::Candidate;
use super::polymorphism::Substitution;
use scalar::Type;
use scalar::table::Pattern;
use scalar::types::Category;

/// None if the call is ambiguous.
pub fn choose<T>(mut candidates: Vec<Candidate<T>>, types: &[&Type]) -> Option<Candidate<T>> {
    keep_most(&mut candidates, types, Type::is_same);
    keep_most(&mut candidates, types, |declared, actual| {
        declared.is_same(actual) || declared.is_preferred() && declared.category() == actual.category()
    });
    if candidates.len() > 1 {
        keep_best_for_literals(&mut candidates, types);
    }
    if candidates.len() > 1 {
        let mut known = types.iter().filter(|ty| !ty.is_unknown());
        let assumed = known.next().filter(|first| known.all(|ty| ty.is_same(first)))?;
        candidates.retain(|it| Substitution::find(&it.patterns, &vec![*assumed; types.len()]).is_some());
    }
    candidates.pop().filter(|_| candidates.is_empty())
}

fn keep_most<T>(candidates: &mut Vec<Candidate<T>>, types: &[&Type], is_good: impl Fn(&Type, &Type) -> bool) {
    let score = |candidate: &Candidate<T>| {
        let pairs = candidate.patterns.iter().zip(types);
        pairs.filter(|(pattern, actual)| pattern.exact().is_some_and(|declared| is_good(declared, actual))).count()
    };
    let best = candidates.iter().map(score).max();
    candidates.retain(|candidate| Some(score(candidate)) == best);
}

/// What the parameter at the position of a literal should be.
struct Preference {
    position: usize,
    category: Category,
    needs_preferred_type: bool,
}

fn is_preferred(pattern: &Pattern) -> bool {
    pattern.exact().is_some_and(Type::is_preferred)
}

/// None if the candidates want different categories there, and none a string.
fn preference<T>(candidates: &[Candidate<T>], position: usize) -> Option<Preference> {
    let patterns = || candidates.iter().map(|candidate| &candidate.patterns[position]);
    let categories = || patterns().map(Pattern::category);
    let unanimous = || categories().next().filter(|first| categories().all(|other| other == *first));
    let category = categories().find(|category| *category == Category::STRING).or_else(unanimous)?;
    let needs_preferred_type = patterns().any(|pattern| pattern.category() == category && is_preferred(pattern));
    Some(Preference { position, category, needs_preferred_type })
}

fn keep_best_for_literals<T>(candidates: &mut Vec<Candidate<T>>, types: &[&Type]) {
    let literals = (0..types.len()).filter(|position| types[*position].is_unknown());
    let Some(preferences) = literals.map(|position| preference(candidates, position)).collect::<Option<Vec<_>>>()
    else {
        return;
    };
    let fits = |candidate: &Candidate<T>| {
        preferences.iter().all(|wanted| {
            let pattern = &candidate.patterns[wanted.position];
            pattern.category() == wanted.category && (is_preferred(pattern) || !wanted.needs_preferred_type)
        })
    };
    if candidates.iter().any(fits) {
        candidates.retain(fits);
    }
}
