"""Increments counters through redis-py until its input ends. `withProgram` in counters.ts describes its use."""
import itertools
import json
import logging
import sys
import threading
import time

import redis
from redis.cluster import ClusterNode, RedisCluster
from redis.sentinel import Sentinel

WORKERS = 6
KEYS_PER_WORKER = 4
THINK_SECONDS = 0.02

mode, addresses, prefix, settings = sys.argv[1:]
nodes = [(host, int(port)) for host, port in (address.split(":") for address in addresses.split(","))]
logging.disable()

if mode == "plain":
    client = redis.Redis(*nodes[0])
elif mode == "sentinel":
    options = {}
    if settings == "tuned":
        from redis.backoff import ConstantBackoff, NoBackoff
        from redis.retry import Retry

        options = {"retry": Retry(ConstantBackoff(0.1), 3), "retry_on_error": [redis.ConnectionError]}
    sentinel_options = {"retry": Retry(NoBackoff(), 0)} if options else None
    client = Sentinel(nodes, sentinel_kwargs=sentinel_options).master_for("mymaster", **options)
else:
    # Version 4.3, which Debian has, tries to copy the client when a node is down, and fails on its locks.
    RedisCluster.__deepcopy__ = lambda self, memo: self
    client = RedisCluster(startup_nodes=[ClusterNode(*node) for node in nodes])

printing = threading.Lock()


def work(worker):
    for i in itertools.count():
        key = f"{prefix}:{worker}:{i % KEYS_PER_WORKER}"
        try:
            outcome = client.incr(key)
        except Exception as error:
            outcome = repr(error)
        with printing:
            print(json.dumps([key, outcome]), flush=True)
        time.sleep(THINK_SECONDS)


for worker in range(WORKERS):
    threading.Thread(target=work, args=(worker,), daemon=True).start()
sys.stdin.read()
