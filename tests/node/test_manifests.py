"""What `dkv export` and `dkv import` need in the image and in the pod."""

import re

import yaml

import support


def test_the_pod_has_a_temporary_directory_on_a_disk():
    objects = yaml.safe_load_all((support.ROOT / "node/kubernetes.yaml").read_text())
    (pod,) = (one["spec"]["template"]["spec"] for one in objects if one["kind"] == "StatefulSet")
    (container,) = pod["containers"]
    (path,) = (one["value"] for one in container["env"] if one["name"] == "TMPDIR")
    (mount,) = (one for one in container["volumeMounts"] if one["mountPath"] == path)
    assert not mount.get("readOnly") and {"name": mount["name"], "emptyDir": {}} in pod["volumes"]


def test_the_image_can_back_up_and_import_from_redis():
    (install,) = re.findall("pip install.*", (support.ROOT / "node/Containerfile").read_text())
    assert install.endswith('[backup,redis]"')
    assert '\nredis = ["redis' in (support.ROOT / "pyproject.toml").read_text()
