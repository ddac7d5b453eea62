"""The types under test, and the edge values of each as input text.

Both servers can store each value, so that a difference comes from the expression. No value depends on the clock.
"""

ENUM = "CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy')"
ZONES = ("UTC", "America/New_York")

_DOCUMENTS = [
    '{"a": 1, "b": [1, null, "x"]}', '{"b":{"a":null},"a":"é"}', '[1, 2.50, "a", [3]]', "[]", "{}", '"a"', "2.5",
    "true", "null",
]  # fmt: skip
VALUES = {
    "bool": ["true", "false"],
    "int2": ["0", "1", "-1", "2", "3", "-7", "17", "32767", "-32768"],
    "int4": ["0", "1", "-1", "2", "3", "5", "-7", "12", "65", "2147483647", "-2147483648"],
    "int8": ["0", "1", "-1", "2", "-7", "10", "9007199254740993", "9223372036854775807", "-9223372036854775808"],
    "float4": ["0", "1", "-1.5", "0.1", "2.5", "16777216", "3e38", "1e-30", "NaN", "Infinity"],
    "float8": ["0", "1", "-1", "0.1", "-0.5", "2.5", "90", "1e15", "1e308", "1e-300", "NaN", "-Infinity"],
    "numeric": ["0", "1", "-1", "0.5", "-2.5", "1.50", "3", "0.001", "100", "-12.345", "999999999.999"],
    "text": ["", "a", "b", "abc", "Ab cD_e", " a b ", "a,b,,c", "12", "-1.5", "a%", "日本€", "it's", 'a\\b"'],
    "varchar": ["", "a", "a ", "abc", "B", "12", "日本€"],
    "bpchar": ["", "a", " a", "abc", "ABCD", "12", "日"],
    "bytea": ["\\x", "\\x00", "\\x61", "\\x616263", "\\xff005c27"],
    "uuid": ["00000000-0000-0000-0000-000000000000", "f1e2d3c4-b5a6-4789-8abc-def012345678"],
    # New York changed its clocks on 2024-03-10 and 2024-11-03.
    "date": ["2024-02-29", "2024-03-10", "2023-01-31", "2021-01-03", "1969-12-31", "0001-01-01", "9999-12-31"],
    "time": ["00:00:00", "12:00:00", "02:30:15.5", "23:59:59.999999"],
    "timestamp": [
        "2024-02-29 00:00:00", "2024-03-10 02:30:00", "2024-11-03 01:30:00", "2023-01-31 13:14:15.5",
        "1969-12-31 23:59:59.999999", "1600-04-01 12:00:00", "9999-12-30 12:00:00",
    ],
    "timestamptz": [
        "2024-02-29 00:00:00+00", "2024-03-10 06:59:59+00", "2024-11-03 05:30:00+00", "2024-11-03 06:30:00+00",
        "2023-01-01 03:14:15.5+05:30", "1969-12-31 23:59:59.999999+00", "2300-07-01 12:00:00+00",
    ],
    "interval": [
        "00:00:00", "1 day", "24:00:00", "1 mon", "30 days", "-01:30:00", "00:00:00.000001", "1 mon -1 days",
        "1 year 2 mons 3 days 04:05:06.5", "-300 years",
    ],
    "json": _DOCUMENTS,
    "jsonb": _DOCUMENTS,
    "inet": ["192.0.2.1", "192.0.2.130/25", "0.0.0.0/0", "255.255.255.255", "2001:db8::1/64"],
    "bit": ["0000", "0101", "1000", "1111"],
    "varbit": ["", "1", "0101", "100000001"],
    "mood": ["sad", "ok", "happy"],
    "int4[]": ["{}", "{1}", "{2}", "{1,2,3}", "{3,NULL,-1,3}"],
    "numeric[]": ["{}", "{1}", "{0.5,1.50,3}", "{NULL,-2.5}"],
    "text[]": ["{}", "{a}", "{b,0}", "{b,a}", "{-1}", '{a,NULL,"","b c"}'],
    "timestamptz[]": ["{}", '{"2024-02-29 00:00:00+00"}', '{"2024-11-03 05:30:00+00",NULL}'],
}  # fmt: skip
# Arguments of these types are always quoted literals, because no column of picodata can have them.
LITERALS = {
    "jsonpath": ["$", "$.a", "$.b[*]", "strict $.c", "$[*] ? (@ > 1)", "$.a == 1", "$.size()"],
    "name": ["UTF8", "LATIN1"],
}
# How an operand is declared, if not just by the name of its type.
DECLARATIONS = {
    "numeric": ["numeric", "numeric(12,3)"],
    "varchar": ["varchar(8)"],
    "bpchar": ["char(4)"],
    "bit": ["bit(4)"],
}
# The column that stores a result, if not of its type. Both servers round and pad alike in these.
RESULT_COLUMNS = {"numeric": "numeric(38,10)", "numeric[]": "numeric(38,10)[]", "bpchar": "text", "bit": "varbit"}

_UNITS = ["microseconds", "second", "minute", "hour", "day", "week", "month", "quarter", "year", "century"]
_FIELDS = [*_UNITS, "epoch", "dow", "doy", "isoyear", "milliseconds", "timezone"]
_ZONES = ["UTC", "Europe/Berlin", "Asia/Kolkata", "+02"]
_SIZES = ["0", "1", "2", "5", "-1", "20"]
_NUMBER_FORMATS = ["999D99", "FM990.00", "S0000", "9G999PR"]
_TIME_FORMATS = ["YYYY-MM-DD", "YYYY-MM-DD HH24:MI:SS", "HH12:MI:SS.US AM", "FMDay Mon IW Q"]
# Values of arguments for which those of the type would mean nothing, or make a huge result. Each entry has a pattern
# for the start of a signature, and the position of the argument.
ARGUMENTS = [
    (r"extract|date_part", 0, _FIELDS),
    (r"date_trunc", 0, _UNITS),
    (r"date_trunc", 2, _ZONES),
    (r"timezone\(text", 0, _ZONES),
    (r"make_timestamptz", 6, _ZONES),
    (r"make_(date|timestamp)", 0, ["2024", "1969", "1", "-1"]),
    *((r"make_(date|timestamp)", position, ["1", "2", "3", "10", "12"]) for position in range(1, 5)),
    (r"to_char\((time|interval)|to_date|to_timestamp", 1, _TIME_FORMATS),
    (r"to_char|to_number", 1, _NUMBER_FORMATS),
    (r"to_(date|timestamp)\(text", 0, ["2024-02-29", "2023-02-29", "2024-03-10 02:30:00"]),
    (r"to_number", 0, ["12", "-1.5", "1,234", ""]),
    (r"encode|decode", 1, ["hex", "base64", "escape"]),
    (r"format", 0, ["%s", "%L", "%I", "%5s|%%"]),
    (r"normalize|is_normalized", 1, ["NFC", "NFKD"]),
    (r"regexp_", 1, ["a", "", "(a)(x)?", "[b,]+", "^.", "\\s*"]),
    *((rf"regexp_(?!replace)\w+\((\w+,){{{at}}}text", at, ["", "i"]) for at in range(2, 6)),
    *((rf"regexp_replace\((\w+,){{{at}}}text", at, ["", "i", "g"]) for at in (3, 5)),
    (r"jsonb_set_lax", 4, ["use_json_null", "delete_key", "return_target"]),
    (r"jsonb_path", 2, ["{}"]),
    (r"repeat|lpad|rpad|round|trunc", 1, _SIZES),
    (r"factorial", 0, _SIZES),
    (r"array_fill", 1, ["{0}", "{2}", "{1,2}"]),
    (r"array_fill", 2, ["{1}", "{2}"]),
    (r"array_(length|lower|upper)", 1, ["1", "1", "0", "2"]),
]


def quote(value):
    return "NULL" if value is None else "'" + value.replace("'", "''") + "'"


def constant(value, type_):
    return f"{quote(value)}::{type_}"
