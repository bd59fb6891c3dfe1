"""RQ: a queue of functions, of which one waits for another and one fails; a worker does them and ends."""

import json
import os

from redis import Redis
from rq import Queue, Retry, Worker
from rq.registry import FailedJobRegistry, FinishedJobRegistry

JOBS = 30


def add(a, b):
    return a + b


def fail():
    raise ValueError("as it is meant to")


def main():
    # the worker imports the functions by their module's name
    import rq_jobs

    connection = Redis.from_url(os.environ["SERVER_URL"])
    queue = Queue("work", connection=connection)
    jobs = [queue.enqueue(rq_jobs.add, i, 1) for i in range(JOBS)]
    behind = queue.enqueue(rq_jobs.add, 5, 5, depends_on=jobs[-1])
    failing = queue.enqueue(rq_jobs.fail, retry=Retry(max=2))
    Worker([queue], connection=connection).work(burst=True, logging_level="CRITICAL")
    print(
        json.dumps(
            {
                "results": [job.result for job in jobs],
                "behind": behind.result,
                "failing": failing.get_status(),
                "failed": len(FailedJobRegistry("work", connection=connection)),
                "finished": len(FinishedJobRegistry("work", connection=connection)),
            }
        )
    )


if __name__ == "__main__":
    main()
