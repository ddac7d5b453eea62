//! Identifiers and string literals as they are written in SQL.

/// The keywords that PostgreSQL quotes when they are used as identifiers.
const RESERVED: &str = "\
    all analyse analyze and any array as asc asymmetric authorization between bigint binary bit boolean both case \
    cast char character check coalesce collate collation column concurrently constraint create cross \
    current_catalog current_date current_role current_schema current_time current_timestamp current_user dec \
    decimal default deferrable desc distinct do else end except exists extract false fetch float for foreign freeze \
    from full grant greatest group grouping having ilike in initially inner inout int integer intersect interval \
    into is isnull join lateral leading least left like limit localtime localtimestamp national natural nchar none \
    normalize not notnull null nullif numeric offset on only or order out outer overlaps overlay placing position \
    precision primary real references returning right row select session_user setof similar smallint some substring \
    symmetric table tablesample then time timestamp to trailing treat trim true union unique user using values \
    varchar variadic verbose when where window with xmlattributes xmlconcat xmlelement xmlexists xmlforest \
    xmlnamespaces xmlparse xmlpi xmlroot xmlserialize xmltable";

/// Quotes an identifier if it needs quotes.
pub fn quote_identifier(text: &str) -> String {
    let mut chars = text.chars();
    let is_word = |c: char| c.is_ascii_lowercase() || c == '_';
    let is_plain = chars.next().is_some_and(is_word) && chars.all(|c| is_word(c) || c.is_ascii_digit());
    if is_plain && !RESERVED.split(' ').any(|word| word == text) {
        text.to_owned()
    } else {
        format!("\"{}\"", text.replace('"', "\"\""))
    }
}

pub fn quote_literal(text: &str) -> String {
    let quoted = text.replace('\'', "''");
    if text.contains('\\') { format!("E'{}'", quoted.replace('\\', "\\\\")) } else { format!("'{quoted}'") }
}

/// Returns the identifier at the start of a text, and the rest of the text.
pub fn first_identifier(text: &str) -> Option<(String, &str)> {
    let Some(quoted) = text.strip_prefix('"') else {
        let begins = |c: char| c.is_ascii_alphabetic() || c == '_' || !c.is_ascii();
        let end = text.find(|c: char| !begins(c) && !c.is_ascii_digit() && c != '$').unwrap_or(text.len());
        return text.starts_with(begins).then(|| (text[..end].to_ascii_lowercase(), &text[end..]));
    };
    let mut end = quoted.find('"')?;
    while quoted[end + 1..].starts_with('"') {
        end += 2 + quoted[end + 2..].find('"')?;
    }
    (end > 0).then(|| (quoted[..end].replace("\"\"", "\""), &quoted[end + 1..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_literals_are_quoted_where_they_have_to_be() {
        for (text, quoted) in
            [("id", "id"), ("Id", "\"Id\""), ("a b", "\"a b\""), ("a\"", "\"a\"\"\""), ("select", "\"select\"")]
        {
            assert_eq!(quote_identifier(text), quoted);
        }
        assert_eq!(quote_literal("it's"), "'it''s'");
        assert_eq!(quote_literal("a\\b"), "E'a\\\\b'");
    }
}
