"""Fuzzes a running cluster with mutated SQL: `python -m tools.fuzz --minutes 60 --seed 1`.

The statements of the .slt files run in order, with mutants between them: words are dropped, repeated, swapped or
taken from other statements, and extreme numbers, deep nesting, invalid UTF-8 and parameters of any type are added. A
finding is an instance that exits or stops responding, an error without a picodata code, or an `INTERNAL` error. A
mutant may succeed; its result is not checked.
"""

import argparse
import pathlib
import random
import re
import sys
import tempfile
import time

import msgpack
import tarantool

from harness import PASSWORD, ROOT, Cluster, slt

INTERNAL = 20000
OURS = range(20000, 21000)
TIMEOUT_S = 3
WORD = re.compile(r"'(?:[^']|'')*'|\"(?:[^\"]|\"\")*\"|\w+|\s+|.", re.DOTALL)
EXTREMES = ["0", "-1", "9223372036854775807", "-9223372036854775808", "9223372036854775808", "1e308", "1e-400", "NULL",
            "''", "'x'", "TRUE", "1.5", "DATE '0001-01-01'", "DATE '9999-12-31'", "INTERVAL '1' DAY", "ARRAY[1, NULL]",
            "CAST(NULL AS INT)", "'\u0000'", "'\U0001f600'", "$1", "?", "$65536"]  # fmt: skip
PARAMETERS = [
    None,
    0,
    -1,
    2**63 - 1,
    2**64 - 1,
    1.5,
    float("nan"),
    float("inf"),
    "",
    "x" * 1000,
    b"\xff",
    True,
    [1],
    {"a": 1},
]
MUTANTS = 4
TABLES = """
local names = {}
for _, space in box.space._space:pairs() do
    if space.id >= 512 and not space.name:find('^_pico_') then table.insert(names, space.name) end
end
return names
"""


class Mutator:
    def __init__(self, statements, rng):
        self.rng = rng
        self.words = [WORD.findall(text) for text in statements]

    def mutant(self, text):
        words = WORD.findall(text)
        for _ in range(self.rng.randint(1, 3)):
            if words:
                words = self.rng.choice(
                    [
                        self.leave_out,
                        self.double,
                        self.swap,
                        self.take,
                        self.splice,
                        self.replace,
                        self.nest,
                        self.extreme,
                    ]
                )(words)
        return "".join(words)[: 1 << 16]

    def random_index(self, words):
        return self.rng.randrange(len(words))

    def leave_out(self, words):
        at = self.random_index(words)
        return words[:at] + words[at + self.rng.randint(1, 3) :]

    def double(self, words):
        at, length = self.random_index(words), self.rng.randint(1, 12)
        return words[:at] + words[at : at + length] * self.rng.choice([2, 2, 2, 200]) + words[at + length :]

    def swap(self, words):
        a, b = self.random_index(words), self.random_index(words)
        words = list(words)
        words[a], words[b] = words[b], words[a]
        return words

    def take(self, words):
        at, other = self.random_index(words), self.rng.choice(self.words)
        return words[:at] + [self.rng.choice(other)] + words[at:]

    def splice(self, words):
        at, other = self.random_index(words), self.rng.choice(self.words)
        return words[:at] + other[self.random_index(other) :]

    def replace(self, words):
        at, other = self.random_index(words), self.rng.choice(self.words)
        return words[:at] + [self.rng.choice(other)] + words[at + 1 :]

    def nest(self, words):
        at, length, deep = self.random_index(words), self.rng.randint(1, 8), self.rng.choice([1, 3, 30, 3000])
        opening, closing = self.rng.choice(
            [("(", ")"), ("NOT (", ")"), ("(SELECT ", ")"), ("CASE WHEN ", " THEN 1 END"), ("-", "")]
        )
        return words[:at] + [opening * deep] + words[at : at + length] + [closing * deep] + words[at + length :]

    def extreme(self, words):
        numbers = [at for at, word in enumerate(words) if word[:1].isdigit() or word[:1] == "'"]
        at = self.rng.choice(numbers) if numbers else self.random_index(words)
        return words[:at] + [self.rng.choice(EXTREMES)] + words[at + 1 :]


class Fuzz:
    def __init__(self, cluster, seed):
        self.cluster, self.rng = cluster, random.Random(seed)
        self.files = [slt.parse(path) for path in sorted((ROOT / "test" / "sql").glob("*.slt"))]
        self.mutator = Mutator([record.sql for file in self.files for record in file], self.rng)
        self.connections = {}
        self.run_count, self.answered, self.found = 0, 0, {}

    def run(self, seconds):
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline:
            for record in self.rng.choice(self.files):
                self.execute(record.sql)
                for _ in range(MUTANTS):
                    self.execute(self.mutator.mutant(record.sql))
                if time.monotonic() > deadline:
                    break
            self.clean()

    def execute(self, text):
        words = text.encode("utf-8", "surrogatepass")
        if self.rng.random() < 0.02:
            at = self.rng.randrange(len(words) + 1)
            words = words[:at] + self.rng.choice([b"\xff", b"\xc3", b"\xed\xa0\x80", b"\x00"]) + words[at:]
        params = [self.rng.choice(PARAMETERS) for _ in range(self.rng.choice([0, 0, 0, 1, 2]))]
        instance = self.rng.choice(self.cluster.instances)
        self.run_count += 1
        try:
            if instance.name not in self.connections:
                self.connections[instance.name] = self.connect(instance)
            self.connections[instance.name].call("picodata.sql", (words, params, {"timeout": TIMEOUT_S}))
            self.answered += 1
        except tarantool.error.NetworkError as error:
            self.record_lost_instance(instance, words, error)
        except tarantool.error.DatabaseError as error:
            code, message = error.args[:2]
            if code not in OURS or code == INTERNAL:
                self.record_finding(f"{code}: {message.decode('utf-8', 'replace')}", words)
        except msgpack.exceptions.BufferFull:
            self.answered += 1  # The result exceeds the client's buffer, but was read completely.
        except OSError as error:
            self.record_lost_instance(instance, words, error)

    @staticmethod
    def connect(instance):
        """Connects without an encoding, so that any bytes are sent as a string."""
        return tarantool.Connection(
            instance.host,
            instance.port,
            user="admin",
            password=PASSWORD,
            encoding=None,
            socket_timeout=60,
            reconnect_max_attempts=0,
            fetch_schema=False,
        )

    def record_lost_instance(self, instance, words, error):
        """Records that an instance exited or did not respond, and restarts it if it exited."""
        self.connections.pop(instance.name, None)
        state = "does not answer" if instance.is_running() else f"ended with {instance.process.poll()}"
        self.record_finding(f"{instance.name} {state}: {error!r}", words)
        if not instance.is_running():
            instance.start()
            self.cluster.wait_ready()

    def record_finding(self, what, words):
        # Group findings regardless of names and numbers, which differ between mutants.
        kind = re.sub(r"[\"'`].*?[\"'`]|\d+", "_", what)[:160]
        if kind not in self.found:
            self.found[kind] = words
            print(f"found: {what[:400]}\n  by: {words[:1000]!r}", flush=True)

    def clean(self):
        gateway = self.cluster[0]
        for name in gateway.eval(TABLES)[0]:
            try:
                gateway.sql(f'DROP TABLE IF EXISTS "{name}" CASCADE')
            except tarantool.error.DatabaseError as error:
                self.record_finding(f"table {name} stays: {error}", b"")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    options = parser.parse_args()
    print(f"seed {options.seed}")
    with tempfile.TemporaryDirectory(prefix="picodata-fuzz-") as folder:
        cluster = Cluster(pathlib.Path(folder), 2).start().wait_balanced()
        try:
            fuzz = Fuzz(cluster, options.seed)
            fuzz.run(options.minutes * 60)
        finally:
            cluster.kill()
    print(f"{fuzz.run_count} statements, {fuzz.answered} answered, {len(fuzz.found)} kinds of findings")
    sys.exit(1 if fuzz.found else 0)


if __name__ == "__main__":
    main()
