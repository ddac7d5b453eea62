"""Regular expressions have PostgreSQL's dialect on its port, and keep their own over IPROTO."""

import random

import pytest

from pg.comparison import assert_same, outcome, sessions

CLASSES = "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit"
QUANTIFIERS = [sign + lazy for sign in ("*", "+", "?", "{2}", "{2,}", "{0,2}", "{1,1}") for lazy in ("", "?")]
CONSTRUCTS = r"""
    \cI \u0061 \U00000061 \x61 \141 [[.space.][=a=]]+ []a-]+ [[:<:]]. .[[:>:]] a(?=b) a(?!a). (?<=a)b (?<!a)b
    (.)\1 (?i)(a|c).*\1 (a)\1{2} (a|ab)(c|bcd)? a|aa|aaa (a*)* (a*)+ (?:(a)|b)* (.*?)(\d+)(.*) a(?#note)b a{b ***=a+
    ***:a+ (?b)\(a\)\{2\}\1 (?b)\<b\> (?e)\d [a&&b] [[a]"""
PATTERNS = [
    *(f"[{sign}[:{name}:]]+" for name in CLASSES.split() for sign in ("", "^")),
    *(form.format(letter) for letter in "abBefnrtvdswDSW0<>" for form in (r".?\{}", r"[\{}c]+")),
    *(rf".?\{letter}.?" for letter in "AmMyYZ"),
    *(f"(a{quantifier})(a*)" for quantifier in QUANTIFIERS),
    *(f"(?{option}){pattern}" for option in "bceimnpqstwx" for pattern in ("^C.*$", "a+ b", "b[^x]c")),
    *CONSTRUCTS.split(),
]
TEXTS = ["", "aaab\ncat_9 Cc", "abcd 123 a+ b", "b\nC\a\b\\\x1b\f\r\t\v<a{b>&["]
CALLS = r"""
v ~ '\ya\y', v !~ '\ya\y', v ~* '\mA', v !~* '\mA', v ~ p, v ~ NULL, v::char(20) ~ '\s\Z', v ~ ('\y' || p)
v ~ ANY (ARRAY['\ycat\y', '\Ab']), v !~ ALL ('{(.)\\1}'), CASE WHEN id > 1 THEN v ~ '\Aa' END
regexp_like(v, p), regexp_like(v, 'A\M', 'i'), regexp_like(v, '.', 'q'), regexp_count(v, '\y', 2)
regexp_instr(v, '\m(.)', 1, 2, 1, '', 1), substring(v FROM 'c|ca|cat'), regexp_match(v, p)
regexp_substr(v, p), regexp_substr(v, '\w+', 2, 2), regexp_substr(v, '(A)(.)', 1, 1, 'i', 2), regexp_substr(v, '', 99)
regexp_replace(v, '\y', '|', 'g'), regexp_replace(v, 'a', '-', 3), regexp_replace(v, 'A', '<\&>', 2, 0, 'i')
regexp_replace(v, 'a', '-', 1, 2), regexp_replace(v, 'a', '-', 99), regexp_split_to_array(v, '\m')
ARRAY(SELECT m[1] FROM regexp_matches(v, '\m.', 'g') m ORDER BY 1), (SELECT count(*) FROM regexp_split_to_table(v, p))
v SIMILAR TO '%\ycat\y%', v NOT SIMILAR TO '[[:alpha:]_ ]+', substring(v FROM '%#"(c|cat)#"%' FOR '#')
similar_to_escape('a%(b|[%.])'), v ~ similar_to_escape('a%'), substring(v FROM p::text)
v ~ '('
regexp_replace(v, '[', '')
regexp_match(v, '\2')
regexp_substr(v, 'a', 0)
regexp_count(v, 'a', 1, 'z')
""".strip().splitlines()


@pytest.fixture
def pair(pg_cluster, server):
    with sessions(pg_cluster[0], server) as both:
        yield both


def searches(patterns, texts):
    query = """SELECT t ~ %(p)s, regexp_match(t, %(p)s), regexp_replace(t, %(p)s, '<\\&>', 'g')
        FROM unnest(%(t)s::text[]) t ORDER BY t"""
    return [(query, {"p": pattern, "t": texts}) for pattern in patterns]


def test_each_construct_matches_as_in_postgresql(pair):
    assert_same(pair, searches(PATTERNS, TEXTS))


def test_random_patterns_give_the_same_groups(pair):
    choose = random.Random(1).choice

    def pattern(depth):
        atoms = [f"({pattern(depth - 1)})" if depth and choose([0, 1]) else choose("ab.") for _ in range(2)]
        return choose(["", "", "|"]).join(atom + choose(["", choose(QUANTIFIERS)]) for atom in atoms)

    assert_same(pair, searches([pattern(2) for _ in range(100)], ["a", "abab", "baabba", "bbbaaab"]))


def test_each_operator_and_function_has_the_dialect(pair):
    for connection in pair:
        connection.execute("CREATE TABLE phrase (id INT PRIMARY KEY, v TEXT, p TEXT)")
        connection.execute(r"INSERT INTO phrase VALUES (1, 'a cat, cats', '\yc'), (2, 'baa a', '(a)\1'), (3, NULL, '')")
    assert_same(pair, [f"SELECT {calls} FROM phrase ORDER BY id" for calls in CALLS])


def test_a_constraint_has_the_dialect_and_a_limit_on_its_work(conn):
    conn.execute(r"CREATE TABLE city (name TEXT CHECK (name ~ '^[[:alpha:]]+$' AND name !~ '^(.*)(.*)(.*)\1\2\3$'))")
    names = ["Malmö", "Αθήνα", "a1", "PagoPago", "a" * 2001]
    outcomes = [outcome(conn, "INSERT INTO city VALUES (%s)", [name]) for name in names]
    assert outcomes == [[], [], "23514", "23514", "54000"]


def test_patterns_of_the_other_dialect_keep_working(conn, pg_cluster):
    assert conn.execute(r"SELECT 'é' ~ '^\p{L}\z', 'aB' ~ 'a(?i)b', 'a' ~ 'a{1,300}'").fetchone() == (True,) * 3
    query = r"SELECT 'a cat' ~ '\bcat', substring('min' FROM 'm|min'), 'a cat' ~ '***:\ycat'"
    assert conn.execute(query).fetchone() == (False, "min", True)
    assert pg_cluster[0].sql(query) == [[True, "m", True]]
