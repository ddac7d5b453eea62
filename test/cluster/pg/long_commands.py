"""Invalid commands that would hold the thread of the connections if their parser took quadratic time."""

LONG_COMMANDS = {
    "a type of 200,000 words": "PREPARE p (" + "abcdefghijklmno " * 200_000 + ") AS SELECT 1",
    "300,000 parameters as arguments": "EXECUTE p (" + ",".join(f"${number}" for number in range(300_000)) + ")",
    "an unknown name of 32 MiB": "SHOW " + "é" * (16 << 20),
}
