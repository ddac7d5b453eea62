"""With the binder, statements over IPROTO have the types, values and error codes that they have without it."""

import re

import pytest

from binding import iproto_forms
from binding.iproto_forms import change, run

# Items of a select list over the table `operands`.
ITEMS = [
    "1, -1, +1, $1, -$1, (1), 1 + 1, 3 - +2, i + 1, s + 1, s * s, i & 1, 1 << 2, CAST(1 AS INT), 3000000000",
    "coalesce(i, 0), greatest(s, $1), nullif(1, i), CASE WHEN b THEN 1 ELSE i END, CASE WHEN b THEN i ELSE '2' END",
    "(ARRAY[1])[1], (SELECT 1), (VALUES (1)), abs(-5), mod(i, 3), gcd(i, s), div(i, s), div(f + f, 1), sign(-big)",
    "cardinality(ia), array_position(ia, 2), regexp_count(t, '2'), factorial(i), to_hex(-i), array_fill(7, ARRAY[1])",
    "sqrt(n), ln(n), n ^ 2, log(i, big), round(r), floor(r), r % 1, r * '2', s + $2",
    "extract(year FROM d), extract(month FROM ts) / 2, extract(second FROM tz), extract(epoch FROM iv)",
    "date_part('day', iv), date_part('seconds', tm), date_trunc('month', d), date_trunc('hour', tm)",
    "concat(c, y), y || 'c', ARRAY[c], coalesce(c, t), coalesce(c, c), octet_length(c)",
    "coalesce(u, u), nullif(j, '1'), CASE WHEN b THEN u END, (SELECT u), coalesce(jb, jb)",
    "to_json(CASE WHEN b THEN j END), upper(u::text)::uuid = CASE WHEN b THEN u END",
    "sum(big), sum(i), sum(r), sum(1), max(1), max(u), min(jb), max(c), stddev_pop(n), var_pop(i), median(r)",
    "ntile(2) OVER (), lag(i, 1, 0) OVER (), nth_value(1, 1) OVER (), sum(big) OVER ()",
    "generate_series(s, i), unnest(ARRAY[1])",
    r"'a b' ~ '\bb', 'a b' ~ '***:\yb', regexp_replace('ab', 'a|ab', '-'), 'я' ~ '[[:alpha:]]', 'a b' ~ ('\b' || 'b')",
    r"'a b' ~ ANY (ARRAY['\bb']), substring('ab' FROM 'a|ab'), 'ab' SIMILAR TO 'a_'",
    "length('a\0b'), i = ANY (ARRAY['1', '2']), ta || $2, ta || '{c}'",
]
STATEMENTS = [
    *(f"SELECT {items} FROM operands" for items in ITEMS),
    "SELECT c, grouping(c), coalesce(i, 0), max(s) FROM operands GROUP BY c, coalesce(i, 0)",
    "SELECT i FROM operands UNION ALL SELECT 3 ORDER BY 1",
    "WITH w AS (SELECT coalesce(u, u) AS v FROM operands) SELECT count(*) FROM w, operands WHERE v = u",
    "WITH RECURSIVE r (k) AS (SELECT 1 UNION ALL SELECT k + i FROM r, operands WHERE k < 4) SELECT k FROM r ORDER BY k",
    "SELECT g, d + g FROM generate_series(1, 2) g, operands ORDER BY g",
    "UPDATE operands SET i = coalesce(s, 0) RETURNING 1, coalesce(i, 0), extract(day FROM d)",
]
FUNCTIONS = "abs array_length cardinality date_trunc factorial gcd generate_series lead sign sqrt sum to_hex variance"


@pytest.fixture(scope="module")
def instances(shared_factory):
    return iproto_forms.instances(shared_factory)


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize("text", STATEMENTS, ids=lambda text: ascii(text[:50]))
def test_a_result_keeps_its_types_and_values(instances, text, executor):
    before, after = (run(instance, text, executor) for instance in instances)
    assert not before.code
    assert change(before, after) is None


def test_functions_keep_their_results_for_all_operands(instances):
    tried, pattern = [], re.compile(f"^({FUNCTIONS.replace(' ', '|')})$")
    assert list(iproto_forms.differences(*instances, pattern, tried)) == []
    assert len(tried) > 100


@pytest.mark.parametrize("items", ["sum(t)", "i = d", "1 || 2", "missing(1)", "other.id", "missing"])
def test_an_error_keeps_its_code(instances, items):
    before, after = (run(instance, f"SELECT {items} FROM operands") for instance in instances)
    assert before.code
    assert after == before


def test_a_definition_computes_as_a_query(instances):
    outcomes = []
    for instance in instances:
        instance.sql(
            r"CREATE TABLE visit (id INT PRIMARY KEY, day DATE, note TEXT CHECK (note ~ '\bok'),"
            " third NUMERIC(4, 2) GENERATED ALWAYS AS (extract(month FROM day) / 3) STORED)"
        )
        instance.sql("INSERT INTO visit (id, day, note) VALUES (1, '2024-04-01', 'is ok')")
        outcomes.append(run(instance, "SELECT third, extract(month FROM day) / 3 FROM visit"))
    assert outcomes[0].rows == ([1, 1],)
    assert change(*outcomes) is None
