"""What a Celery worker does, and a program that has it done: the broker and the results are in one server."""

import json
import os
import time

from celery import Celery, chain, chord

URL = os.environ["SERVER_URL"]
# as the program that has them done, too, the tasks have this module's name
app = Celery("celery_tasks", broker=URL, backend=URL)
app.conf.task_acks_late = True


@app.task
def add(a, b):
    return a + b


@app.task
def total(numbers):
    return sum(numbers)


@app.task
def slow_echo(value):
    """Ends after its caller has looked for a stored result, so that the caller depends on the published one."""
    time.sleep(0.05)
    return value


@app.task(bind=True, max_retries=3)
def flaky(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    return self.request.retries


def main():
    def get(result):
        return result.get(timeout=60)

    results = [add.delay(i, i) for i in range(50)]
    print(
        json.dumps(
            {
                "tasks": [get(result) for result in results],
                "chord": get(chord([add.s(i, 1) for i in range(10)])(total.s())),
                "chain": get(chain(add.s(1, 2), add.s(3))()),
                "later": get(add.apply_async((1, 1), countdown=0.5)),
                "flaky": get(flaky.delay()),
            }
        )
    )


if __name__ == "__main__":
    main()
