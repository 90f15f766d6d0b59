"""A consumer group whose members join and leave. It must read every record, and its offsets never decrease."""
import random
import threading
import time

import confluent_kafka as ck

from judge import Column

MEMBERS = 2
STRATEGIES = ["cooperative-sticky", "range"]
# How long it may take to find a coordinator that has loaded the group and responds.
TIMEOUT_S = 40


class Group:
    def __init__(self, load, client, topic, partitions, index):
        self.load, self.topic, self.partitions, self.faults = load, topic, partitions, load.faults
        self.name = f"group-{index}"
        self.client = {
            **client,
            "group.id": self.name,
            "partition.assignment.strategy": STRATEGIES[index % len(STRATEGIES)],
            "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 300,
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "fetch.wait.max.ms": 100,
            "fetch.error.backoff.ms": 20,
            "log_level": 0,  # a Python logger could deadlock with a thread that waits for the client
        }
        self.lock = threading.Lock()
        self.read = [Column() for _ in range(partitions)]
        self.retired = [[] for _ in range(partitions)]
        self.committed = [0] * partitions  # the acknowledged offsets
        self.joins = self.commits = self.assignments = self.refused = self.looks = self.stuck = 0
        self.done = threading.Event()
        self.threads = [
            threading.Thread(target=load.guard, args=(self.member, n), daemon=True) for n in range(MEMBERS)
        ]

    def status(self):
        return {
            "joins": self.joins,
            "assignments": self.assignments,
            "commits": self.commits,
            "refused": self.refused,
            "stuck": self.stuck,
        }

    def member(self, me):
        chance = random.Random(f"{self.name}/{me}")
        while not self.over():
            # The first member stays longer, so that it takes part in the others' rebalances.
            Member(self).live(chance.uniform(2, 6) * (1 if me else 3), chance.random() < 0.7)

    def over(self):
        """Whether every record is committed and partitions have been reassigned, or the load has ended."""
        ends = self.load.ends
        is_committed = ends is not None and all(at >= end for at, end in zip(self.committed, ends))
        # The load may end before the first member leaves, and the coordinator may be moving all that time.
        return self.done.is_set() or (is_committed and self.assignments >= MEMBERS)

    def fault(self, partition, offset, what):
        self.faults.append(f"{partition}/{offset}: {self.name} {what}")

    def finish(self, ends, seen):
        deadline = time.monotonic() + 60
        while not self.over() and time.monotonic() < deadline and any(thread.is_alive() for thread in self.threads):
            time.sleep(0.02)
        self.done.set()
        for thread in self.threads:
            thread.join(30)
            self.stuck += thread.is_alive()  # the client hangs; its commits are still checked
        if self.committed != ends:
            self.faults.append(f"{self.name} has committed {self.committed}, the log ends at {ends}")
        if not self.commits or not self.looks or self.assignments < MEMBERS:
            self.faults.append(f"{self.name} did not work: {self.status()}")
        found = committed(ck.Consumer(self.client), self.topic, range(self.partitions))
        for partition, (offset, end) in enumerate(zip(found.values(), ends)):
            if offset != end:
                self.fault(partition, offset, f"is committed, it was {end}")
        for partition, (read, other) in enumerate(zip(self.read, seen)):
            self.compare(partition, read.values, other.values)

    def compare(self, partition, read, seen):
        """Checks that the group read the same records as the plain consumer, except those that expired."""
        gone = set()
        for low, high in self.retired[partition]:
            gone.update(range(low, high))
        for offset in range(max(len(read), len(seen))):
            one = read[offset] if offset < len(read) else -1
            other = seen[offset] if offset < len(seen) else -1
            if one == -1 and offset not in gone:
                self.fault(partition, offset, f"did not see record {other}")
            if -1 not in (one, other) and one != other:
                self.fault(partition, offset, f"saw {one}, others {other}")


class Member:
    """One member, from its join to its close. Its callbacks run in `consume`, on its own thread."""

    def __init__(self, group):
        self.group = group
        self.positions = {}
        self.changes = 0  # the number of changes of the assignment
        self.is_committing = self.is_closing = False
        self.consumer = ck.Consumer({**group.client, "on_commit": self.committed})
        self.is_cooperative = group.client["partition.assignment.strategy"].startswith("cooperative")

    def live(self, seconds, in_order):
        self.group.joins += 1
        self.consumer.subscribe(
            [self.group.topic], on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.lost
        )
        until, next_commit = time.monotonic() + seconds, time.monotonic() + 0.2
        while time.monotonic() < until and not self.group.over():
            before = self.changes
            for message in self.consumer.consume(200, 0.05):
                if not message.error():
                    self.take(message, self.changes != before)
            if time.monotonic() >= next_commit:
                self.commit(self.positions)
                next_commit = time.monotonic() + 0.2
        if not in_order:
            self.positions.clear()  # leaves without committing what it has read
        self.close()

    def close(self) -> None:
        self.is_closing = True
        self.consumer.close()

    def assigned(self, consumer, assigned):
        self.changes += 1
        # `close` delivers an assignment that arrived after the last poll, and librdkafka then fetches no offsets.
        group, mine = self.group, [] if self.is_closing else [each.partition for each in assigned]
        if mine:
            group.assignments += 1
            known = {partition: group.committed[partition] for partition in mine}
            found = committed(consumer, group.topic, mine)
            for partition, offset in found.items():
                group.looks += 1
                if offset < known[partition]:
                    group.fault(partition, offset, f"is committed, it was {known[partition]}")
            self.positions.update(found)
        places = [ck.TopicPartition(group.topic, partition, self.positions[partition]) for partition in mine]
        (consumer.incremental_assign if self.is_cooperative else consumer.assign)(places)

    def revoked(self, consumer, revoked):
        mine = {each.partition for each in revoked}
        self.commit({partition: at for partition, at in self.positions.items() if partition in mine})
        self.lost(consumer, revoked)

    def lost(self, consumer, lost):
        self.changes += 1
        for each in lost:
            self.positions.pop(each.partition, None)
        if self.is_cooperative:
            consumer.incremental_unassign(lost)
        else:
            consumer.unassign()

    def log_start(self, partition: int) -> int:
        """Retries, because the request fails if the partition's leader leaves the cluster meanwhile."""
        place, deadline = ck.TopicPartition(self.group.topic, partition), time.monotonic() + TIMEOUT_S
        while True:
            try:
                return self.consumer.get_watermark_offsets(place, timeout=TIMEOUT_S)[0]
            except ck.KafkaException:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.1)

    def take(self, message, is_mixed):
        group, partition, offset = self.group, message.partition(), message.offset()
        expected = self.positions.get(partition)
        if expected is None:
            return  # was revoked meanwhile
        if is_mixed and offset != expected:
            return  # one call may also return records from before the rebalance
        if offset < expected:
            group.fault(partition, offset, f"read after {expected}")
        if offset > expected:
            low = self.log_start(partition)
            if low < offset:
                group.fault(partition, offset, f"read after {expected}, the log begins at {low}")
            with group.lock:
                group.retired[partition].append((expected, offset))
        self.positions[partition] = offset + 1
        number = int(message.value().split(b":", 1)[0])
        with group.lock:
            before = group.read[partition].put(offset, number)
        if before is not None:
            group.fault(partition, offset, f"saw {before} and {number}")

    def commit(self, positions):
        group = self.group
        if not positions or self.is_committing:
            return
        places = [ck.TopicPartition(group.topic, partition, at) for partition, at in positions.items()]
        try:
            # A synchronous commit can hang in librdkafka when the coordinator moves. Only one commit is in
            # flight, because librdkafka may retry an earlier commit after a later one.
            self.consumer.commit(offsets=places, asynchronous=True)
            self.is_committing = True
        except ck.KafkaException:
            group.refused += 1

    def committed(self, error, places):
        """Handles a commit's result. After a rebalance or a coordinator's move, the next commit makes up for it."""
        group = self.group
        self.is_committing = False
        with group.lock:
            for place in places:
                if error or place.error:
                    group.refused += 1
                else:
                    group.committed[place.partition] = max(group.committed[place.partition], place.offset)
            group.commits += not error


def committed(consumer, topic, partitions):
    """The group's committed offset for each partition, or 0 if it has none."""
    places = [ck.TopicPartition(topic, partition) for partition in partitions]
    deadline = time.monotonic() + TIMEOUT_S
    while True:
        try:
            found = consumer.committed(places, timeout=10)
            failed = next((place.error for place in found if place.error), None)
            if failed:
                raise ck.KafkaException(failed)
            return {place.partition: max(place.offset, 0) for place in found}
        except ck.KafkaException:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)
