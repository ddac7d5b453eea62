"""Text is converted from and to the client's encoding, and that of COPY."""

import psycopg
import pytest

from harness import pg
from pg.comparison import assert_same, outcome, sessions

# Each encoding with Python's name for it.
CODECS = {
    **{f"LATIN{number}": f"latin{number}" for number in range(1, 11)},
    **{f"ISO_8859_{number}": f"iso8859_{number}" for number in range(5, 9)},
    **{f"WIN{number}": f"cp{number}" for number in (866, 874, *range(1250, 1259))},
    "KOI8R": "koi8_r",
    "KOI8U": "koi8_u",
}


@pytest.fixture
def pair(pg_instance, server):
    with sessions(pg_instance, server) as both:
        yield both


def load(connection, data, options):
    with connection.cursor().copy(f"COPY line FROM STDIN ({options})") as copy:
        copy.write(data)


def unload(connection, options):
    with connection.cursor().copy(f"COPY line TO STDOUT ({options})") as copy:
        return b"".join(copy)


def test_copy_converts_each_character_of_each_encoding(pair):
    for connection in pair:
        connection.execute("DROP TABLE IF EXISTS line; CREATE TABLE line (v TEXT)")
        for name, codec in CODECS.items():
            text = bytes(range(128, 256)).decode(codec, "ignore")
            load(connection, text.encode(codec), f"ENCODING '{name}'")
            assert unload(connection, f"FORMAT csv, ENCODING '{name}'") == text.encode(codec) + b"\n"
            assert outcome(connection, "DELETE FROM line RETURNING v") == [[text.encode()]], name
        with pytest.raises(psycopg.errors.UntranslatableCharacter, match="line 2"):
            load(connection, b"a\n\x81\n", "ENCODING 'windows-1252'")
        connection.execute("SET client_encoding = WIN1252")
        load(connection, b"\x80\n", "FORMAT text")
        load(connection, unload(connection, "FORMAT binary"), "FORMAT binary")
        assert unload(connection, "ENCODING 'UTF8'") == "€\n€\n".encode()
        with pytest.raises(psycopg.errors.UntranslatableCharacter):
            unload(connection, "ENCODING 'LATIN1'")


def test_a_later_byte_of_a_character_is_no_escape_or_delimiter(pair):
    words = {"SJIS": "ｱポ表.ソ", "EUC_JP": "ｱé表", "GBK": "中亅乗.乗", "UHC": "한똠", "EUC_KR": "한글"}
    for connection in pair:
        connection.execute("DROP TABLE IF EXISTS line; CREATE TABLE line (v TEXT)")
        for name, word in words.items():
            connection.execute(f"SET client_encoding = {name}")
            data = f"{word}\n".encode(name) * 2
            for options in "DELIMITER '|'", r"FORMAT csv, QUOTE '|', ESCAPE '\'":
                with connection.cursor().copy(f"COPY line FROM STDIN ({options})") as copy:
                    for byte in data:
                        copy.write(bytes([byte]))
                assert unload(connection, options) == data
                assert unload(connection, "ENCODING 'UTF8'") == f"{word}\n".encode() * 2
                deleted = connection.execute(f"DELETE FROM line WHERE v = '{word}' AND v = %s RETURNING v", [word])
                assert deleted.fetchall() == [(word,)] * 2
            with pytest.raises(psycopg.DataError):
                load(connection, data[:-2], "FORMAT text")
    assert_same(pair, ["SET client_encoding = SJIS", "SELECT chr(12316), chr(65374), chr(8544)"])


def test_values_have_the_encoding_of_the_client(pair):
    values = """SELECT 'é', ascii('é'), ascii(%t), ascii(%b), %t::text[], %b::text[], '"é"'::jsonb, %b::bytea"""
    params = ["é", "é", ["é"], ["é"], b"\xe9"]
    statements = ["SET NAMES 'iso-8859-1'", "SHOW client_encoding", (values, params), (values, params, True)]
    statements += ["SELECT chr(8364)", "PREPARE é (text) AS SELECT ascii($1)", "EXECUTE é ('é')"]
    assert_same(pair, [*statements, "BEGIN", "SET LOCAL client_encoding = UTF8", "SELECT 'é'", "END", "SELECT 'é'"])


def test_messages_have_the_encoding_of_the_client(pg_instance):
    with pg.connect(pg_instance, client_encoding="KOI8R") as conn:
        received = []
        conn.add_notice_handler(lambda notice: received.append(notice.message_primary))
        assert conn.execute("SELECT 1 AS имя").description[0].name == "имя"
        with pytest.raises(psycopg.Error, match="ошибка"):
            conn.execute("DO $$ BEGIN RAISE NOTICE 'да%', chr(8364); RAISE 'ошибка'; END $$")
        assert received == ["да?"]
