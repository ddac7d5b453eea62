//! Finds the typed trees whose texts have the same values by the rules before the binder.
//!
//! An index or a script with such an expression serves the queries of both front ends. Numbers may have other scales in
//! the two, and floats and times other texts, so nothing here prints them.

use crate::plain_numeric::PADDED_SCALE;
use model::Value;
use scalar::{Base, Entry, Expr, Operation, Type};

/// The ids of the entries, apart from comparisons and arithmetic. A test evaluates each by both rules.
const ENTRIES: &str = "
    lower(text) upper(text) length(text) char_length(text) character_length(text) octet_length(text) md5(text)
    btrim(text) ltrim(text) rtrim(text) btrim(text,text) ltrim(text,text) rtrim(text,text) reverse(text)
    left(text,int4) right(text,int4) substr(text,int4) substr(text,int4,int4) substring(text,int4)
    substring(text,int4,int4) replace(text,text,text) split_part(text,text,int4) strpos(text,text) ||(text,text)
    ~~(text,text) !~~(text,text) starts_with(text,text) md5(bytea) sha256(bytea) length(bytea) octet_length(bytea)

    ::text(varchar) ::varchar(text) ::text(bool) ::int4(int2) ::int8(int2) ::int8(int4) ::int2(int4) ::int2(int8)
    ::int4(int8) ::numeric(int2) ::numeric(int4) ::numeric(int8) ::int4(numeric) ::int8(numeric) ::float8(int2)
    ::float8(int4) ::float8(int8) ::date(timestamp) ::timestamp(date)

    abs(int2) abs(int4) abs(int8) abs(numeric) abs(float8) mod(int4,int4) mod(int8,int8) round(numeric)
    round(numeric,int4) floor(numeric) ceil(numeric) floor(float8) ceil(float8)

    now() +(date,int4) -(date,int4) -(date,date) date_trunc(text,timestamp) timezone(text,timestamptz)

    ->(jsonb,text) ->(jsonb,int4) ->>(jsonb,text) ->>(jsonb,int4) #>(jsonb,text[]) #>>(jsonb,text[]) ->>(json,text)
    ->>(json,int4) ->(json,text) ?(jsonb,text) jsonb_typeof(jsonb)
";
const WHOLE_FIELDS: [&str; 9] = ["year", "quarter", "month", "week", "day", "dow", "doy", "hour", "minute"];

fn is_integer(ty: &Type) -> bool {
    matches!(ty.base(), Base::INT2 | Base::INT4 | Base::INT8)
}

/// Whether a type's values have one text, in both front ends and in all sessions.
fn has_one_text(ty: &Type) -> bool {
    is_integer(ty) || matches!(ty.base(), Base::TEXT | Base::VARCHAR | Base::UUID) || matches!(ty, Type::Enum(_))
}

/// Whether both front ends compare the values of a type alike.
fn is_comparable(ty: &Type) -> bool {
    use Base as B;
    has_one_text(ty)
        || matches!(ty.base(), B::BOOL | B::NUMERIC | B::FLOAT8 | B::BYTEA | B::DATE | B::TIMESTAMP | B::TIMESTAMPTZ)
}

fn is_portable_call(entry: &Entry, node: &Expr, types: &[&Type]) -> bool {
    let all = |test: fn(&Type) -> bool| types.iter().all(|ty| test(ty));
    match entry.signature.name.as_str() {
        _ if ENTRIES.split_whitespace().any(|id| id == entry.id) => true,
        "=" | "<>" | "<" | "<=" | ">" | ">=" => all(is_comparable) && (all(is_integer) || types[0].is_same(types[1])),
        "+" | "-" | "*" => all(|ty| is_integer(ty) || matches!(ty.base(), Base::NUMERIC | Base::FLOAT8)),
        "/" | "%" => all(is_integer),
        "array" | "greatest" | "least" => all(is_comparable),
        "::numeric" => entry.id == "::numeric(numeric,bool)",
        "extract" | "date_part" => {
            let field = node.operands[0].as_constant();
            matches!(types[1].base(), Base::DATE | Base::TIMESTAMP)
                && matches!(field, Some(Value::Text(name)) if WHOLE_FIELDS.contains(&name.as_str()))
        }
        _ => false,
    }
}

fn is_portable_node(node: &Expr) -> bool {
    use Operation as O;
    let types: Vec<&Type> = node.operands.iter().map(|it| &it.ty).collect();
    let element = node.ty.element().unwrap_or(&node.ty);
    match node.operation {
        O::Column(_) | O::And | O::Or | O::Not | O::With | O::Subject | O::ForEach => true,
        O::IsNull => !matches!(types[0], Type::Record(_)),
        O::Constant(_) => is_comparable(element),
        O::Case | O::Coalesce => is_comparable(&node.ty),
        O::CastViaText => has_one_text(types[0]) && (has_one_text(&node.ty) || node.ty.base() == Base::NUMERIC),
        O::Call(entry) | O::IsDistinct(entry) => is_portable_call(entry, node, &types),
        O::Any(entry) | O::All(entry) => {
            types[1].element().is_some_and(|element| is_portable_call(entry, node, &[types[0], element]))
        }
        _ => false,
    }
}

pub(super) fn is_portable(tree: &Expr) -> bool {
    // The earlier rules round a product whose scale leaves too few digits before the point.
    let is_rounded = |node: &Expr| {
        let is_product = matches!(node.operation, Operation::Call(entry) if entry.id == "*(numeric,numeric)");
        is_product && node.scale_max(Some(PADDED_SCALE.into())).is_none_or(|scale| scale > 16)
    };
    tree.nodes().all(|node| is_portable_node(node) && !is_rounded(node))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::ColumnType;
    use sql_cluster::expression::plan;
    use sql_cluster::rules::Rules;
    use sql_syntax::literal;

    /// Separated by `|`.
    fn samples(ty: &Type) -> &'static str {
        match ty.base() {
            Base::TEXT | Base::VARCHAR => "|a| aB |a,b|%a_|İΣ ΟΔΟΣ ß ǆ|😀é|month|UTC|Europe/Berlin",
            Base::INT2 | Base::INT4 | Base::INT8 => "0|1|2|-1|-3|7|32767",
            Base::NUMERIC => "0|2.5|-2.5|3.45|-0.01|123456.78",
            Base::FLOAT8 => "0|2.5|-2.5|1e100|NaN|Infinity",
            Base::BOOL => "true|false",
            Base::BYTEA => r"\x|\x00ff61",
            Base::DATE => "2024-02-29|1969-12-31|0001-01-01",
            Base::TIMESTAMP => "2024-03-31 02:30:00.5|1969-12-31 23:59:59",
            Base::TIMESTAMPTZ => "2024-03-31 01:30:00+00|1969-12-31 23:59:59+00",
            Base::TEXT_ARRAY => "{}|{a}|{a,0}|{-1}",
            Base::JSON | Base::JSONB => {
                r#"{"a": [1.50, null], "month": "é"}|[1, "x", {"a": null}]|null|"a"|{"a": null}"#
            }
            _ => panic!("no samples of {ty}"),
        }
    }

    fn text_of(entry: &Entry, result: &Type) -> String {
        let (name, count) = (entry.signature.name.as_str(), entry.signature.parameters.len());
        match name {
            _ if name.starts_with("::") => format!("CAST(c1 AS {result})"),
            _ if entry.kind == scalar::table::Kind::Operator => format!("c1 {name} c2"),
            _ => format!("{name}({})", ["c1", "c2", "c3"][..count].join(", ")),
        }
    }

    #[test]
    fn each_listed_entry_has_the_same_values_by_both_rules() {
        ::sql::expression::register_planner();
        let mut differences = Vec::new();
        for id in ENTRIES.split_whitespace() {
            let entry = scalar::builtins().by_id(id).unwrap_or_else(|| panic!("there is no entry {id}"));
            let (mut rows, mut inputs) = (vec![vec![Value::TimestampTz(0)]], Vec::new());
            for ty in entry.signature.parameters.iter().map(|it| it.pattern.exact().unwrap()) {
                let declared = (*ty == Type::NUMERIC).then_some(ColumnType::Decimal { precision: 12, scale: 2 });
                let stored = declared.or(ty.column_type()).unwrap();
                let values = samples(ty).split('|').map(|text| model::text::read(text, stored).unwrap());
                let values: Vec<Value> = values.chain([Value::Null]).collect();
                rows = rows
                    .iter()
                    .flat_map(|row| values.iter().map(|it| [&row[..], std::slice::from_ref(it)].concat()))
                    .collect();
                inputs.push(stored);
            }
            let result = entry.signature.result.exact().unwrap();
            let text = text_of(entry, result);
            let rules = [Rules::newest(), Rules::newest().without_binder()];
            let mut compared_count = 0;
            for row in rows {
                // The earlier rules take only a constant in some places.
                let with_constant =
                    |at: usize| text.replace(&format!("c{at}"), &literal::expression(&row[at]).to_string());
                let mut texts = [text.clone()].into_iter().chain((1..row.len()).map(with_constant));
                let Some(text) = texts.find(|text| plan(text, &inputs, rules[1]).is_ok()) else { continue };
                let [Ok(new), Ok(old)] = rules.map(|it| plan(&text, &inputs, it)?.evaluate(row.clone())) else {
                    continue;
                };
                compared_count += 1;
                if comparable_text(&new, result) != comparable_text(&old, result) {
                    differences.push(format!("{text} of {:?}: {new:?}, and earlier {old:?}", &row[1..]));
                }
            }
            differences.extend((compared_count == 0).then(|| format!("{id} has no values by both rules")));
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }

    /// Without the zeros at the end of a number's fraction.
    fn comparable_text(value: &Value, ty: &Type) -> String {
        let text = if let Value::Text(text) = value { text.clone() } else { value.to_string() };
        let has_fraction = *ty == Type::NUMERIC && text.contains('.');
        if has_fraction { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
    }
}
