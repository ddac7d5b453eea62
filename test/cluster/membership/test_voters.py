"""One, three or five instances vote in Raft, spread over the failure domains; the others are learners."""

import pytest

from harness import wait_until

pytestmark = pytest.mark.default_timers


def voters(instance):
    return {i["name"] for i in instance.status()["instances"] if i["voter"]}


def wait_voters(cluster, condition, what):
    """Waits until all running instances report the same voters and these meet the condition. Returns them."""

    def agreed():
        first, *others = [voters(instance) for instance in cluster.running()]
        return first if condition(first) and all(other == first for other in others) else None

    return wait_until(agreed, what)


@pytest.fixture(scope="module")
def grown(shared_factory):
    """A cluster grown from one instance to six, with the number of voters checked at each size."""
    cluster = shared_factory.cluster(1).start()
    counts = []
    for wanted in (1, 1, 3, 3, 5, 5):
        if counts:
            cluster.add().start()
        cluster.wait_ready()
        counts.append(len(wait_voters(cluster, lambda v, n=wanted: len(v) == n, f"{wanted} voters of {len(cluster)}")))
    return cluster


def test_the_number_of_voters_is_one_three_or_five(grown):
    leader = grown.leader()
    voting = voters(leader)
    assert len(voting) == 5 and leader.name in voting
    grown[0].sql("CREATE TABLE g (id INT PRIMARY KEY) DISTRIBUTED GLOBALLY")
    learner = next(i for i in grown if i.name not in voting)
    assert learner.sql("INSERT INTO g VALUES (1)") == 1
    wait_until(lambda: learner.sql("SELECT count(*) FROM g") == [[1]], "a learner to learn")


def test_a_learner_permanently_replaces_a_dead_voter(grown):
    leader = grown.leader()
    voting = voters(leader)
    spare = next(i for i in grown if i.name not in voting)
    victim = next(i for i in grown if i.name in voting and i is not leader)
    victim.kill()
    wanted = voting - {victim.name} | {spare.name}
    wait_voters(grown, lambda v: v == wanted, "the learner to vote in the place of the dead one")
    victim.start()
    grown.wait_ready()
    wait_voters(grown, lambda v: v == wanted, "the one that is back to learn")
    # The leader can be replaced too: the voters elect another one, and the learner becomes a voter.
    leader = grown.leader()
    leader.kill()
    wanted = wanted - {leader.name} | {victim.name}
    wait_voters(grown, lambda v: v == wanted, "the learner to vote in the place of the leader")
    leader.start()
    grown.wait_ready()


def test_voters_are_spread_over_failure_domains(factory):
    cluster = factory.cluster(5)
    zones = dict(zip([i.name for i in cluster], "aaabc", strict=True))
    for instance in cluster:
        instance.config["failure_domain"] = {"zone": zones[instance.name]}
    cluster.start()
    cluster[0].call("set_setting", "voters_max", 3)
    spread = lambda v: sorted(zones[name] for name in v) == ["a", "b", "c"]  # noqa: E731
    wait_voters(cluster, spread, "a voter in each zone")
