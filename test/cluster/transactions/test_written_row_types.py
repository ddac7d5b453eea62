"""RETURNING and DO UPDATE compute on rows in memory, whose columns must have the types of the table."""

import pytest

UUID = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11"


@pytest.fixture(scope="module", autouse=True)
def notes(cluster):
    columns = "owner UUID UNIQUE, doc JSON, ids UUID[], docs JSONB[], texts JSON[], note TEXT"
    cluster[0].sql(f"CREATE TABLE notes (id INT PRIMARY KEY, {columns})")
    cluster[0].sql(f"INSERT INTO notes VALUES (1, '{UUID}', '[1]', '{{{UUID}}}', '{{[1]}}', '{{[1]}}')")


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
@pytest.mark.parametrize(
    ("expression", "value"),
    [
        (f"notes.owner = '{UUID}'", "true"),
        ("jsonb_build_array(notes.doc)", "[[1]]"),
        (f"notes.ids[1] = '{UUID}'", "true"),
        ("notes.docs[1] || '[2]'", "[1, 2]"),
        ("to_json(notes.texts)", "[[1]]"),
    ],
)
def test_returning_and_do_update_keep_the_types_of_columns(db, expression, value, executor):
    text = f"({expression})::text"
    upsert = f"INSERT INTO notes (id, owner) VALUES (1, '{UUID}') ON CONFLICT"
    for statement in (
        f"SELECT {text} FROM notes",
        f"UPDATE notes SET note = NULL RETURNING {text}",
        f"{upsert} (id) DO UPDATE SET note = {text} RETURNING note",
        f"{upsert} (owner) DO UPDATE SET note = {text}, owner = excluded.owner RETURNING note",
    ):
        assert db.sql(statement, executor=executor) == [[value]], statement


@pytest.mark.parametrize("executor", ["auto", "datafusion"])
def test_computed_values_have_the_same_types_in_returning_and_select(db, executor):
    items = "(owner) AS a, (SELECT owner) AS b, coalesce(owner, owner) AS c, (doc) AS d, coalesce(doc, doc) AS e"
    selected = db.call("sql", f"SELECT {items} FROM notes", [], {"executor": executor})
    returned = db.call("sql", f"UPDATE notes SET note = NULL RETURNING {items}", [], {"executor": executor})
    assert (returned["metadata"], returned["rows"]) == (selected["metadata"], selected["rows"])
