"""Responses of the API for a cluster of 100 instances, which is too large to start in a test."""

import copy

GIB = 1 << 30
ZONES = ["east", "west", "north"]


def status_of_100(real):
    """Enlarges a real status to 45 replicasets in two tiers. i17 is offline, and buckets are moving."""
    status = {**copy.deepcopy(real), "leader": "i1", "instances": [], "replicasets": [], "warnings": []}
    for number in range(1, 46):
        name, tier, size = f"r{number}", *(("default", 2) if number <= 35 else ("archive", 3))
        first = len(status["instances"]) + 1
        members = [f"i{first + at}" for at in range(size)]
        alive = [member for member in members if member != "i17"]
        for at, member in enumerate(members):
            status["instances"].append({
                **real["instances"][0], "name": member, "replicaset": name, "tier": tier,
                "state": "Online" if member in alive else "Offline",
                "master": member == alive[0], "role": "master" if member == alive[0] else "replica",
                "voter": member in ("i1", "i4", "i21", "i40", "i73"), "failure_domain": {"zone": ZONES[at]},
            })  # fmt: skip
        used = (20 + number * 37 % 23) * GIB
        status["replicasets"].append({
            **real["replicasets"][0], "name": name, "tier": tier, "master": alive[0], "in_sync": alive,
            "buckets": 364, "memory": 64 * GIB, "memory_used": used, "bytes": used - GIB,
        })  # fmt: skip
    progress = {"bytes_done": 3 * GIB, "bytes_total": 8 * GIB, "ends_in_s": 240}
    status["work"] = [{"name": "balance default", "why": "r3 is fuller than r5", "waits": False, **progress}]
    buckets = {"first_bucket": 900, "last_bucket": 915}
    status["moves"] = [{"id": 7, "tier": "default", "from": "r3", "to": "r5", "phase": "copying", **buckets}]
    return status
