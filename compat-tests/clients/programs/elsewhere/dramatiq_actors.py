"""Dramatiq: messages, one that is delayed and one that fails for good. A worker runs in this process."""

import json
import os

import dramatiq
from dramatiq.brokers.redis import RedisBroker

# With this chance, the broker also cleans up after dead workers in each of its scripts.
broker = RedisBroker(url=os.environ["SERVER_URL"], maintenance_chance=1_000_000)
dramatiq.set_broker(broker)
done = []


@dramatiq.actor
def add(number):
    done.append(number)


@dramatiq.actor(max_retries=1, min_backoff=50, max_backoff=100)
def fail():
    raise ValueError("as it is meant to")


for number in range(20):
    add.send(number)
add.send_with_options(args=(10,), delay=200)
fail.send()
worker = dramatiq.Worker(broker, worker_threads=2)
worker.start()
broker.join("default", timeout=60_000)
worker.stop()
print(json.dumps({"sum": sum(done), "dead": broker.client.zcard("dramatiq:default.XQ")}))
