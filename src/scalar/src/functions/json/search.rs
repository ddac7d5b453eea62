//! Searches a `jsonb` value: for a contained value, for keys, and by a JSON path.

use super::build::check_depth;
use super::{add_operator, strings};
use crate::Operation;
use crate::call::{Argument, Body, Call, body};
use crate::errors::check_allocation;
use crate::functions::arrays::Array;
use crate::jsonpath::{Evaluation, Evaluator, Form, Item};
use crate::table::Table;
use model::jsonb::Jsonb;
use model::{Result, Value};
use postgres::values::Style;

pub(super) fn register(table: &mut Table) {
    let exists: Body = body!(|query: Query| query.run(|it| it.selects_any(query.is_silent))?);
    let matches: Body = body!(|query: Query| query.run(|it| it.matches(query.is_silent))?);
    let operators: [(&str, &str, Body); 7] = [
        ("@>", "jsonb_contains(jsonb, jsonb)", body!(|whole, part| contains(whole, part)?)),
        ("<@", "jsonb_contained(jsonb, jsonb)", body!(|part, whole| contains(whole, part)?)),
        ("?", "jsonb_exists(jsonb, text)", body!(|it, key: &str| Jsonb::parse(it)?.outermost_strings().contains(key))),
        ("?|", "jsonb_exists_any(jsonb, text[])", body!(|document, keys| any_key(document, keys, true)?)),
        ("?&", "jsonb_exists_all(jsonb, text[])", body!(|document, keys| !any_key(document, keys, false)?)),
        ("@?", "jsonb_path_exists_opr(jsonb, jsonpath)", exists),
        ("@@", "jsonb_path_match_opr(jsonb, jsonpath)", matches),
    ];
    for (operator, function, body) in operators {
        add_operator(table, operator, &format!("{function} -> bool"), body);
    }
    let path_functions: [(&str, &str, Body); 5] = [
        ("exists", "bool", exists),
        ("match", "bool", matches),
        ("query", "SETOF jsonb", body!(|query: Query| Vec::from_iter(query.all()?.into_iter().map(Value::Text)))),
        ("query_array", "jsonb", body!(|query: Query| query.array()?)),
        ("query_first", "jsonb", body!(|query: Query| query.first()?)),
    ];
    let parameters = "target jsonb, path jsonpath, vars jsonb = {}, silent bool = false";
    for (name, result, body) in path_functions {
        table.function(&format!("jsonb_path_{name}({parameters}) -> {result}"), body);
        // These can compare a date or a time that has an offset with one that has none.
        table.function(&format!("jsonb_path_{name}_tz({parameters}) -> {result}"), body).stable();
    }
}

fn contains(whole: &str, part: &str) -> Result<bool> {
    Ok(Jsonb::parse(whole)?.contains(&Jsonb::parse(part)?)?)
}

/// Whether any of the keys is present, or else whether any is absent. NULL is neither.
fn any_key(document: &str, keys: Array<'_>, is_present: bool) -> Result<bool> {
    let tree = Jsonb::parse(document)?;
    let present = tree.outermost_strings();
    Ok(strings(keys).flatten().any(|key| present.contains(key) == is_present))
}

/// All arguments of a function or an operator that takes a path.
struct Query<'a> {
    document: &'a str,
    path: &'a str,
    /// None for an operator, which takes every variable as null.
    variables: Option<&'a str>,
    is_silent: bool,
    /// None unless the function may use the session's time zone.
    session: Option<&'a Style>,
}

impl<'a> Argument<'a> for Query<'a> {
    fn take(call: &'a Call<'a>, position: &mut usize) -> Result<Self> {
        Ok(Self {
            document: Argument::take(call, position)?,
            path: Argument::take(call, position)?,
            variables: Argument::take(call, position)?,
            is_silent: <Option<bool> as Argument>::take(call, position)?.unwrap_or(true),
            session: matches!(&call.node.operation, Operation::Call(it) if it.signature.name.ends_with("_tz"))
                .then_some(call.style),
        })
    }
}

impl Query<'_> {
    fn run<T>(&self, read: impl FnOnce(&mut Evaluation<'_>) -> Result<T>) -> Result<T> {
        let form = if self.variables.is_some() { Form::Function } else { Form::Operator };
        let read = |evaluation: &mut Evaluation<'_>| {
            evaluation.missing_variable = (form == Form::Operator).then_some(&Jsonb::Null);
            evaluation.session = self.session.cloned();
            read(evaluation)
        };
        let (result, _) = Evaluator::new(form).run(self.document, self.path, self.variables.unwrap_or("{}"), read)?;
        result
    }

    fn first(&self) -> Result<Option<String>> {
        self.run(|evaluation| evaluation.select(self.is_silent)?.first().map(Item::to_text).transpose())
    }

    fn all(&self) -> Result<Vec<String>> {
        let mut bytes = 0;
        let print = |item: &Item<'_>| {
            let text = item.to_text()?;
            // A path can select a large part many times.
            bytes += text.len();
            check_allocation(bytes).map(|()| text)
        };
        self.run(|evaluation| evaluation.select(self.is_silent)?.iter().map(print).collect())
    }

    fn array(&self) -> Result<String> {
        let array = format!("[{}]", self.all()?.join(", "));
        check_depth(&array).map(|()| array)
    }
}
