"""The method `datetime` of JSON paths reads, prints and compares as in PostgreSQL."""

import json

import pytest

from pg.comparison import assert_same, execute_in_both

DATES = ["2021-03-28", "2021-3-7", "0044-03-15", "2021-02-30", "21-03-28"]
TIMES = ["00:00:00", "02:30:00", "1:2:3.5", "23:59:59.999999", "24:00:00", "02:30"]
OFFSETS = ["", "+01", "-3:30", " +2", "+16", "Z"]
TEXTS = [*DATES, *(time + offset for time in TIMES for offset in OFFSETS), "", "x", " 2021-03-28 "]
TEXTS += [f"{DATES[0]}{separator}{time}{offset}" for separator in " T" for time in TIMES[:4] for offset in OFFSETS]
TEMPLATES = ["YYYY-MM-DD", "YYYY-DDD", "YYYY/MM/DD", "HH24:MI", "HH24:MI:SS.FF1", "HH24:MI:SS TZH", "HH12:MI", "TZH"]
TEMPLATES += ['YYYY-MM-DD"T"HH24:MI:SS.FF3', "YYYY-MM-DD HH24:MI:SSTZH:TZM", "YYYY_MM", "YYYY-MM-DD TZH", ""]
NAMED = [
    ("15 Mar 44 BC", "DD Mon YYYY BC"),
    ("44 BC 1 PM -2", "YYYY BC HH AM TZH"),
    ("2021-03-28 +1", "YYYY-MM-DD TZH"),
]
COMPARED = ["2021-03-28", "2021-03-28 00:00:00", "2021-03-28 02:30:00", "2021-03-28 01:30:00+00", None, 1]
COMPARED += ["2021-03-28 00:00:00+01", "02:30:00", "02:30:00+00", "03:30:00+01", "01:30:00+00"]


def call(function, document, path, *more):
    return f"SELECT {function}(%s::text::jsonb, %s::text::jsonpath{''.join(more)})", [json.dumps(document), path]


@pytest.mark.slow
def test_reading(pair):
    paths = [(text, "$.datetime()" + end) for text in TEXTS for end in ("", ".type()")]
    templated = [*NAMED, *((text, template) for text in TEXTS[::3] for template in TEMPLATES)]
    paths += [(text, f"$.datetime({json.dumps(template)})") for text, template in templated]
    paths += [(it, mode + "$.datetime()") for it in (1, None, {}, [DATES[0], "x"]) for mode in ("lax ", "strict ")]
    paths += [(DATES[0], f"$.datetime(){end}") for end in (".datetime()", ".size()", ".a", " + 1", ' starts with "2"')]
    statements = [call("jsonb_path_query_array", *it, more) for it in paths for more in ("", ", '{}', true")]
    assert_same(pair, [*statements, """SELECT '$.DateTime().a.datetime( "a\\"b" ).datetime'::jsonpath"""])


@pytest.mark.parametrize("zone", ["UTC", "Europe/Berlin"])
@pytest.mark.parametrize("function", ["jsonb_path_match", "jsonb_path_match_tz"])
def test_comparing(pair, function, zone):
    execute_in_both(pair, f"SET TimeZone = '{zone}'")
    pairs = [[left, right] for left in COMPARED for right in COMPARED]
    paths = [f"$[0].datetime() {sign} $[1].datetime()" for sign in ("==", "<")] + ["$[0].datetime() != $[1]"]
    assert_same(pair, [call(function, it, path) for it in pairs for path in paths])
