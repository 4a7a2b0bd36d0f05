"""Uses Django's cache, and ends at the first error."""

import os
import time

from django.core.cache import cache
from turns import finish

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
while True:
    cache.set("sent", time.time())
    finish(cache.get("sent"))
    time.sleep(0.1)
