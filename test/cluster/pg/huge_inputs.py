"""Statements with huge or deep input: for each repeatable construct of the grammar, and for each function."""

import re

from harness.instance import ROOT

TABLES = """
    CREATE TYPE mood AS ENUM ('sad');
    CREATE SEQUENCE numbers;
    CREATE TABLE t (a INT PRIMARY KEY, s TEXT, v INT[], j JSONB);
    INSERT INTO t VALUES (1, 'a', '{1}', '[1]')"""

# The part in «» is repeated. In it, # is the number of the copy from 1, and ¤ is the number before it.
LISTS = {
    "columns": "SELECT a«, a + #» FROM t",
    "aggregates": "SELECT count(*)«, sum(a + #)» FROM t",
    "distinct aggregates": "SELECT count(*)«, count(DISTINCT a + #)» FROM t",
    "windows": "SELECT a«, rank() OVER (ORDER BY a + #)» FROM t",
    "windows without functions in their keys": "SELECT a«, count(*) OVER (ORDER BY a > #)» FROM t",
    "named windows": "SELECT a FROM t WINDOW w0 AS ()«, w# AS (w¤)»",
    "OR": "SELECT a FROM t WHERE a = 0« OR a = #»",
    "OR of ranges": "SELECT a FROM t WHERE a = 0« OR a > # AND s < '#'»",
    "AND": "SELECT a FROM t WHERE a > 0« AND a <> -#»",
    "sum": "SELECT a« + a» FROM t",
    "concatenation": "SELECT s« || s» FROM t",
    "casts": "SELECT a«::text::int» FROM t",
    "NOT": "SELECT« NOT» a = 1 FROM t",
    "IS NULL": "SELECT a« IS NULL» FROM t",
    "subscripts": "SELECT v«[1]» FROM t",
    "JSON members": "SELECT j« -> 0» FROM t",
    "dimensions": "SELECT NULL::int«[]»",
    "dimensions of a column": "CREATE TEMP TABLE wide (a int«[]»)",
    "IN list": "SELECT a FROM t WHERE a IN (0«, #»)",
    "IN list of expressions": "SELECT a FROM t WHERE a IN (0«, a + #»)",
    "IN list of rows": "SELECT a FROM t WHERE (a, s) IN ((0, '')«, (#, 'a')»)",
    "LIKE ANY": "SELECT a FROM t WHERE s LIKE ANY (ARRAY[''«, '%#_'»])",
    "elements": "SELECT ARRAY[a«, #»] FROM t",
    "fields": "SELECT (a«, a») < (1«, #») FROM t",
    "arguments": "SELECT coalesce(s«, s || #») FROM t",
    "branches": "SELECT CASE« WHEN a = # THEN ¤» END FROM t",
    "boolean branches": "SELECT a FROM t WHERE CASE« WHEN a = # THEN s > '#'» END",
    "VALUES": "VALUES (0)«, (#)»",
    "tables": "SELECT 1 FROM t«, t t#»",
    "joins": "SELECT 1 FROM t t0« JOIN t t# ON t#.a = t¤.a»",
    "full joins": "SELECT a FROM t« FULL JOIN t t# USING (a)»",
    "lateral joins": "SELECT 1 FROM t t0«, LATERAL (SELECT t¤.a + t¤.a AS a) t#»",
    "functions in FROM": "SELECT 1 FROM t«, unnest(v) u#»",
    "UNION": "SELECT a FROM t« UNION SELECT #»",
    "EXCEPT": "SELECT a FROM t« EXCEPT SELECT #»",
    "WITH": "WITH c0 AS (SELECT a FROM t)«, c# AS (SELECT a FROM c¤)» SELECT a FROM c§",
    "WITH read twice": "WITH c0 AS (SELECT a FROM t)«, c# AS (SELECT x.a FROM c¤ x, c¤ y)» SELECT a FROM c§",
    "WITH RECURSIVE": "WITH RECURSIVE c0 AS (SELECT 1 a)«, c# AS (SELECT x.a FROM c¤ x, c¤ y)» SELECT a FROM c§",
    "doubled columns": "WITH c0 AS (SELECT a FROM t)«, c# AS (SELECT a | a a FROM c¤)» SELECT 1 FROM c§ WHERE a = 1",
    "scalar subqueries": "SELECT a«, (SELECT max(a) + # FROM t)» FROM t",
    "EXISTS": "SELECT a FROM t WHERE true« AND EXISTS (SELECT FROM t u WHERE u.a = t.a + #)»",
    "GROUP BY": "SELECT count(*) FROM t GROUP BY a«, a + #»",
    "CUBE": "SELECT count(*) FROM t GROUP BY CUBE (a«, a + #»)",
    "several CUBEs": "SELECT count(*) FROM t GROUP BY a«, CUBE (a + #)»",
    "ROLLUP": "SELECT count(*) FROM t GROUP BY ROLLUP (a«, a + #»)",
    "GROUPING SETS": "SELECT count(*) FROM t GROUP BY GROUPING SETS ((a)«, (a + #)»)",
    "ORDER BY": "SELECT a FROM t ORDER BY s«, a % #»",
    "PARTITION BY": "SELECT rank() OVER (PARTITION BY s«, a % #») FROM t",
    "MERGE": "MERGE INTO t USING t u ON t.a = u.a« WHEN MATCHED AND u.a = -# THEN DELETE»",
    "added columns": "ALTER TABLE t« ADD c# int,» DROP missing",
    "dropped tables": "DROP TABLE IF EXISTS x«, x#»",
    "variables": "DO $$ DECLARE a int;« v# int := #;» BEGIN END $$",
    "ELSIF": "DO $$ BEGIN IF false THEN NULL;« ELSIF 0 = # THEN NULL;» END IF; END $$",
}
NESTINGS = {
    "parentheses": "SELECT «(»a«)» FROM t",
    "sums in parentheses": "SELECT «(»a«" + " + 1" * 2000 + ")» FROM t",
    "NULLIF": "SELECT «nullif(»a«, #)» FROM t",
    "NULLIF of floats": "SELECT «nullif(»a::real«, #)» FROM t",
    "COALESCE": "SELECT «coalesce(»s«, s || #)» FROM t",
    "CASE": "SELECT «CASE »a« WHEN 1 THEN 2 WHEN 2 THEN 1 END» FROM t",
    "BETWEEN": "SELECT «(»a = 1« BETWEEN (a = 2) AND (a = #))» FROM t",
    "nested IN lists": "SELECT «(»a = 1«) IN (a = 2, a = #)» FROM t",
    "NOT IN": "SELECT a FROM t« WHERE a NOT IN (SELECT a FROM t»«)»",
    "ROW": "SELECT «ROW(»a«, s)» FROM t",
    "ARRAY": "SELECT «ARRAY[»a«]» FROM t",
    "subqueries": "SELECT «(SELECT »t.a« FROM t t#)» FROM t",
    "derived tables": "SELECT a FROM «(SELECT a + a AS a FROM »t«) d» WHERE a > 0",
    "blocks": "DO $$ «BEGIN »NULL;« END;» $$",
}

TEXT = "repeat('a', 400000 + g % 2)"
# It almost matches at every position of TEXT.
PART = "repeat('a', 100000) || 'b'"
ARRAY = "(SELECT array_agg(n) FROM generate_series(1, 100000) n) || g"
OTHER_ARRAY = "(SELECT array_agg(-n) FROM generate_series(1, 100000) n) || -g"
JSON = "('[' || repeat('[1],', 50000) || g || ']')::jsonb"
NUMBER = "2000000000 + g"
NAMES = "string_to_array(repeat('0,', 50000) || g, ',')"
OBJECT = "((SELECT json_object_agg(n, n)::text FROM generate_series(1, 20000) n) || repeat(' ', g % 2))::jsonb"
# The values for the first parameter and for later ones. The first row whose pattern is in "function:parameter" applies.
ARGUMENTS = [
    (":(TRUE|strict|silent|after|create|pretty|reverse|with |is |missing|boolean)", "true"),
    (":'UTF8'", "'UTF8'"),
    (":'ASC'", "'DESC'"),
    (":'NULLS", "'NULLS LAST'"),
    (":flags", "'i'"),
    (":escape", "'!'"),
    (":format", "'hex'"),
    (":algorithm", "'sha512'"),
    (":zone", "'UTC'"),
    (":(field|unit)", "'day'"),
    (":treatment", "'delete_key'"),
    (":vars", "'{}'"),
    (":enum", "'sad'::mood"),
    (":inet", "'127.0.0.1'::inet"),
    (":UUID", "gen_random_uuid()"),
    (":interval", "INTERVAL '1000 days'"),
    (":sequence", "'numbers'"),
    ("^setval:", "g"),
    ("^pg_char_to|^to_(timestamp.*|unixtime):(.*text|pattern|template)", TEXT),
    (":timestamp|^(overlaps:|to_char:value|date_?part:)|:origin", "now() + g * INTERVAL '1 s'"),
    (":map", f"map({OTHER_ARRAY} - 100000, {ARRAY})"),
    ("^jsonb_path.*:path", "'$[*] ? (@[0] > $[*][0])'"),
    (":path|^jsonb_(exists_a..:array|delete_path:value)|^pg_options", NAMES),
    ("^json_(each|object_keys)", OBJECT),
    (":json|^jsonb_con", JSON),
    (":array|^array_(con)?cat|_zip:", ARRAY, OTHER_ARRAY),
    (":(dimension|bit|byte|step|group|month|day|hour|minute|second)$|^regexp.*:(start|n)$", "1"),
    ("^regexp.*:pattern", "repeat('a.', 2000) || 'b'"),
    (":(number|integer|angle|element|length|first|last|digits|base|low|count|seed|key|pid|modifier)", "g", NUMBER),
    (
        ":([nxy]|index|oid|routine|high)$|:.*seconds|^(make_[dit]|array_(repl|pos|index)|pg_size|format_type)",
        "g",
        NUMBER,
    ),
    ("^substr:start|^(pg|col)_.*:(table|tablespace|role|object)$", "g"),
    (":(bytes|bits)", f"convert_to({TEXT}, 'UTF8')"),
    ("", TEXT, PART),
]
# The calls that have a syntax of their own, by a pattern for the function's name.
SPECIAL_CALLS = {
    "current_(date|time|timestamp|catalog)|localtime(stamp)?|user": "",
    "overlay": f"({TEXT} PLACING {PART} FROM g FOR 2000000000)",
    "position": f"({PART} IN {TEXT})",
    "substring": f"({TEXT} FROM '{'a.' * 2000}b')",
    "datetrunc": "('day', now() + g * INTERVAL '1 s')",
    "hashtextextended": f"({TEXT}, g)",
    "shobj_description": f"(g, {TEXT})",
    "json_populate_record": f"(NULL::t, {OBJECT})",
    "json_populate_recordset": f"(NULL::t, jsonb_build_array({OBJECT}))",
    "json_to_record": f"({OBJECT}) r (a int)",
    "json_to_recordset": f"(jsonb_build_array({OBJECT})) r (a int)",
    "grouping": "(g)",
    "trim": f"(BOTH {PART} FROM {TEXT})",
    "array_fill": f"(g, ARRAY[{NUMBER}])",
    "map": f"({OTHER_ARRAY} - 100000, {ARRAY})",
    "make_map|named_struct|json_build_object": f"('a', {TEXT})",
    "get_field": f"(named_struct('a', {TEXT}), 'a')",
    "row_to_json": f"(ROW({TEXT}))",
    "lag|lead|nth_value": f"({TEXT}, 2000000000)",
    "ntile": "(2000000000)",
    "lastval": "()",
    "acldefault": "('r', g)",
    "mode": f"() WITHIN GROUP (ORDER BY {TEXT})",
    "percentile_disc": f"(0.5) WITHIN GROUP (ORDER BY {TEXT})",
    "(percent|quant)ile_cont": "(0.5) WITHIN GROUP (ORDER BY g)",
    "approx_percentile_cont": "(0.5, 2000000000) WITHIN GROUP (ORDER BY g)",
    "approx_percentile_cont_with_weight": "(g, 0.5, 2000000000) WITHIN GROUP (ORDER BY g)",
}
ONLY_IN_FROM = "json_(each|populate|to_record)|pg_(get_keywords|show_all_settings|options_to_table)"
OPERATORS = [
    f"{TEXT} LIKE '%' || repeat('a_', 20000) || 'b%'",
    f"{TEXT} ILIKE repeat('%a', 20000) || 'b'",
    f"{TEXT} SIMILAR TO '%' || repeat('a_', 2000) || 'b%'",
    f"{TEXT} ~ (repeat('a.', 2000) || 'b')",
    # The dialect of IPROTO.
    f"{TEXT} ~ '(?u)(a.){{20000}}[bc]'",
    f"regexp_like({TEXT}, '(?u)(a.){{20000}}[bc]', 'i')",
    f"regexp_replace({TEXT}, '(?u)(a.){{20000}}$', '')",
    f"regexp_count('é' || {TEXT}, '(?u)(a.){{2000}}\\b')",
    f"btrim({TEXT}, repeat('b', 400000) || 'a')",
    f"levenshtein({TEXT}, {PART})",
    f"({ARRAY}) && ({OTHER_ARRAY})",
    f"({ARRAY}) @> ({ARRAY})",
    f"{JSON} @> {JSON}",
]
# Each parses or prints one value of tens of megabytes.
LONG_TEXT = "repeat('ab ', 10000000 + g)"
LONG_VALUES = [
    "('[' || repeat('[1],', 10000000) || g || ']')::jsonb",
    "('{' || repeat('1,', 20000000) || g || '}')::int[]",
    f"convert_to({LONG_TEXT}, 'UTF8')::text",
    f"to_char(now(), {LONG_TEXT})",
    f"to_char(1, {LONG_TEXT})",
    f"to_regtype({LONG_TEXT})",
    f"'a' ~ {LONG_TEXT}",
    f"'a' SIMILAR TO {LONG_TEXT}",
    f"{LONG_TEXT} ILIKE {LONG_TEXT}",
]


def repeated(template, count):
    def copies(part):
        return "".join(part[1].replace("#", str(at + 1)).replace("¤", str(at)) for at in range(count))

    return re.sub("«(.*?)»", copies, template).replace("§", str(count))


def constructs(lengths, depths):
    """Yields names and statements."""
    for templates, counts in ((LISTS, lengths), (NESTINGS, depths)):
        for name, template in templates.items():
            yield from ((f"{name} x {count}", repeated(template, count)) for count in counts)


def _argument(name, at, parameter):
    values = next(values for words, *values in ARGUMENTS if re.search(words, f"{name}:{parameter}"))
    return values[-1 if at else 0]


def _argument_lists(name, listed):
    if special := [arguments for names, arguments in SPECIAL_CALLS.items() if re.fullmatch(names, name)]:
        return special
    listed = listed.split(";")[0].replace(", or", " or").replace("`", "")
    forms = [re.findall(r"[^, ][^,]*", re.sub(left_out, "", listed)) for left_out in (r"\[.*\]", r"[\[\]]")]
    return sorted({f"({', '.join(_argument(name, at, it.strip()) for at, it in enumerate(form))})" for form in forms})


def function_calls():
    """Yields a call of each function in the manual, with and without its optional arguments."""
    for section in (ROOT / "docs/functions.md").read_text().split("\n## "):
        over = " OVER (ORDER BY g)" if section.startswith("Window") else ""
        for names, listed in re.findall(r"^\| (`[a-z_].*?) \|(.*?)\|.*\|.*\|$", section, re.MULTILINE):
            for name in re.findall("`(.*?)`", names):
                yield from (f"{name}{arguments}{over}" for arguments in _argument_lists(name, listed))


def over_rows(expressions, counts):
    """Yields names and statements that compute each expression for this many rows."""
    for expression in expressions:
        for count in counts:
            rows = f"SELECT {expression} AS x FROM generate_series(1, {count}) g"
            if re.match(ONLY_IN_FROM, expression):
                rows = f"SELECT g AS x FROM generate_series(1, {count}) g, {expression}"
            elif expression.startswith("grouping"):
                rows += " GROUP BY ROLLUP (g)"
            yield f"{expression[:200]} x {count}", f"SELECT count(x), count(ROW(x)) FROM ({rows}) r"
