//! Divides a match among the parts of its pattern, which sets the groups and checks the back-references.
//!
//! From left to right, each part takes the longest or the shortest text that lets the rest match. Only a failed
//! back-reference or the bounds of a repetition undo a choice.

use super::Search;
use super::automaton::{Part, Shape, Span};
use super::characters::lower;
use super::scan::{Positions, Route};
use super::tree::Bounds;
use model::Result;
use std::ops::Range;

impl Search<'_> {
    /// Returns the best end for a part that starts where the range does: the next after `tried`, and one of `allowed`.
    pub(super) fn next_end(
        &mut self,
        part: &Part,
        range: Range<usize>,
        tried: Option<usize>,
        allowed: Option<&Positions>,
    ) -> Result<Option<usize>> {
        let (is_greedy, mut best) = (part.traits.is_greedy != Some(false), None);
        let end = tried.filter(|_| is_greedy).unwrap_or(range.end);
        self.scanner.scan(Route::forward(part.span), range.start..end, |at| {
            let is_new = tried.is_none_or(|tried| if is_greedy { at < tried } else { at > tried });
            if is_new && allowed.is_none_or(|allowed| allowed.contains(at)) {
                best = Some(at);
            }
            is_greedy || best.is_none()
        })?;
        Ok(best)
    }

    /// Divides a range that the part's automaton accepts. Returns false if its back-references do not match.
    pub(super) fn divide(&mut self, part: &Part, range: Range<usize>) -> Result<bool> {
        let is_match = match &part.shape {
            Shape::Opaque => true,
            Shape::Sequence(parts) => self.divide_sequence(parts, part.span, range)?,
            Shape::Alternatives(parts) => self.choose_alternative(parts, range)?,
            Shape::Repetition(inner, bounds) => self.divide_repetition(inner, *bounds, range)?,
            Shape::Group(number, inner) => {
                self.groups[*number] = Some(range.clone());
                self.divide(inner, range)?
            }
            Shape::Reference(number, bounds) => self.repeats_group(*number, *bounds, range)?,
        };
        if !is_match {
            self.clear_groups(part);
        }
        Ok(is_match)
    }

    fn clear_groups(&mut self, part: &Part) {
        match &part.shape {
            Shape::Opaque | Shape::Reference(..) => {}
            Shape::Sequence(parts) | Shape::Alternatives(parts) => parts.iter().for_each(|it| self.clear_groups(it)),
            Shape::Repetition(inner, _) => self.clear_groups(inner),
            Shape::Group(number, inner) => {
                self.groups[*number] = None;
                self.clear_groups(inner);
            }
        }
    }

    fn choose_alternative(&mut self, parts: &[Part], range: Range<usize>) -> Result<bool> {
        for part in parts {
            let ends = self.scanner.positions(Route::forward(part.span), range.clone())?;
            if ends.contains(range.end) && self.divide(part, range.clone())? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn divide_sequence(&mut self, parts: &[Part], span: Span, range: Range<usize>) -> Result<bool> {
        let (mut ends, mut tried) = (Vec::new(), None);
        while let Some(part) = parts.get(ends.len()) {
            let start = ends.last().copied().unwrap_or(range.start);
            let end = if ends.len() + 1 == parts.len() {
                tried.is_none().then_some(range.end)
            } else {
                let rest = Route::backward(Span { first: part.span.last, last: span.last });
                let allowed = self.scanner.positions(rest, start..range.end)?;
                self.next_end(part, start..range.end, tried, Some(&allowed))?
            };
            self.clear_groups(part);
            tried = match end {
                Some(end) if self.divide(part, start..end)? => {
                    ends.push(end);
                    None
                }
                Some(end) => Some(end),
                None if ends.is_empty() => return Ok(false),
                None => ends.pop(),
            };
        }
        Ok(true)
    }

    fn divide_repetition(&mut self, part: &Part, bounds: Bounds, range: Range<usize>) -> Result<bool> {
        let may_be_absent = range.is_empty() && bounds.min == 0;
        if may_be_absent && part.traits.is_greedy == Some(false) {
            return Ok(true);
        }
        let (mut ends, mut tried, mut dead_ends) = (Vec::new(), None, Positions::within(&range));
        loop {
            let (start, count) = (ends.last().copied().unwrap_or(range.start), ends.len() + 1);
            let Some(end) = self.next_end(part, start..range.end, tried, None)? else {
                if ends.is_empty() {
                    return Ok(may_be_absent);
                }
                if bounds.max.is_none() && bounds.min <= 1 {
                    dead_ends.insert(start);
                }
                tried = ends.pop();
                continue;
            };
            let (is_last, missing) = (end == range.end, bounds.min.saturating_sub(count));
            // A repetition is empty only if the minimum cannot be reached otherwise.
            let is_useful = end > start || self.scanner.text[end..range.end].chars().nth(missing).is_none();
            let fits = if is_last { missing == 0 } else { is_useful && bounds.max != Some(count) };
            self.clear_groups(part);
            let is_relevant = is_last || part.traits.has_references;
            if !fits || dead_ends.contains(end) || is_relevant && !self.divide(part, start..end)? {
                tried = Some(end);
            } else if is_last {
                return Ok(true);
            } else {
                ends.push(end);
                tried = None;
            }
        }
    }

    fn repeats_group(&self, number: usize, bounds: Bounds, range: Range<usize>) -> Result<bool> {
        let Some(group) = self.groups[number].clone() else { return Ok(false) };
        let (group, text) = (&self.scanner.text[group], &self.scanner.text[range]);
        if group.is_empty() {
            return Ok(text.is_empty());
        }
        (self.scanner.meter)(group.len() + text.len())?;
        let (unit, length) = (group.chars().count(), text.chars().count());
        let is_same = |(a, b): (char, char)| a == b || self.regex.ignores_case && lower(a) == lower(b);
        Ok(length.is_multiple_of(unit)
            && (bounds.min..=bounds.max.unwrap_or(usize::MAX)).contains(&(length / unit))
            && text.chars().zip(group.chars().cycle()).all(is_same))
    }
}
