"""An application with typed tasks: `ADDRESS work QUEUE`, or `ADDRESS produce CALLBACKS`.

CALLBACKS is a JSON list with the queue of each, and whether it runs only if its member has succeeded. The producer
prints the IDs of each member and its callback.
"""

import json
import sys

import disque

address, role, *arguments = sys.argv[1:]
worker = disque.Worker(address)


def finish(label):
    return [label, *(handle.id for handle in disque.current_batch())]


if role == "work":
    worker.task(queue=arguments[0])(finish)
    worker.run()
else:
    member, ids = worker.task(queue="member")(lambda: None), []
    for queue, needs_success in json.loads(arguments[0]):
        options = {"only_if_succeeded": True} if needs_success else {}
        handle = member.enqueue()
        callback = disque.Worker(address).task(queue=queue)(finish).after([handle], **options).enqueue("done")
        ids.append([handle.id, callback.id])
    print(json.dumps(ids))
