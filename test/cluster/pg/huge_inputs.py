"""Statements with huge or deep input: for each repeatable construct of the grammar, and for each function."""

import re

from harness.instance import ROOT

TABLES = "CREATE TABLE t (a INT PRIMARY KEY, s TEXT, v INT[], j JSONB); INSERT INTO t VALUES (1, 'a', '{1}', '[1]')"

# The part in «» is repeated. In it, # is the number of the copy from 1, and ¤ is the number before it.
LISTS = {
    "columns": "SELECT a«, a + #» FROM t",
    "aggregates": "SELECT count(*)«, sum(a + #)» FROM t",
    "distinct aggregates": "SELECT count(*)«, count(DISTINCT a + #)» FROM t",
    "windows": "SELECT a«, rank() OVER (ORDER BY a + #)» FROM t",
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

# Beyond these counts, one step of DataFusion's SQL planner outlasts the grace period without calling any code of ours.
UNINTERRUPTIBLE = {"aggregates": 500, "distinct aggregates": 500, "windows": 100, "UNION": 500, "EXCEPT": 500}

TEXT = "repeat('a', 400000 + g % 2)"
# It almost matches at every position of TEXT.
PART = "repeat('a', 100000) || 'b'"
ARRAY = "(SELECT array_agg(n) FROM generate_series(1, 100000) n) || g"
OTHER_ARRAY = "(SELECT array_agg(-n) FROM generate_series(1, 100000) n) || -g"
JSON = "('[' || repeat('[1],', 50000) || g || ']')::jsonb"
NUMBER = "2000000000 + g"
# The values for the first parameter and for later ones, by the words that the manual has for them.
ARGUMENTS = [
    ("array|keys|values", ARRAY, OTHER_ARRAY),
    ("json", JSON, JSON),
    ("bytes", f"convert_to({TEXT}, 'UTF8')", f"convert_to({PART}, 'UTF8')"),
    ("timestamp", "now()", "now()"),
    (r"number|integer|angle|element|length|start|first|last|index|dimension|seconds|\b[nxy]\b", "g", NUMBER),
    ("", TEXT, PART),
]
OPERATORS = [
    f"{TEXT} LIKE '%' || repeat('a_', 20000) || 'b%'",
    f"{TEXT} ILIKE repeat('%a', 20000) || 'b'",
    f"{TEXT} SIMILAR TO '%' || repeat('a_', 2000) || 'b%'",
    f"{TEXT} ~ (repeat('a.', 2000) || 'b')",
    f"btrim({TEXT}, repeat('b', 400000) || 'a')",
    f"levenshtein({TEXT}, {PART})",
    f"({ARRAY}) && ({OTHER_ARRAY})",
    f"({ARRAY}) @> ({ARRAY})",
    f"{JSON} @> {JSON}",
]


def repeated(template, count):
    def copies(part):
        return "".join(part[1].replace("#", str(at + 1)).replace("¤", str(at)) for at in range(count))

    return re.sub("«(.*?)»", copies, template).replace("§", str(count))


def constructs(lengths, depths):
    """Yields names and statements."""
    for templates, counts in ((LISTS, lengths), (NESTINGS, depths)):
        for name, template in templates.items():
            limited = sorted({min(count, UNINTERRUPTIBLE.get(name, count)) for count in counts})
            yield from ((f"{name} x {count}", repeated(template, count)) for count in limited)


def _argument(at, parameter):
    return next(values[min(at, 1)] for words, *values in ARGUMENTS if re.search(words, parameter))


def function_calls():
    """Yields a call of each function in the manual, with and without its optional arguments."""
    for section in (ROOT / "docs/functions.md").read_text().split("\n## "):
        over = " OVER (ORDER BY g)" if section.startswith("Window") else ""
        for names, listed in re.findall(r"^\| (`[a-z_].*?) \|(.*?)\|.*\|.*\|$", section, re.MULTILINE):
            for form in sorted({listed.split("[")[0], listed.split(";")[0]}):
                parameters = [parameter for parameter in form.split(",") if parameter.strip()]
                arguments = ", ".join(_argument(at, parameter) for at, parameter in enumerate(parameters))
                yield from (f"{name}({arguments}){over}" for name in re.findall("`(.*?)`", names))


def over_rows(expressions, counts):
    """Yields names and statements that compute each expression for this many rows."""
    for expression in expressions:
        for count in counts:
            rows = f"SELECT {expression} AS x FROM generate_series(1, {count}) g"
            yield f"{expression} x {count}", f"SELECT count(x), max(x::text) IS NULL FROM ({rows}) r"
