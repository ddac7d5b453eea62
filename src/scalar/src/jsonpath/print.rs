//! Prints the normal form of a path, which parses back to the same tree.
//!
//! It is PostgreSQL's text, except that an operation with steps after it is always in parentheses.

use super::tree::{Head, Levels, Node, Operator, Path, Precedence, Predicate, Step};
use model::json::write_string;
use model::jsonb::Jsonb;

pub fn to_text(path: &Path) -> String {
    let mut out = String::from(if path.is_lax { "" } else { "strict " });
    write_node(&path.root, Precedence::Operand, &mut out);
    out
}

/// Returns the precedence of the outermost operator; None for a head that is no operation, or has its own parentheses.
fn precedence_of(head: &Head) -> Option<Precedence> {
    match head {
        Head::Sign(..) => Some(Precedence::Sign),
        Head::Arithmetic(_, rest) | Head::Predicate(Predicate::Logic(_, rest)) => {
            rest.last().map(|(operator, _)| operator.precedence())
        }
        Head::Predicate(Predicate::Test(..)) => Some(Precedence::Test),
        Head::Predicate(Predicate::LikeRegex(..)) => Some(Precedence::Operand),
        _ => None,
    }
}

/// An operation gets parentheses unless it binds more tightly than `outer`.
fn write_node(node: &Node, outer: Precedence, out: &mut String) {
    let precedence = precedence_of(&node.head);
    let has_parentheses = if node.steps.is_empty() {
        precedence.is_some_and(|own| own <= outer)
    } else {
        precedence.is_some() || matches!(node.head, Head::Predicate(_) | Head::Literal(Jsonb::Number(_)))
    };
    out.extend(has_parentheses.then_some('('));
    write_head(&node.head, out);
    out.extend(has_parentheses.then_some(')'));
    node.steps.iter().for_each(|step| write_step(step, out));
}

fn write_between(start: &str, node: &Node, end: &str, out: &mut String) {
    out.push_str(start);
    write_node(node, Precedence::Lowest, out);
    out.push_str(end);
}

fn write_head(head: &Head, out: &mut String) {
    match head {
        Head::Literal(Jsonb::String(text)) => write_string(text, out),
        Head::Literal(Jsonb::Number(digits)) => out.push_str(digits),
        Head::Literal(Jsonb::Boolean(truth)) => out.push_str(if *truth { "true" } else { "false" }),
        Head::Literal(_) => out.push_str("null"),
        Head::Variable(name) => {
            out.push('$');
            write_string(name, out);
        }
        Head::Root => out.push('$'),
        Head::Current => out.push('@'),
        Head::Last => out.push_str("last"),
        Head::Sign(sign, operand) => {
            out.push_str(sign.sign());
            write_node(operand, Precedence::Sign, out);
        }
        Head::Arithmetic(first, rest) | Head::Predicate(Predicate::Logic(first, rest)) => write_run(first, rest, out),
        Head::Predicate(Predicate::Test(left, operator, right)) => {
            write_node(left, Precedence::Test, out);
            write_operation(*operator, right, out);
        }
        Head::Predicate(Predicate::LikeRegex(subject, pattern)) => {
            write_node(subject, Precedence::Operand, out);
            out.push_str(" like_regex ");
            write_string(&pattern.text, out);
            if !pattern.flags.is_empty() {
                out.push_str(" flag ");
                write_string(&pattern.flags, out);
            }
        }
        Head::Predicate(Predicate::Not(operand)) => write_between("!(", operand, ")", out),
        Head::Predicate(Predicate::IsUnknown(operand)) => write_between("(", operand, ") is unknown", out),
        Head::Predicate(Predicate::Exists(operand)) => write_between("exists (", operand, ")", out),
    }
}

fn write_operation(operator: Operator, right: &Node, out: &mut String) {
    out.extend([" ", operator.sign(), " "]);
    write_node(right, operator.precedence(), out);
}

fn write_run(first: &Node, rest: &[(Operator, Node)], out: &mut String) {
    let precedence_at = |at: usize| rest.get(at).map_or(Precedence::Lowest, |(operator, _)| operator.precedence());
    let closes_after = |at: &usize| precedence_at(*at) <= precedence_at(at + 1);
    out.extend((0..rest.len()).filter(closes_after).map(|_| '('));
    write_node(first, precedence_at(0), out);
    for (at, (operator, right)) in rest.iter().enumerate() {
        write_operation(*operator, right, out);
        out.extend(closes_after(&at).then_some(')'));
    }
}

fn write_step(step: &Step, out: &mut String) {
    let level = |level: u32| if level == Levels::LAST { "last".to_owned() } else { level.to_string() };
    match step {
        Step::Key(key) => {
            out.push('.');
            write_string(key, out);
        }
        Step::AnyKey => out.push_str(".*"),
        Step::AnyElement => out.push_str("[*]"),
        Step::Elements(subscripts) => {
            for (at, subscript) in subscripts.iter().enumerate() {
                write_between(if at == 0 { "[" } else { "," }, &subscript.from, "", out);
                subscript.to.iter().for_each(|to| write_between(" to ", to, "", out));
            }
            out.push(']');
        }
        Step::Descendants(Levels::ALL) => out.push_str(".**"),
        Step::Descendants(Levels { first, last }) if first == last => out.extend([".**{", &level(*first), "}"]),
        Step::Descendants(Levels { first, last }) => out.extend([".**{", &level(*first), " to ", &level(*last), "}"]),
        Step::Filter(condition) => write_between("?(", condition, ")", out),
        Step::Datetime(template) => {
            out.push_str(".datetime(");
            template.iter().for_each(|template| write_string(template, out));
            out.push(')');
        }
        Step::Method(method) => out.extend([".", method.name(), "()"]),
    }
}
