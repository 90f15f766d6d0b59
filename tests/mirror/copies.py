"""Compares a copy with its source, byte for byte and as a consumer sees it."""

import itertools
import struct
import zlib

from clusters import Cluster, eventually
from confluent_kafka import IsolationLevel
from confluent_kafka.admin import OffsetSpec


def fetch(cluster: Cluster, topic: str, index: int, offset: int) -> bytes:
    """Sends Fetch version 11 with read_uncommitted. Clients do not show markers or the bytes of a batch."""
    name = struct.pack(">h", len(topic)) + topic.encode()
    request = struct.pack(">hhih iiiibii i", 1, 11, 0, -1, -1, 5000, 1, 8 << 20, 0, 0, -1, 1) + name
    request += struct.pack(">i iiqqi ih", 1, index, -1, offset, -1, 8 << 20, 0, 0)
    with cluster.connect(topic, index) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = stream.read(int.from_bytes(stream.read(4)))
    partition = struct.Struct(">ihqqqi")
    start = struct.calcsize(">iihii") + len(name) + 4
    _, error, _, _, _, aborted = partition.unpack_from(response, start)
    assert not error, f"fetching {topic}-{index} at {offset} from {cluster.address}: error {error}"
    return response[start + partition.size + 16 * max(aborted, 0) + 8:]


def batches(cluster: Cluster, topic: str) -> list[tuple[int, int, int]]:
    """The partition, offset and checksum of each batch that has records. A copy has its own leader epochs."""
    found, ends = [], cluster.offsets([topic])
    for (_, index), offset in sorted(cluster.offsets([topic], OffsetSpec.earliest()).items()):
        while offset < ends[topic, index]:
            data, before = memoryview(fetch(cluster, topic, index, offset)), offset
            while len(data) >= 12 and len(data) >= (size := 12 + int.from_bytes(data[8:12])):
                base, last_delta, count = struct.unpack_from(">q15xi30xi", data)
                if count:
                    found.append((index, base, zlib.crc32(data[16:size])))
                data, offset = data[size:], base + last_delta + 1
            assert offset > before, f"{topic}-{index} of {cluster.address} has no batch at {offset}"
    return found


def committed(cluster: Cluster, topic: str) -> list[tuple]:
    return [(each.partition(), each.offset(), each.timestamp(), each.key(), zlib.crc32(each.value() or b""))
            for each in cluster.read(topic)]


def same(what: str, got: list, expected: list) -> None:
    if got != expected:
        at = next(at for at, (one, other) in enumerate(itertools.zip_longest(got, expected)) if one != other)
        raise AssertionError(f"{what}: item {at} of {len(got)} is {got[at:at + 3]}, "
                             f"but should be {expected[at:at + 3]}, of {len(expected)}")


def catch_up(source: Cluster, target: Cluster, topics) -> None:
    """Waits until the copies have what the source has now."""
    ends = {}
    eventually("the source has leaders", lambda: ends.update(source.offsets(topics)) or True)

    def has_caught_up():
        copied = target.offsets(topics)
        behind = {key: (copied[key], end) for key, end in ends.items() if copied[key] < end}
        assert not behind, f"these copies and their sources end at {behind}"
        return True

    eventually(f"{target.address} has caught up", has_caught_up)


def is_stable(cluster: Cluster, topics) -> bool:
    """Whether no transaction is open."""
    return cluster.offsets(topics, isolation=IsolationLevel.READ_COMMITTED) == cluster.offsets(topics)


def expect_copies(source: Cluster, target: Cluster, topics) -> int:
    """Checks the copies of topics that no longer grow, and returns the number of their batches."""
    eventually("the source's transactions have ended", lambda: is_stable(source, topics))
    catch_up(source, target, topics)
    starts = source.offsets(topics, OffsetSpec.earliest())
    eventually(f"the copies start at {starts}", lambda: target.offsets(topics, OffsetSpec.earliest()) == starts)
    assert target.offsets(topics) == source.offsets(topics) and is_stable(target, topics)
    count = 0
    for topic in topics:
        expected = batches(source, topic)
        assert expected, f"{topic} is empty"
        same(f"the batches of {topic}", batches(target, topic), expected)
        same(f"the committed records of {topic}", committed(target, topic), committed(source, topic))
        count += len(expected)
    return count


def expect_positions(source: Cluster, target: Cluster, group: str) -> None:
    expected = source.positions(group)
    assert expected, f"{group} has no offsets"
    expected = source.offsets(sorted({topic for topic, _ in expected}), OffsetSpec.earliest()) | expected
    eventually(f"{group} has the offsets {expected}", lambda: target.positions(group) == expected)
