"""Compares answers, apart from what must differ between two servers: the current time and random UUIDs."""

import collections
import datetime
import decimal
import re

# The OIDs of real, double precision and numeric.
FRACTIONAL_TYPES = {700, 701, 1700}
SIGNIFICANT_DIGITS = decimal.Context(prec=12)
NEAR_PRESENT = datetime.timedelta(days=100)
_TIMESTAMP = re.compile(r"\d{4}-\d\d-\d\d[ T]\d\d:\d\d:\d\d(\.\d+)?")
_UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")


class Values:
    """`source` is the text of the application's files. A UUID or a timestamp that it contains must be equal."""

    def __init__(self, source):
        self.written = {match[0] for pattern in (_UUID, _TIMESTAMP) for match in pattern.finditer(source)}
        self.start = datetime.datetime.now(datetime.UTC).replace(tzinfo=None)

    def _timestamp(self, match):
        if match[0] in self.written or abs(int(match[0][:4]) - self.start.year) > 1:
            return match[0]
        distance = datetime.datetime.fromisoformat(match[0]) - self.start
        return f"now{round(distance.total_seconds() / 3600):+}h" if abs(distance) < NEAR_PRESENT else match[0]

    def _comparable(self, value, type_oid):
        if value is None:
            return None
        if type_oid in FRACTIONAL_TYPES:
            return str(decimal.Decimal(value).normalize(SIGNIFICANT_DIGITS))
        value = _UUID.sub(lambda match: match[0] if match[0] in self.written else "random", value)
        return _TIMESTAMP.sub(self._timestamp, value)

    def rows(self, answer):
        return [tuple(map(self._comparable, row, answer.types)) for row in answer.rows]

    def difference(self, expected, found):
        """Describes how two answers differ, ignoring the order of rows. None if they are equal."""
        if (expected.tag, expected.names) != (found.tag, found.names):
            return f"PostgreSQL: {expected.tag} {expected.names}; picodata: {found.tag} {found.names}"
        theirs, ours = collections.Counter(self.rows(expected)), collections.Counter(self.rows(found))
        if theirs == ours:
            return None
        missing, extra = list(theirs - ours), list(ours - theirs)
        return f"{len(missing)} rows differ. PostgreSQL: {str(missing[0])[:600]}; picodata: {str(extra[0])[:600]}"
