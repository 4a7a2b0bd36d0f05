"""What `dkv backup` and `dkv import` need in the image."""

import re

import support


def test_the_image_can_back_up_and_import_from_redis():
    (install,) = re.findall("pip install.*", (support.ROOT / "node/Containerfile").read_text())
    assert install.endswith('[backup,redis]"')
    assert '\nredis = ["redis' in (support.ROOT / "pyproject.toml").read_text()
