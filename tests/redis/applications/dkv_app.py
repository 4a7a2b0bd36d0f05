"""Lists as queues, with dkv's client at quorum. It ends at the first error."""

import itertools
import time
from pathlib import Path

from turns import finish

import dkv

with dkv.connect(Path("addresses").read_text(), write="quorum") as client:
    for number in itertools.cycle(range(20)):  # so many keys involve every node
        jobs, sent = client.list(f"jobs:{number}", codec="json"), time.time()
        client.put(f"latest:{number}", str(sent))
        jobs.append(sent)
        finish(sent, "confirmed")
        finish(jobs.popleft(timeout=5))
        time.sleep(0.02)
