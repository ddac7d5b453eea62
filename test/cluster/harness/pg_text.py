"""Makes psycopg return times, intervals, JSON and bit strings as PostgreSQL's text, even in the binary format."""

import datetime
import struct

from psycopg import adapt, pq
from psycopg.types.string import TextBinaryLoader, TextLoader

EPOCH = datetime.datetime(2000, 1, 1)


def _clock(microseconds):
    seconds, fraction = divmod(microseconds, 1_000_000)
    return f"{seconds // 3600:02}:{seconds // 60 % 60:02}:{seconds % 60:02}" + f".{fraction:06}".rstrip(".0")


def _date(days):
    return (EPOCH.date() + datetime.timedelta(days)).isoformat()


def _timestamp(data):
    days, time = divmod(int.from_bytes(data, "big", signed=True), 86_400_000_000)
    return f"{_date(days)} {_clock(time)}"


def _interval(data):
    time, days, months = struct.unpack("!qii", data)
    years = int(months / 12)
    parts, follows_minus = [], False
    for count, unit in (years, "year"), (months - 12 * years, "mon"), (days, "day"):
        if count:
            parts.append(f"{count:{'+' if follows_minus else ''}} {unit}{'' if count == 1 else 's'}")
            follows_minus = count < 0
    if time or not parts:
        parts.append(("-" if time < 0 else "+" if follows_minus else "") + _clock(abs(time)))
    return " ".join(parts)


def _bits(data):
    return "".join(f"{byte:08b}" for byte in data[4:])[: int.from_bytes(data[:4], "big")]


BINARY_AS_TEXT = {
    "bit": _bits,
    "varbit": _bits,
    "date": lambda data: _date(int.from_bytes(data, "big", signed=True)),
    "time": lambda data: _clock(int.from_bytes(data, "big")),
    "timestamp": _timestamp,
    "timestamptz": lambda data: _timestamp(data) + "+00",
    "interval": _interval,
    "json": bytes.decode,
    "jsonb": lambda data: data[1:].decode(),
}


def register(adapters: adapt.AdaptersMap):
    """The session's time zone must be UTC."""
    # The loader of OID 0 gets the types that psycopg does not know, such as enums.
    adapters.register_loader(0, TextBinaryLoader)
    for name, convert in BINARY_AS_TEXT.items():

        class BinaryLoader(adapt.Loader):
            format = pq.Format.BINARY

            def load(self, data, convert=convert):
                return convert(bytes(data))

        adapters.register_loader(name, TextLoader)
        adapters.register_loader(name, BinaryLoader)
