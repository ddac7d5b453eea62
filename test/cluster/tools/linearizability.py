"""Checks whether a history of operations on one register is linearizable.

This is Wing and Gong's algorithm with Lowe's cache of visited states. It walks the calls and returns in time order,
tentatively applies each operation that is in progress, and backtracks when a read does not match the register.
Histories are checked key by key, because linearizability is compositional.

The caller omits operations that failed without effect. An operation with an unknown outcome has no end: it may take
effect at any time after its call, or never.
"""

import dataclasses
import math

READ, WRITE, CAS = "read", "write", "cas"


@dataclasses.dataclass(frozen=True)
class Operation:
    """One operation. `begin` and `end` are in seconds; `end` is infinite if the outcome is unknown.

    A read returned `value`. A write sets `value`. A compare-and-set changes `expected` to `value`; `done` is false
    if it found another value.
    """

    kind: str
    value: object
    begin: float
    end: float = math.inf
    expected: object = None
    done: bool = True


def step(operation, state):
    """Returns the new state as a 1-tuple, or None if the operation is impossible in `state`."""
    match operation.kind:
        case "read":
            return (state,) if state == operation.value else None
        case "write":
            return (operation.value,)
        case _ if operation.end == math.inf:
            return (operation.value,) if state == operation.expected else (state,)
        case _ if operation.done:
            return (operation.value,) if state == operation.expected else None
        case _:
            return (state,) if state != operation.expected else None


class _Event:
    """A call or a return in a doubly linked list. A call's `back` points to its return."""

    __slots__ = ("back", "number", "operation", "previous", "next")

    def __init__(self, number, operation=None):
        self.number, self.operation = number, operation
        self.back = self.previous = self.next = None


def _events(history):
    """Links the events in time order and returns the list's sentinel head."""
    entries = []
    for number, operation in enumerate(history):
        call, back = _Event(number, operation), _Event(number)
        call.back = back
        # At equal times calls sort first, because the operations may have overlapped.
        entries += [(operation.begin, 0, number, call), (operation.end, 1, number, back)]
    entries.sort(key=lambda entry: entry[:3])
    head = last = _Event(-1)
    for *_, event in entries:
        last.next, event.previous = event, last
        last = event
    return head


def _lift(call):
    for event in (call, call.back):
        event.previous.next = event.next
        if event.next is not None:
            event.next.previous = event.previous


def _unlift(call):
    for event in (call.back, call):
        event.previous.next = event
        if event.next is not None:
            event.next.previous = event


def is_linearizable(history, initial=None):
    """Whether the history of one register, whose first value is `initial`, is linearizable."""
    history = list(history)
    certain = sum(1 for operation in history if operation.end != math.inf)
    head = _events(history)
    state, taken, seen, stack = initial, 0, set(), []
    left = certain
    event = head.next
    while left > 0:
        if event is None or event.operation is None:
            # Reached the return of an operation that was not applied: backtrack.
            if not stack:
                return False
            call, state, taken = stack.pop()
            left += call.operation.end != math.inf
            _unlift(call)
            event = call.next
            continue
        after = step(event.operation, state)
        key = (taken | 1 << event.number, after[0]) if after else None
        if key is None or key in seen:
            event = event.next
            continue
        seen.add(key)
        stack.append((event, state, taken))
        taken, state = key
        left -= event.operation.end != math.inf
        _lift(event)
        event = head.next
    return True
