"""Closes a member of group.py whose assignment arrived after its last poll: late_assignment.py SHAPE, with `bootstrap`.

Each line on stdin gets one line of JSON with the group's faults, and the number of assignments in which the member
took partitions.
"""
import itertools
import json
import sys
import time
import types

import confluent_kafka as ck
from confluent_kafka import admin

from group import Group, Member

CLIENT = {"bootstrap.servers": json.loads(sys.argv[1])["bootstrap"], "log_level": 0}
TOPIC = "late"


def is_stable(client, group):
    try:
        described = client.describe_consumer_groups([group.name])[group.name].result(20)
    except ck.KafkaException:
        return False
    return described.state == ck.ConsumerGroupState.STABLE


def main():
    client = admin.AdminClient(CLIENT)
    client.create_topics([admin.NewTopic(TOPIC, 2, 1)])[TOPIC].result(20)
    load = types.SimpleNamespace(faults=[], guard=None)
    deadline = time.monotonic() + 60
    # A member may close before its SyncGroup response arrives. Another one is tried then.
    for index in itertools.count():
        group = Group(load, CLIENT, TOPIC, 2, index)
        member = Member(group)
        member.consumer.subscribe([TOPIC], on_assign=member.assigned, on_revoke=member.revoked)
        while not is_stable(client, group):
            assert time.monotonic() < deadline, "the group did not become stable"
            time.sleep(0.05)
        member.close()
        if member.changes:
            break
        assert time.monotonic() < deadline, "no assignment arrived during a close"
    for _ in sys.stdin:
        print(json.dumps({"faults": load.faults, "assignments": group.assignments}), flush=True)


main()
