//! Runs a part of an automaton over a text, as a lazy DFA: each set of states and its transitions are computed once.
//!
//! Each lookahead and lookbehind is evaluated for all positions in one pass, before any search. A transition that
//! depends on one is not cached.

use super::Meter;
use super::automaton::{Automaton, Label, Span, State};
use super::characters::is_word;
use super::tree::Constraint;
use model::Result;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

/// A cache that grows beyond this size is emptied.
const CACHE_BYTES_MAX: usize = 1 << 20;
const STEPS_PER_REPORT: usize = 1 << 14;
/// The cost of starting a scan or of looking up a set of states, in steps.
const START_STEPS: usize = 16;
/// The column for the end of the text, after those of the ASCII characters.
const END_COLUMN: usize = 128;

/// A way through the automaton.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Route {
    pub start: State,
    pub goal: State,
    pub is_backward: bool,
    /// Whether it may start at any position.
    pub is_floating: bool,
}

impl Route {
    pub fn forward(span: Span) -> Self {
        Self { start: span.first, goal: span.last, is_backward: false, is_floating: false }
    }

    pub fn backward(span: Span) -> Self {
        Self { start: span.last, goal: span.first, is_backward: true, is_floating: false }
    }
}

/// A set of byte offsets, from `first` on.
pub struct Positions {
    first: usize,
    bits: Vec<u64>,
}

impl Positions {
    /// The set can also hold the end of the range.
    pub fn within(range: &Range<usize>) -> Self {
        Self { first: range.start, bits: vec![0; range.len() / 64 + 1] }
    }

    pub fn insert(&mut self, at: usize) {
        self.bits[(at - self.first) / 64] |= 1 << ((at - self.first) % 64);
    }

    pub fn contains(&self, at: usize) -> bool {
        self.bits[(at - self.first) / 64] & (1 << ((at - self.first) % 64)) != 0
    }
}

/// The kind of the character beside a position, for constraints.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Neighbour {
    None,
    Newline,
    Word,
    Other,
}

impl Neighbour {
    fn of(c: Option<char>) -> Self {
        match c {
            None => Self::None,
            Some('\n') => Self::Newline,
            Some(c) if is_word(c) => Self::Word,
            Some(_) => Self::Other,
        }
    }
}

/// The states that the last character has led to.
#[derive(Clone, PartialEq, Eq, Hash)]
struct StateSet {
    route: Route,
    behind: Neighbour,
    states: Vec<State>,
}

#[derive(Clone, Copy)]
struct Transition {
    /// The size of the cache keeps these numbers small.
    next: u16,
    /// The number of states that were visited to compute it.
    steps: u32,
    /// Whether the goal is reached before the character.
    is_at_goal: bool,
    is_dead_end: bool,
}

type Row = [Option<Transition>; END_COLUMN + 1];

#[derive(Default)]
pub struct Cache {
    sets: Vec<StateSet>,
    numbers: HashMap<StateSet, u16>,
    starts: BTreeMap<(Route, Neighbour), u16>,
    ascii: Vec<Row>,
    others: HashMap<(u16, char), Transition>,
    bytes: usize,
    /// For each state of the automaton, the last `round` that has visited it.
    visits: Vec<u64>,
    round: u64,
}

impl Cache {
    fn number(&mut self, set: StateSet) -> u16 {
        *self.numbers.entry(set).or_insert_with_key(|set| {
            self.bytes += size_of::<Row>() + 2 * (size_of::<StateSet>() + size_of_val(&set.states[..]));
            self.sets.push(set.clone());
            self.ascii.push([None; END_COLUMN + 1]);
            (self.sets.len() - 1) as u16
        })
    }

    fn start(&mut self, route: Route, behind: Neighbour) -> u16 {
        self.starts.get(&(route, behind)).copied().unwrap_or_else(|| {
            let number = self.number(StateSet { route, behind, states: vec![route.start] });
            self.starts.insert((route, behind), number);
            number
        })
    }

    #[inline]
    fn get(&self, set: u16, c: Option<char>) -> Option<Transition> {
        match c {
            Some(c) if !c.is_ascii() => self.others.get(&(set, c)).copied(),
            _ => self.ascii[usize::from(set)][c.map_or(END_COLUMN, |c| c as usize)],
        }
    }

    fn put(&mut self, set: u16, c: Option<char>, transition: Transition) {
        match c {
            Some(c) if !c.is_ascii() => {
                self.bytes += 4 * size_of::<Transition>();
                self.others.insert((set, c), transition);
            }
            _ => self.ascii[usize::from(set)][c.map_or(END_COLUMN, |c| c as usize)] = Some(transition),
        }
    }
}

pub struct Scanner<'s> {
    pub text: &'s str,
    pub cache: Option<Box<Cache>>,
    pub meter: Meter<'s>,
    automaton: &'s Automaton,
    /// The positions at which each lookaround matches.
    lookarounds: Vec<Positions>,
}

impl<'s> Scanner<'s> {
    pub fn new(automaton: &'s Automaton, text: &'s str, cache: Option<Box<Cache>>, meter: Meter<'s>) -> Result<Self> {
        let mut scanner = Self { text, cache, meter, automaton, lookarounds: Vec::new() };
        for &(span, is_ahead) in &automaton.lookarounds {
            let route = if is_ahead { Route::backward(span) } else { Route::forward(span) };
            let positions = scanner.positions(Route { is_floating: true, ..route }, 0..text.len())?;
            scanner.lookarounds.push(positions);
        }
        Ok(scanner)
    }

    /// Returns all positions at which a route reaches its goal.
    pub fn positions(&mut self, route: Route, range: Range<usize>) -> Result<Positions> {
        let mut positions = Positions::within(&range);
        (self.meter)(positions.bits.len())?;
        self.scan(route, range, |at| {
            positions.insert(at);
            true
        })?;
        Ok(positions)
    }

    /// Follows a route from one end of the range to the other. Reports each position at which it reaches its goal, for
    /// as long as `on_goal` returns true.
    pub fn scan(&mut self, route: Route, range: Range<usize>, mut on_goal: impl FnMut(usize) -> bool) -> Result<()> {
        let (mut at, end) = if route.is_backward { (range.end, range.start) } else { (range.start, range.end) };
        let (mut before, mut after) = (self.text[..at].chars(), self.text[at..].chars());
        let mut read = |is_backward: bool| if is_backward { before.next_back() } else { after.next() };
        let mut cache = self.cache.take().unwrap_or_default();
        let (mut set, mut steps) = (cache.start(route, Neighbour::of(read(!route.is_backward))), START_STEPS);
        loop {
            let c = read(route.is_backward);
            let transition = cache.get(set, c).unwrap_or_else(|| self.transition(&mut cache, set, c, at));
            steps += transition.steps as usize;
            if transition.is_at_goal && !on_goal(at) || transition.is_dead_end || at == end {
                self.cache = Some(cache);
                return (self.meter)(steps);
            }
            if steps >= STEPS_PER_REPORT {
                (self.meter)(std::mem::take(&mut steps))?;
            }
            let width = c.map_or(0, char::len_utf8);
            (set, at) = (transition.next, if route.is_backward { at - width } else { at + width });
        }
    }

    /// Computes the transition from a set by the character at a position.
    #[cold]
    fn transition(&self, cache: &mut Cache, set: u16, c: Option<char>, at: usize) -> Transition {
        let StateSet { route, behind, states: mut pending } = cache.sets[usize::from(set)].clone();
        let ahead = Neighbour::of(c);
        let (edges, left, right) = match route.is_backward {
            true => (&self.automaton.backward, ahead, behind),
            false => (&self.automaton.forward, behind, ahead),
        };
        let mut is_cacheable = cache.bytes <= CACHE_BYTES_MAX;
        if !is_cacheable {
            *cache = Cache::default();
        }
        cache.visits.resize(edges.len(), 0);
        cache.round += 1;
        let (mut states, mut steps) = (Vec::from_iter(route.is_floating.then_some(route.start)), 0);
        while let Some(state) = pending.pop() {
            steps += 1;
            if std::mem::replace(&mut cache.visits[state as usize], cache.round) == cache.round || state == route.goal {
                continue;
            }
            for (label, to) in &edges[state as usize] {
                match label {
                    Label::Empty => pending.push(*to),
                    Label::Character(set) => {
                        steps += set.cost() as u32;
                        states.extend(c.is_some_and(|c| set.contains(c)).then_some(*to));
                    }
                    Label::Constraint(constraint) => {
                        if matches!(constraint, Constraint::Lookaround { .. }) {
                            (is_cacheable, steps) = (false, steps + START_STEPS as u32);
                        }
                        pending.extend(self.holds(*constraint, left, right, at).then_some(*to));
                    }
                }
            }
        }
        states.sort_unstable();
        states.dedup();
        let (is_at_goal, is_dead_end) = (cache.visits[route.goal as usize] == cache.round, states.is_empty());
        let next = cache.number(StateSet { route, behind: ahead, states });
        let transition = Transition { next, steps, is_at_goal, is_dead_end };
        if is_cacheable {
            cache.put(set, c, transition);
        }
        transition
    }

    fn holds(&self, constraint: Constraint, left: Neighbour, right: Neighbour, at: usize) -> bool {
        let (follows_word, precedes_word) = (left == Neighbour::Word, right == Neighbour::Word);
        match constraint {
            Constraint::TextStart => left == Neighbour::None,
            Constraint::TextEnd => right == Neighbour::None,
            Constraint::LineStart => matches!(left, Neighbour::None | Neighbour::Newline),
            Constraint::LineEnd => matches!(right, Neighbour::None | Neighbour::Newline),
            Constraint::WordStart => !follows_word && precedes_word,
            Constraint::WordEnd => follows_word && !precedes_word,
            Constraint::WordBoundary => follows_word != precedes_word,
            Constraint::NoWordBoundary => follows_word == precedes_word,
            Constraint::Lookaround { number, is_negated } => self.lookarounds[number].contains(at) != is_negated,
        }
    }
}
