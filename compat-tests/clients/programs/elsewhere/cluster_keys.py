"""One cluster client of redis-py. For each line of input it lists and counts all keys, and prints a line of JSON."""
import json
import logging
import sys

from redis import Redis
from redis.cluster import ClusterNode, RedisCluster

logging.disable()
port, *hosts = sys.argv[1:]
# redis-py 4.3 fails to ask for a new map when a startup node has no connection of its own
nodes = [ClusterNode(host, int(port), redis_connection=Redis(host, int(port), decode_responses=True)) for host in hosts]
client = RedisCluster(startup_nodes=nodes, dynamic_startup_nodes=False, decode_responses=True)
print(len(client.get_primaries()), flush=True)
for _ in sys.stdin:
    try:
        seen = {
            "count": client.dbsize(target_nodes="primaries"),
            "listed": client.keys(target_nodes="primaries"),
            "scanned": list(client.scan_iter(count=100)),
        }
    except Exception as error:
        seen = {"error": repr(error)}
    print(json.dumps(seen), flush=True)
