"""A network of Linux namespaces that can be partitioned: one address per instance, all on one bridge.

It needs root and `ip` from iproute2. A cut is a blackhole route at the sender, so it can be one-way. The firewall,
which needs `nft`, rejects packets with a reset instead of dropping them.
"""

import os
import shutil
import subprocess

# A private subnet derived from the pid, so that concurrent test runs do not collide.
_NET = f"10.{200 + os.getpid() % 50}.{os.getpid() // 50 % 250}"


def unavailable_reason():
    """Returns why network namespaces are unavailable on this machine, or None if they work."""
    if os.geteuid() != 0:
        return "network namespaces need root"
    if shutil.which("ip") is None:
        return "network namespaces need the command ip (Debian package iproute2)"
    probe = f"pico{os.getpid()}probe"
    made = subprocess.run(["ip", "netns", "add", probe], capture_output=True, text=True)
    if made.returncode != 0:
        return f"this machine makes no network namespaces: {made.stderr.strip()}"
    subprocess.run(["ip", "netns", "del", probe], check=True)
    return None


def no_firewall_reason():
    """Returns why a firewall in a namespace is unavailable on this machine, or None if it works."""
    if shutil.which("nft") is None:
        return "a firewall needs the command nft (Debian package nftables)"
    reason = unavailable_reason()
    if reason:
        return reason
    probe = ["unshare", "--net", "nft", "add", "table", "ip", "probe"]
    made = subprocess.run(probe, capture_output=True, text=True)
    return f"this machine's kernel takes no rules of nft: {made.stderr.strip()}" if made.returncode else None


def _run(*words, namespace=None):
    inside = ["ip", "netns", "exec", namespace] if namespace else []
    subprocess.run([*inside, *words], check=True, capture_output=True)


def _ip(*words, namespace=None):
    _run("ip", *words, namespace=namespace)


class Network:
    """`size` hosts, numbered from 0; clients reach all of them from the machine itself."""

    def __init__(self, size):
        self.tag = f"pc{os.getpid() % 100000}"
        self.bridge = f"{self.tag}b"
        self.namespaces = [f"{self.tag}n{i}" for i in range(size)]
        self.cuts = set()
        _ip("link", "add", self.bridge, "type", "bridge")
        _ip("addr", "add", f"{_NET}.254/24", "dev", self.bridge)
        _ip("link", "set", self.bridge, "up")
        for i, namespace in enumerate(self.namespaces):
            inner, outer = f"{self.tag}i{i}", f"{self.tag}o{i}"
            _ip("netns", "add", namespace)
            _ip("link", "add", inner, "type", "veth", "peer", "name", outer)
            _ip("link", "set", inner, "netns", namespace)
            _ip("link", "set", outer, "master", self.bridge, "up")
            _ip("addr", "add", f"{self.address(i)}/24", "dev", inner, namespace=namespace)
            _ip("link", "set", inner, "up", namespace=namespace)
            _ip("link", "set", "lo", "up", namespace=namespace)

    @staticmethod
    def address(host):
        return f"{_NET}.{host + 1}"

    def prefix(self, host):
        """Returns the command prefix that runs a program on a host."""
        return ["ip", "netns", "exec", self.namespaces[host]]

    def cut(self, sender, receiver):
        """Drops all packets from `sender` to `receiver`."""
        if (sender, receiver) not in self.cuts:
            _ip("route", "add", "blackhole", f"{self.address(receiver)}/32", namespace=self.namespaces[sender])
            self.cuts.add((sender, receiver))

    def partition(self, group, others):
        """Drops all packets between two groups of hosts, in both directions."""
        for a in group:
            for b in others:
                self.cut(a, b)
                self.cut(b, a)

    def reject(self, host):
        """Makes the host's firewall answer other hosts with TCP resets. Clients are not affected."""
        others = ", ".join(self.address(other) for other in range(len(self.namespaces)) if other != host)
        chain = f"type filter hook input priority 0; ip saddr {{ {others} }} meta l4proto tcp reject with tcp reset;"
        _run("nft", f"table ip picodata {{ chain in {{ {chain} }}; }}", namespace=self.namespaces[host])

    def heal(self):
        for sender, receiver in self.cuts:
            _ip("route", "del", "blackhole", f"{self.address(receiver)}/32", namespace=self.namespaces[sender])
        self.cuts.clear()

    def close(self):
        for i, namespace in enumerate(self.namespaces):
            # Delete the link explicitly: the kernel removes it lazily, and the next network may need its name.
            subprocess.run(["ip", "link", "del", f"{self.tag}o{i}"], capture_output=True)
            subprocess.run(["ip", "netns", "del", namespace], capture_output=True)
        subprocess.run(["ip", "link", "del", self.bridge], capture_output=True)
