"""A VOLATILE function sees the earlier rows of a COPY and of a MERGE, also in a default."""

import psycopg
import pytest

from pg.comparison import assert_same, execute_in_both

FREE_SLUG = """DECLARE n int := 1; s text := base; BEGIN
    WHILE EXISTS (SELECT 1 FROM page WHERE slug = s) LOOP n := n + 1; s := base || '-' || n; END LOOP; RETURN s; END"""
AUDIT = "BEGIN INSERT INTO audit VALUES (NEW.place); RETURN NEW; END"


@pytest.fixture(params=["plain", "with a trigger"])
def pages(pair, request):
    execute_in_both(
        pair,
        """CREATE TABLE page (id int PRIMARY KEY, slug text UNIQUE, place int UNIQUE, number serial);
        CREATE TABLE audit (place int PRIMARY KEY);
        CREATE FUNCTION next_place() RETURNS int LANGUAGE sql AS 'SELECT coalesce(max(place), 0) + 1 FROM page';
        ALTER TABLE page ALTER place SET DEFAULT next_place()""",
    )
    for session in pair:
        session.execute(f"CREATE FUNCTION free_slug(base text) RETURNS text LANGUAGE plpgsql AS $$ {FREE_SLUG} $$")
        if request.param != "plain":
            session.execute(f"CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ {AUDIT} $$")
            session.execute("CREATE TRIGGER audit AFTER INSERT ON page FOR EACH ROW EXECUTE FUNCTION audit()")
    return pair


def copy(session, clauses, data):
    with session.cursor().copy(f"COPY page {clauses}") as stream:
        stream.write(data)


def test_a_default_sees_the_earlier_rows_of_a_copy(pages):
    for session in pages:
        copy(session, "(id) FROM STDIN", "".join(f"{key}\n" for key in range(30, 0, -1)))
        copy(session, "(id, slug) FROM STDIN WHERE place < 33", "41\ta\n42\tb\n43\tc\n")
        copy(session, "(id, place) FROM STDIN", "51\t100\n")
    assert_same(pages, ["SELECT * FROM page ORDER BY id", "SELECT * FROM audit ORDER BY 1"])
    for session in pages:
        with pytest.raises(psycopg.errors.UniqueViolation) as raised:
            copy(session, "(id) FROM STDIN", "61\n62\n61\n")
        assert "line 3" in raised.value.diag.context
    assert_same(pages, ["SELECT count(*) FROM page"])


def test_a_function_sees_the_earlier_rows_of_a_merge(pages):
    merge = "MERGE INTO page p USING (SELECT g, 'news' AS title FROM generate_series({}) g) s ON p.id = g WHEN {}"
    actions = [
        ("1, 4", "NOT MATCHED THEN INSERT (id, slug) VALUES (g, free_slug(title))"),
        ("3, 7", "NOT MATCHED THEN INSERT VALUES (g, free_slug('help'), DEFAULT, DEFAULT)"),
        ("6, 9", "NOT MATCHED THEN INSERT (id) VALUES (g)"),
        ("1, 3", "MATCHED THEN UPDATE SET slug = free_slug('old')"),
        (
            "7, 12",
            "MATCHED THEN UPDATE SET slug = free_slug('mixed')"
            " WHEN NOT MATCHED THEN INSERT (id, slug, place) VALUES (g, free_slug('mixed'), next_place())",
        ),
        ("2, 5", "MATCHED THEN UPDATE SET place = DEFAULT"),
        ("1, 0", "NOT MATCHED THEN INSERT (id, slug) VALUES (g, free_slug(title))"),
    ]
    # The order of the rows of a MERGE is not specified.
    shown = "SELECT array_agg(slug ORDER BY slug), array_agg(place ORDER BY place), sum(id), sum(number) FROM page"
    for keys, action in actions:
        ours, theirs = (session.execute(merge.format(keys, action)).rowcount for session in pages)
        assert ours == theirs
        assert_same(pages, [shown, "SELECT * FROM audit ORDER BY 1"])


def test_a_default_in_set_sees_the_earlier_rows(pages):
    execute_in_both(pages, "INSERT INTO page (id) VALUES (1), (2), (3)")
    assert_same(pages, ["UPDATE page SET place = DEFAULT", "SELECT place FROM page ORDER BY 1"])
