"""django-cacheops: many queries are cached, and a change of one row has a script drop all that depend on it."""

import json
import os

import django
from django.conf import settings

QUERIES = 100

settings.configure(
    INSTALLED_APPS=["django.contrib.contenttypes", "cacheops"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    CACHEOPS_REDIS=os.environ["SERVER_URL"],
    CACHEOPS={"shop.*": {"ops": "all", "timeout": 600}},
)
django.setup()

from cacheops.redis import redis_client
from django.db import connection, models


class Shoe(models.Model):
    price = models.IntegerField()

    class Meta:
        app_label = "shop"


def main():
    with connection.schema_editor() as editor:
        editor.create_model(Shoe)
    shoe = Shoe.objects.create(price=1000)
    for least in range(QUERIES):
        list(Shoe.objects.filter(price__gt=least))
    cached = len(redis_client.keys("q:*"))
    shoe.price = 2000
    shoe.save()
    left = len(redis_client.keys("q:*"))
    print(json.dumps({"cached": cached, "left": left, "price": list(Shoe.objects.filter(price__gt=0))[0].price}))


main()
