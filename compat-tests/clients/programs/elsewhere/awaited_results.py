"""Awaits one result after another until its input ends. Neither way of waiting reads the reply of SUBSCRIBE first."""

import itertools
import os
import select
import sys
import time

import redis

TIMEOUT_SECONDS = 20
REST_SECONDS = 0.01
server = redis.Redis.from_url(os.environ["SERVER_URL"])
subscriber = server.pubsub(ignore_subscribe_messages=True)


def from_task(number):
    from celery_tasks import slow_echo

    return slow_echo.delay(number).get(timeout=TIMEOUT_SECONDS)


def from_channel(number):
    channel = f"result:{number}"
    subscriber.subscribe(channel)
    # PUBLISH uses another connection, so it may overtake SUBSCRIBE on any server. It then counts no receiver.
    while server.publish(channel, number) == 0:
        time.sleep(REST_SECONDS)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        if message := subscriber.get_message(timeout=1):
            subscriber.unsubscribe(channel)
            return int(message["data"])
    raise TimeoutError(f"PUBLISH has counted a receiver on {channel}, but the message has not arrived")


def main():
    await_result = {"celery": from_task, "redis": from_channel}[sys.argv[1]]
    for number in itertools.count():
        result = await_result(number)
        assert result == number, f"expected {number}, but got {result}"
        print(f"result {number} has arrived", flush=True)
        if select.select([sys.stdin], [], [], REST_SECONDS)[0]:
            return


if __name__ == "__main__":
    main()
