"""Huey: tasks with results, one that is scheduled and one that is tried again. A consumer runs in this process."""

import json
import os

from huey import RedisHuey

huey = RedisHuey(url=os.environ["SERVER_URL"])
failures = [ValueError("as it is meant to")]


@huey.task()
@huey.lock_task("adding")
def add(a, b):
    return a + b


@huey.task(retries=1)
def flaky():
    if failures:
        raise failures.pop()
    huey.put("retried", True)


huey.create_consumer(workers=1, periodic=False).start()
results = [add(i, 1) for i in range(20)] + [add.schedule((5, 5), delay=1)]
flaky()
done = sum(result.get(blocking=True, timeout=60) for result in results)
print(json.dumps({"sum": done, "retried": huey.get("retried"), "waiting": huey.pending_count()}), flush=True)
os._exit(0)
