//! Searches in the dialect of the `regex` crate that the statement's budget can stop.
//!
//! A search by the crate takes up to the length of the text times the number of states, and cannot be interrupted. Where
//! that may be long, we step through the crate's automata ourselves. The lazy DFA tells whether there is a match, and
//! how much text decides it. Only if that is long too does the slow NFA find the groups.

use crate::posix::{Groups, Meter};
use model::Result;
use regex::{Regex, RegexBuilder};
use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{NFA, State};
use regex_automata::util::primitives::StateID;
use regex_automata::util::syntax;
use std::rc::Rc;
use std::sync::{Mutex, OnceLock, PoisonError};

/// Up to this length of a text, no pattern within the crate's limit on size is slow.
const SHORT_TEXT_BYTES: usize = 256;
/// The most steps that one search by the crate may take.
const UNINTERRUPTED_STEPS_MAX: usize = 1 << 24;
const DFA_BYTES_PER_REPORT: usize = 64;

pub struct RustRegex {
    regex: Regex,
    syntax: syntax::Config,
    /// Built for the first long text.
    automata: OnceLock<Option<Box<Automata>>>,
}

impl RustRegex {
    /// Returns None for an invalid pattern or flag.
    pub fn new(pattern: &str, flags: &str) -> Option<Self> {
        let mut syntax = syntax::Config::new().dot_matches_new_line(true);
        for flag in flags.chars().filter(|flag| *flag != 'g') {
            syntax = match flag {
                'c' | 'i' => syntax.case_insensitive(flag == 'i'),
                'm' | 'n' | 's' => syntax.multi_line(flag != 's').dot_matches_new_line(flag == 's'),
                'x' => syntax.ignore_whitespace(true),
                'R' => syntax.crlf(true),
                'U' => syntax.swap_greed(true),
                _ => return None,
            };
        }
        let regex = RegexBuilder::new(pattern)
            .case_insensitive(syntax.get_case_insensitive())
            .multi_line(syntax.get_multi_line())
            .dot_matches_new_line(syntax.get_dot_matches_new_line())
            .ignore_whitespace(syntax.get_ignore_whitespace())
            .crlf(syntax.get_crlf())
            .swap_greed(syntax.get_swap_greed())
            .build();
        Some(Self { regex: regex.ok()?, syntax, automata: OnceLock::new() })
    }

    /// The number of groups, with the whole match.
    pub fn group_count(&self) -> usize {
        self.regex.captures_len()
    }

    /// Errors, also of `find`: those of `meter`.
    pub fn is_match(&self, text: &str, meter: Meter<'_>) -> Result<bool> {
        let Some(automata) = self.automata_for(text.len()) else {
            return meter(text.len()).map(|()| self.regex.is_match(text));
        };
        Ok(match automata.scan(&Input::new(text).earliest(true), meter)? {
            Scan::NoMatch => false,
            Scan::Match { .. } => true,
            Scan::Unknown => automata.simulate(text, 0, meter)?.is_some(),
        })
    }

    /// Finds the first match that starts at a byte offset or after it.
    pub fn find(&self, text: &str, from: usize, meter: Meter<'_>) -> Result<Option<Groups>> {
        if let Some(automata) = self.automata_for(text.len() - from) {
            match automata.scan(&Input::new(text).range(from..), meter)? {
                Scan::NoMatch => return Ok(None),
                Scan::Match { read_until } if self.automata_for(read_until - from).is_none() => {}
                _ => return automata.simulate(text, from, meter),
            }
        }
        meter(text.len() - from)?;
        Ok(self.regex.captures_at(text, from).map(|all| all.iter().map(|it| Some(it?.range())).collect()))
    }

    /// Returns None if the crate can search so many bytes quickly.
    fn automata_for(&self, bytes: usize) -> Option<&Automata> {
        if bytes <= SHORT_TEXT_BYTES {
            return None;
        }
        let automata = self.automata.get_or_init(|| Automata::new(self).map(Box::new)).as_deref()?;
        let steps = bytes.saturating_mul(automata.nfa().states().len()).saturating_mul(self.group_count().div_ceil(8));
        (steps > UNINTERRUPTED_STEPS_MAX).then_some(automata)
    }
}

enum Scan {
    NoMatch,
    Match {
        read_until: usize,
    },
    /// The DFA knows the boundaries of words only in ASCII.
    Unknown,
}

struct Automata {
    dfa: DFA,
    /// A search takes it, so that threads never wait.
    cache: Mutex<Option<Cache>>,
}

/// A state of the NFA, and the starts and ends of the groups on the way to it.
type Thread = (StateID, Rc<[Option<usize>]>);

impl Automata {
    fn new(source: &RustRegex) -> Option<Self> {
        let nfa = NFA::compiler().syntax(source.syntax).build(source.regex.as_str()).ok()?;
        let config = DFA::config().unicode_word_boundary(true).skip_cache_capacity_check(true);
        Some(Self { dfa: DFA::builder().configure(config).build_from_nfa(nfa).ok()?, cache: Mutex::new(None) })
    }

    fn nfa(&self) -> &NFA {
        self.dfa.get_nfa()
    }

    fn scan(&self, input: &Input<'_>, meter: Meter<'_>) -> Result<Scan> {
        let kept = || self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        let mut cache = kept().take().unwrap_or_else(|| self.dfa.create_cache());
        let scan = self.scan_with(&mut cache, input, meter);
        *kept() = Some(cache);
        scan
    }

    /// The DFA reports a match one byte after its end.
    fn scan_with(&self, cache: &mut Cache, input: &Input<'_>, meter: Meter<'_>) -> Result<Scan> {
        let Ok(mut state) = self.dfa.start_state_forward(cache, input) else { return Ok(Scan::Unknown) };
        let (mut is_found, mut at) = (false, input.start());
        while at <= input.end() && !state.is_dead() && !(is_found && input.get_earliest()) {
            if at.is_multiple_of(DFA_BYTES_PER_REPORT) {
                meter(DFA_BYTES_PER_REPORT * self.nfa().states().len())?;
            }
            let next = match input.haystack().get(at) {
                Some(byte) => self.dfa.next_state(cache, state, *byte),
                None => self.dfa.next_eoi_state(cache, state),
            };
            state = match next {
                // An empty match within a character does not count, and may hide one that does.
                Ok(next) if !next.is_quit() && (!next.is_match() || input.is_char_boundary(at)) => next,
                _ => return Ok(Scan::Unknown),
            };
            is_found |= state.is_match();
            at += 1;
        }
        Ok(if is_found { Scan::Match { read_until: at } } else { Scan::NoMatch })
    }

    /// Advances all threads byte by byte, in the order of their priority.
    fn simulate(&self, text: &str, from: usize, meter: Meter<'_>) -> Result<Option<Groups>> {
        let (nfa, bytes) = (self.nfa(), text.as_bytes());
        let start: Thread = (nfa.start_anchored(), vec![None; nfa.group_info().slot_len()].into());
        let (mut visited_at, mut found) = (vec![usize::MAX; nfa.states().len()], None);
        let (mut stack, mut advanced) = (Vec::<Thread>::new(), Vec::new());
        for at in from..=bytes.len() {
            match found {
                None if text.is_char_boundary(at) => advanced.push(start.clone()),
                Some(_) if advanced.is_empty() => break,
                _ => {}
            }
            stack.extend(advanced.drain(..).rev());
            while let Some((id, mut offsets)) = stack.pop() {
                if std::mem::replace(&mut visited_at[id.as_usize()], at) == at {
                    continue;
                }
                meter(offsets.len())?;
                match nfa.state(id) {
                    State::Union { alternates } => {
                        stack.extend(alternates.iter().rev().map(|id| (*id, offsets.clone())))
                    }
                    State::BinaryUnion { alt1, alt2 } => stack.extend([(*alt2, offsets.clone()), (*alt1, offsets)]),
                    State::Look { look, next } if nfa.look_matcher().matches(*look, bytes, at) => {
                        stack.push((*next, offsets));
                    }
                    State::Capture { next, slot, .. } => {
                        Rc::make_mut(&mut offsets)[slot.as_usize()] = Some(at);
                        stack.push((*next, offsets));
                    }
                    State::Match { .. } => {
                        found = Some(offsets);
                        stack.clear();
                    }
                    state => advanced.extend(after_byte(state, bytes, at).map(|next| (next, offsets))),
                }
            }
        }
        Ok(found.map(|offsets| offsets.chunks(2).map(|ends| Some(ends[0]?..ends[1]?)).collect()))
    }
}

fn after_byte(state: &State, bytes: &[u8], at: usize) -> Option<StateID> {
    match state {
        State::ByteRange { trans } => trans.matches(bytes, at).then_some(trans.next),
        State::Sparse(transitions) => transitions.matches(bytes, at),
        State::Dense(transitions) => transitions.matches(bytes, at),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn pattern() -> impl Strategy<Value = String> {
        let atoms = ["a", "b", "é", ".", "[^a]", "^", "$", r"\b", r"\B", ""];
        prop::sample::select(atoms.map(str::to_owned).to_vec()).prop_recursive(3, 16, 2, |inner| {
            let count = prop::sample::select(vec!["", "*", "+", "?", "*?", "{2}"]);
            (inner.clone(), r"\|?", inner, count).prop_map(|(a, or, b, count)| format!("({a}{or}{b}){count}"))
        })
    }

    proptest! {
        #[test]
        fn both_automata_agree_with_the_crate(pattern in pattern(), text in "a[abAé \n]{0,8}", flags in "[imU]?", from in 0..2_usize) {
            let (regex, meter): (_, Meter<'_>) = (RustRegex::new(&pattern, &flags).unwrap(), &|_| Ok(()));
            let (automata, expected) = (Automata::new(&regex).unwrap(), regex.find(&text, from, meter).unwrap());
            match automata.scan(&Input::new(&text).range(from..), meter).unwrap() {
                Scan::Unknown => prop_assert!(!text.is_ascii()),
                scan => prop_assert_eq!(matches!(scan, Scan::NoMatch), expected.is_none()),
            }
            prop_assert_eq!(automata.simulate(&text, from, meter).unwrap(), expected);
        }
    }
}
