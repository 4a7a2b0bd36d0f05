"""A key is its bytes and its database. The compiler does not notice if a copy lacks the second."""

import re

import support

FOLDERS = ("store", "replica", "heal", "coordinator", "transaction", "watch", "node", "wire")
FOLDERS += ("client", "redis", "plain", "host", "snapshot", "pubsub")
# The innermost braces around `.key =`, whose fields may have braces of their own.
INITIALISER = re.compile(r"\{(?:[^{};]|\{[^{};]*\})*?\.key = (?:[^{};]|\{[^{};]*\})*\}")
# Fields of the log and of protobuf have a `key`, too. Commands need only the bytes.
OTHER_KEY = re.compile(r'\.key = ("|key, \.(number|text) =|\(number_\))|dkv_context')
# Functions whose result gets its database a moment later.
EXCEPTIONS = ("decode_fields", "dkv_redis_is_plain")


def test_whoever_names_a_key_names_its_database():
    wrong, checked = [], 0
    for path in support.project_files(*(f"{support.c_folder(name)}/*.c" for name in FOLDERS)):
        text = path.read_text()
        for found in INITIALISER.finditer(text):
            before = text[: found.start()]
            functions = re.findall(r"^\w.*?(\w+)\(", before, re.MULTILINE)
            statement = before.rpartition("\n")[2] + found[0]
            if OTHER_KEY.search(statement) or (functions and functions[-1] in EXCEPTIONS):
                continue
            checked += 1
            if ".database =" not in statement:
                wrong.append(f"{path.parent.name}/{path.name}:{len(before.splitlines())}")
    assert checked > 10
    assert not wrong, "\n".join(wrong)
