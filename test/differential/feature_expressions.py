"""Expressions on jsonb, arrays, enums, intervals, addresses, bit strings and rounded times, made from templates.

Each expression has a *kind*: a type, narrowed so that no template can fail. For example, an `object` is a jsonb value
that `-` accepts, and all `bits` have one length. In a template

- `@kind` is an expression of that kind, and `@1` repeats the first of them, which is a jsonb value;
- `#kind` is an uncast constant of that kind, or one of `ARGUMENTS`;
- `%name` is one of the `FRAGMENTS` of SQL.

The first characters of a template may restrict it. With `~`, PostgreSQL does not accept it in an index or a generated
column. With `!`, it differs from PostgreSQL outside a query of tables, as docs/types.md and docs/differences.md say.
"""

import re
from typing import NamedTuple

from short_tables import literal

PLACEHOLDER = re.compile(r"([@#%])(\w+)")
MARKS = re.compile("[~!]*")
# docs/ddl.md: within these, a function of arrays takes only columns and constants.
LIMITED_IN_DEFINITIONS = re.compile(r"(?=.*(CASE|coalesce|nullif|%distinct)).*@(ints|texts|moods|inets|interval)")
DEPTH_MAX = 3
# Neither in the order of their bytes nor in its reverse.
LABELS = ["sad", "ok", "so so", "happy", "Zen"]
OBJECTS = [
    "{}", '{"a": 1}', '{"a": 1.0}', '{"a": 2, "b": "a"}', '{"b":"ab","a":[1,2]}', '{"a": {"b": 1}, "k": "b"}',
    '{"a": null, "k": "a"}', '{"k": "B", "aa": true, "b": [{"a": 1}, "a"]}', '{"a": 10, "a": -3, "k": "it\'s"}',
]  # fmt: skip
DOCUMENTS = ["null", "1", "1.0", "2.5", '"a"', '"b"', "true", "[]", "[1, 2]", '["a", "b", null]', "[[1], 1.0]"]
# Some have equal lengths.
INTERVALS = [
    "0", "1 day", "24:00:00", "1 mon", "30 days", "-1 day 02:00:00", "90 minutes", "1 year 2 mons", "00:00:01.5",
    "1 mon -1 day", "-3 hours", "P2DT3H",
]  # fmt: skip
ADDRESSES = [
    "10.0.0.1", "10.0.0.1/32", "10.0.0.1/8", "10.0.0.0/8", "9.255.0.1", "10.1.2.3/16", "192.168.1.5/24", "0.0.0.0/0",
    "::1", "2001:DB8:0::1/64", "2001:db8::/32", "::ffff:10.0.0.1",
]  # fmt: skip
# PostgreSQL rounds halves away from the year 2000.
STAMPS = [
    "2024-01-31 00:00:00", "2024-02-29 12:30:15.5", "2024-02-29 12:30:15.4996", "2024-02-29 12:30:16",
    "2023-12-31 23:59:59.9995", "1999-12-31 23:59:58.5", "1969-07-20 20:17:40.125", "2024-03-01 05:00:00.005",
]  # fmt: skip


class Kind(NamedTuple):
    type_name: str
    values: list
    # The kind of an array's elements.
    element: str | None = None
    # Gives equal values the same text. It is needed wherever SQL may return any one of them.
    canonical: str = "{}"


SAME_NUMBERS = "CAST(replace(CAST({} AS TEXT), '1.0', '1') AS JSONB)"
KINDS = {
    "int": Kind("INT", [-3, 0, 1, 1, 2, 2, 3, 5, 10]),
    "text": Kind("TEXT", ["", "a", "a", "b", "B", "ab", "a,b", "a b", "it's", "k", "ok"]),
    "bool": Kind("BOOLEAN", [True, True, False]),
    "object": Kind("JSONB", OBJECTS, canonical=SAME_NUMBERS),
    "jsonb": Kind("JSONB", DOCUMENTS + OBJECTS[:5], canonical=SAME_NUMBERS),
    "mood": Kind("mood", LABELS),
    "interval": Kind("INTERVAL", INTERVALS, canonical="justify_interval({})"),
    "inet": Kind("INET", ADDRESSES),
    "bits": Kind("BIT(4)", ["0000", "0001", "0101", "1000", "1010", "1111"]),
    "varbit": Kind("VARBIT", ["", "0", "1", "00", "01", "0101", "10", "11110000"]),
    "stamp": Kind("TIMESTAMP", STAMPS),
    "instant": Kind("TIMESTAMPTZ", [stamp + zone for stamp in STAMPS[:6] for zone in ("+00", "-03:30")]),
    "ints": Kind("INT[]", ["{}", "{1}", "{1,2}", "{2,1}", "{1,2,3}", "{1,NULL}", "{NULL}", "{10,2,2}", "{-3}"], "int"),
    "texts": Kind("TEXT[]", ["{}", "{a}", "{a,b}", "{b,a,a}", '{"a b",""}', "{a,NULL}", '{"NULL",k}', "{B}"], "text"),
    "moods": Kind("mood[]", ["{}", "{ok}", "{sad,happy}", "{happy,sad}", '{"so so",NULL}', "{Zen,ok,ok}"], "mood"),
    "inets": Kind("INET[]", ["{}", "{10.0.0.1}", "{9.255.0.1,::1}", "{10.0.0.1/8,NULL}", "{10.0.0.1/32,::1}"], "inet"),
}
ARRAY_OF = {kind.element: name for name, kind in KINDS.items() if kind.element}
# The kinds that a B-tree can have in its key.
INDEXABLE = ["int", "text", "bool", "mood", "inet", "bits", "varbit", "stamp", "instant"]
# The kinds that have `min` and `max` in PostgreSQL 15.
EXTREMES = ["int", "text", "mood", "interval", "inet", "stamp", "instant", *ARRAY_OF.values()]
ARGUMENTS = {
    "key": ["a", "a", "b", "k", "z"],
    "path": ["{a}", "{a,b}", "{a,0}", "{b,0,a}", "{b,-1}", "{0}", "{}"],
    # These have no key where a value may be an array.
    "target": ["{a}", "{k}", "{z}", "{a,0}", "{b,-1}", "{b,5}"],
    "position": [0, 1, 1, 2, 3],
    "pattern": ["a%", "%b", "_", "10.%", "%o%"],
}
FRAGMENTS = {
    "compare": ["=", "=", "<>", "<", "<=", ">", ">="],
    "distinct": ["IS DISTINCT FROM", "IS NOT DISTINCT FROM"],
    "not": ["", "", "NOT "],
    "sign": ["+", "-"],
    "extreme": ["greatest", "least"],
    "quantifier": ["ANY", "ALL"],
    "overlap": ["@>", "<@", "&&"],
    "subnet": ["<<", "<<=", ">>", ">>=", "&&"],
    "bitwise": ["&", "|", "#"],
    "shift": ["<<", ">>"],
    "field": ["year", "month", "day", "hour", "minute"],
    "justify": ["justify_days", "justify_hours", "justify_interval"],
    "digits": ["0", "1", "3"],
    "boolean": ["TRUE", "FALSE"],
}
TEMPLATES = {
    "int": [
        "(@int %sign @int)", "(@int % 3)", "abs(@int)", "length(@text)", "masklen(@inet)", "family(@inet)",
        "CAST(@bits AS INT)", "get_bit(@bits, #position)", "length(@varbit)", "CAST(bit_count(@varbit) AS INT)",
        "octet_length(@varbit)", "position(B'01' IN @varbit)", "CAST(EXTRACT(%field FROM @interval) AS INT)",
        "CAST(EXTRACT(%field FROM @stamp) AS INT)",
        "CASE WHEN jsonb_typeof(@jsonb) = 'number' THEN CAST(@1 AS INT) END",
        "CASE jsonb_typeof(@jsonb) WHEN 'array' THEN jsonb_array_length(@1) ELSE #int END",
        "CASE @mood WHEN #mood THEN 1 WHEN #mood THEN 2 ELSE 0 END",
    ],
    "text": [
        "lower(@text)", "upper(@text)", "left(@text || @text, 6)", "(@object ->> #key)", "(@object ->> #key)",
        "(@jsonb ->> #position)", "(@jsonb #>> #path)", "jsonb_typeof(@jsonb)", "CAST(@jsonb AS TEXT)",
        "jsonb_extract_path_text(@object, #key)", "host(@inet)", "CAST(@inet AS TEXT)", "~CAST(@mood AS TEXT)",
        "~CAST(@interval AS TEXT)", "CAST(@varbit AS TEXT)", "~CAST(@stamp AS TEXT)",
    ],
    "bool": [
        "(@bool AND @bool)", "(@bool OR @bool)", "(@bool OR @bool)", "(NOT @bool)", "(@text %notLIKE #pattern)",
        "(@jsonb @> @jsonb)", "(@object @> #object)", "(#object <@ @object)", "(@jsonb ? #key)", "(@object ? @text)",
        "(@jsonb ?| @texts)", "(@object ?& ARRAY[#key, #key])", "(@inet %subnet @inet)", "(@inet %subnet #inet)",
        "((@int, @mood) %compare (@int, @mood))", "((@inet, @interval) %compare (@inet, @interval))",
    ],
    "object": [
        "(@object || @object)", "(@object || #object)", "(@object - CAST(#key AS TEXT))", "(@object - @texts)",
        "(@object #- #target)", "jsonb_set(@object, #target, @jsonb)", "jsonb_set(@object, #target, #jsonb, %boolean)",
        "jsonb_strip_nulls(@object)", "~jsonb_build_object('a', @any, 'k', @text)",
    ],
    "jsonb": [
        "@object", "(@object -> #key)", "(@object -> #key)", "(@jsonb -> #position)", "(@jsonb -> @text)",
        "(@jsonb #> #path)", "(@object)['a']", "(@jsonb || @jsonb)", "jsonb_extract_path(@object, #key)",
        "~to_jsonb(@any)", "~jsonb_build_array(@any, @any)",
    ],
    "mood": ["~enum_first(@mood)", "~enum_last(@mood)", "~CAST(CAST(@mood AS TEXT) AS mood)"],
    "interval": [
        "(@interval %sign @interval)", "(- @interval)", "(@interval * #position)", "(@interval / 2)",
        "%justify(@interval)", "(@stamp - @stamp)", "(@instant - @instant)", "age(@stamp, @stamp)",
        "make_interval(days => @int)",
    ],
    "inet": ["~CAST(host(@inet) AS INET)"],
    "bits": [
        "(@bits %bitwise @bits)", "(@bits %bitwise B'0110')", "(~ @bits)", "(@bits %shift #position)",
        "set_bit(@bits, #position, 1)", "CAST(@int AS BIT(4))", "CAST(@varbit AS BIT(4))",
    ],
    "varbit": [
        "CAST(@varbit || @bits AS VARBIT(8))", "CAST(@bits AS VARBIT)", "CAST(@varbit AS VARBIT(2))",
        "CAST(substring(@varbit FROM 2 FOR 3) AS VARBIT)",
    ],
    "stamp": [
        "(@stamp %sign @interval)", "CAST(@stamp AS TIMESTAMP(%digits))", "date_trunc('%field', @stamp)",
        "(@instant AT TIME ZONE 'UTC')",
    ],
    "instant": [
        "~(@instant %sign @interval)", "~CAST(@instant AS TIMESTAMPTZ(%digits))", "(@stamp AT TIME ZONE 'UTC')",
    ],
    "ints": ["array_positions(@texts, @text)"],
    "texts": ["string_to_array(@text, ',')", "~CAST(@moods AS TEXT[])", "~CAST(@ints AS TEXT[])"],
    "moods": ["~enum_range(@mood)"],
    "inets": [],
}  # fmt: skip


def _add_common_templates(name, kind):
    one, constant = f"@{name}", f"#{name}"
    TEMPLATES[name] += [f"coalesce({one}, {one})", f"CASE WHEN @bool THEN {one} ELSE {constant} END"]
    if name == "bool":
        return
    TEMPLATES[name].append(f"nullif({one}, {one})")
    TEMPLATES["bool"] += [
        f"({one} %compare {one})",
        f"({one} %compare {constant})",
        f"({one} %distinct {one})",
        f"({one} %notIN ({constant}, {constant}, {one}))",
        f"({one} IS %notNULL)",
    ]
    # NULL elements come first in these.
    if not kind.element:
        TEMPLATES[name].append("~!" + kind.canonical.format(f"%extreme({one}, {one})"))
        TEMPLATES["bool"].append(f"({one} %notBETWEEN {constant} AND {one})")


def _add_array_templates(name, element):
    array, one = f"@{name}", f"@{element}"
    TEMPLATES[name] += [
        f"ARRAY[{one}, #{element}]",
        f"array_append({array}, {one})",
        f"array_prepend({one}, {array})",
        f"({array} || {array})",
        f"array_cat({array}, {array})",
        f"array_remove({array}, {one})",
        f"array_replace({array}, {one}, {one})",
        f"({array})[#position:2]",
    ]
    TEMPLATES[element] += [f"({array})[#position]", f"({array})[@int]"]
    TEMPLATES["int"] += [f"cardinality({array})", f"!array_length({array}, 1)", f"array_position({array}, {one})"]
    TEMPLATES["text"] += [f"~array_to_string({array}, ',')", f"~CAST({array} AS TEXT)"]
    TEMPLATES["bool"] += [
        f"!({array} %overlap {array})",
        f"!({array} %overlap #{name})",
        f"({one} %compare %quantifier ({array}))",
        f"({one} = ANY ({array}))",
    ]
    ordering = f"({array} %compare "
    TEMPLATES["bool"] = [f"!{text}" if text.startswith(ordering) else text for text in TEMPLATES["bool"]]


for _name, _kind in KINDS.items():
    _add_common_templates(_name, _kind)
for _element, _name in ARRAY_OF.items():
    _add_array_templates(_name, _element)


def shown(kind, expression):
    """An item of a result. PostgreSQL's client reads an array of enums as text, and ours gets its elements."""
    return f"CAST({expression} AS TEXT)" if kind == "moods" else expression


def canonical(kind, expression):
    return KINDS[kind].canonical.format(expression)


class Expressions:
    """Makes expressions over a scope, which is a list of pairs of a column's reference and its kind.

    Constants are slots of `shape`, if there is one. Templates with the mark `excluded` are not used.
    """

    def __init__(self, random, scope, shape=None, excluded=None):
        self.random, self.scope, self.shape, self.excluded = random, scope, shape, excluded

    def kind(self, among=KINDS):
        """One of these kinds, most often one that the scope has."""
        present = [kind for _, kind in self.scope if kind in among]
        return self.random.choice(present if present and self.random.random() < 0.9 else list(among))

    def constant(self, name):
        values = ARGUMENTS.get(name) or KINDS[name].values
        return self.shape.choice(values) if self.shape else literal(self.random.choice(values))

    def value(self, kind, depth=1):
        """A column, a typed constant, or a template with more of these."""
        columns = [reference for reference, own in self.scope if own == kind]
        pick = self.random.random()
        if depth < DEPTH_MAX and pick < (0.35 if columns else 0.5):
            return self.computed(kind, depth)
        if columns and pick < 0.9:
            return self.random.choice(columns)
        return f"CAST({self.constant(kind)} AS {KINDS[kind].type_name})"

    def computed(self, kind, depth=0):
        """A template. At the top it reads a column, unless many attempts have found none."""
        templates = [text for text in TEMPLATES[kind] if not self.excluded or self.excluded not in MARKS.match(text)[0]]
        for _ in range(50 if depth == 0 else 1):
            template = self.random.choice(templates).lstrip("~!")
            is_limited = self.excluded == "~" and LIMITED_IN_DEFINITIONS.search(template)
            text = self.fill(template, DEPTH_MAX if is_limited else depth + 1)
            if self.reads(text):
                break
        return text

    def condition(self):
        """Most single tests are false or NULL for most rows, so some are widened."""
        pick, test = self.random.random(), self.computed("bool")
        if pick < 0.3:
            return f"({test} OR {self.computed('bool')})"
        return f"({test} IS NOT {self.random.choice(['FALSE', 'TRUE'])})" if pick < 0.5 else test

    def reads(self, text):
        """The references of the scope that are in an expression."""
        return [reference for reference, _ in self.scope if re.search(rf"(?<![\w.']){reference}\b", text)]

    def fill(self, template, depth=1):
        operands = []

        def replacement(match):
            sign, name = match.groups()
            if sign == "%":
                fragment = next(known for known in FRAGMENTS if name.startswith(known))
                return self.random.choice(FRAGMENTS[fragment]) + name.removeprefix(fragment)
            if sign == "#":
                return self.constant(name)
            if name == "1":
                # docs/differences.md: in definitions and routines, a CASE does not guard the conversion of a constant.
                is_guarded = self.shape or self.reads(operands[0])
                return operands[0] if is_guarded else "CAST(NULL AS JSONB)"
            operands.append(self.value(self.kind() if name == "any" else name, depth))
            return operands[-1]

        return PLACEHOLDER.sub(replacement, template)
