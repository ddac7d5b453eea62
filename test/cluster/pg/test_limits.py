"""The limits on the memory and the time that the connection of one session can take."""

import pytest

from harness import pg
from pg.long_commands import LONG_COMMANDS

LIMIT, MIB = "54000", 1 << 20


@pytest.fixture
def client(pg_instance):
    with pg.RawClient.logged_in(pg_instance) as logged_in:
        yield logged_in


def errors(messages):
    return [message.fields["C"] for message in messages if message.type == "E"]


def accepted(client, texts):
    """Sends queries until one meets a limit. Returns the number of those before it, or None."""
    for count, text in enumerate(texts):
        if found := errors(client.query(text)):
            assert found == [LIMIT]
            return count
    return None


@pytest.mark.sampled(every=2)
@pytest.mark.parametrize(
    ("statement", "count"),
    [("PREPARE s{} /*{}*/ AS SELECT 1", 1), ("DECLARE s{} /*{}*/ CURSOR WITH HOLD FOR SELECT 1", 5)],
    ids=["PREPARE", "DECLARE"],
)
def test_the_whole_text_of_a_statement_or_a_cursor_counts(client, statement, count):
    assert accepted(client, (statement.format(number, " " * (52 * MIB)) for number in range(count + 1))) == count


def test_the_parsed_arguments_of_a_prepared_execute_count(client):
    for number in range(50):
        client.parse("EXECUTE p (" + "1," * 60_000 + "1)", f"s{number}")
    client.sync()
    assert errors(client.until_ready()) == [LIMIT]


def test_a_savepoint_counts_the_values_that_set_local_hides(client):
    client.query("BEGIN")
    hidden = f"SET a.b = '{'x' * 1_000_000}'; SET LOCAL a.b = ''; SAVEPOINT s"
    assert accepted(client, [hidden] * 20) == 16


@pytest.mark.parametrize(
    "text",
    [
        "EXECUTE p ({}a)",
        "SET work_mem = {}a",
        "SET DateStyle = '{}a'",
        "SET CONSTRAINTS {}a DEFERRED",
        "COPY t FROM STDIN ({}a)",
    ],
)
def test_a_very_long_list_is_refused_before_it_is_parsed(client, text):
    assert errors(client.query(text.format("a," * MIB))) == [LIMIT]


def test_a_long_string_is_one_token(client):
    client.query("PREPARE p (text) AS SELECT length($1)")
    assert client.query(f"EXECUTE p ('{'a,' * MIB}')")[1].values == [b"%d" % (2 * MIB)]


@pytest.mark.parametrize("name", LONG_COMMANDS)
def test_a_long_invalid_command_gets_one_error(client, name):
    """`bench.response_times` measures how soon."""
    assert len(errors(client.query(LONG_COMMANDS[name]))) == 1
    assert client.query("SELECT 1")[1].values == [b"1"]


# In `jsonb`, it has 4,001 digits.
GROWING, JSONB, JSONB_ARRAY = "1e4000", 3802, 3807


@pytest.mark.parametrize(
    ("types", "values"),
    [
        ([JSONB], ["[" + "1e300," * 250_000 + "1]"]),
        ([JSONB_ARRAY], ["{" + f"{GROWING}," * 40_000 + "1}"]),
        ([JSONB] * 40_000, [GROWING] * 40_000),
    ],
    ids=["one value", "an array", "many parameters"],
)
def test_exponents_in_jsonb_parameters_take_bounded_memory(client, types, values):
    client.parse("SHOW ssl", types=types)
    client.bind(values)
    client.sync()
    assert errors(client.until_ready()) == [LIMIT]


def test_exponents_in_copied_jsonb_values_take_bounded_memory(client):
    assert errors(client.query("CREATE TABLE documents (body JSONB)")) == []
    client.send("Q", pg.string("COPY documents FROM STDIN WHERE body IS NULL"))
    client.send("d", f"{GROWING}\n".encode() * 40_000)
    client.send("c")
    assert errors(client.until_ready()) == [LIMIT]


def test_a_very_long_select_list_is_refused_before_it_is_planned(client):
    """Planning it would take minutes."""
    assert errors(client.query("SELECT " + "1, " * 70_000 + "1")) == [LIMIT]


def test_aborted_copies_leave_no_memory_behind(pg_instance, client):
    assert errors(client.query("CREATE TABLE loaded (id INT PRIMARY KEY, v TEXT)")) == []
    data = b"".join(b"%d\t%s\n" % (number, b"a" * 100_000) for number in range(200))

    def abort():
        client.send("Q", pg.string("COPY loaded FROM STDIN"))
        client.send("d", data)
        client.send("f", pg.string("enough"))
        assert errors(client.until_ready()) == ["57014"]
        return pg_instance.resident_bytes()

    sizes = [abort() for _ in range(20)]
    # The last 15 have sent 300 MB.
    assert min(sizes[-3:]) - max(sizes[:5]) < 64 * MIB
    assert client.query("SELECT count(*) FROM loaded")[1].values == [b"0"]
