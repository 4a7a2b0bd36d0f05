"""Comments, messages and documents avoid phrases that readers have stumbled over."""

import re
from pathlib import Path

import support

FILES = ("*.c", "*.h", "*.py", "*.pyi", "*.proto", "*.md", "*.8", "*.yaml", "*.mk", "Makefile")
# Each phrase as a regular expression, with a plain replacement.
AVOIDED = {
    "for want of": "because there is no ...",
    "in vain": "without success",
    "under way": "in flight (a request or message), running (work)",
    "on (its|their) way": "in flight",
    "of (its|their) own accord": "automatically",
    "(say|says|said|saying) so": "name what is reported, or which option must be set",
    "((operator's|own) word|the word of)": "declare-lost (of an operator), answer (of a node)",
    "anew": "again",
    "whoever": "name it: the node, the client, the caller",
    "(befall|befalls|befell|befallen)": "happen to",
    "(can|cannot|to) be had": "is available",
    "greets": "sends HELLO to",
    "(is|are|was|were) told(?! apart)": "receives, learns",
}
GAP = r"[\s*/#]+"  # between two words, also at the end of a comment's line


def test_only_plain_phrases_are_used():
    patterns = {
        re.compile(rf"\b{phrase.replace(' ', GAP)}\b", re.IGNORECASE): plain
        for phrase, plain in AVOIDED.items()
    }
    any_phrase = re.compile(rf"\b(?:{'|'.join(AVOIDED).replace(' ', GAP)})\b")
    wrong = []
    for path in support.project_files(*FILES):
        if path == Path(__file__):
            continue
        text = path.read_text()
        if not any_phrase.search(text.lower()):  # one pass is enough for most files
            continue
        for pattern, plain in patterns.items():
            for found in pattern.finditer(text):
                line = text.count("\n", 0, found.start()) + 1
                phrase = re.sub(GAP, " ", found[0])
                wrong.append(f'{path.relative_to(support.ROOT)}:{line}: "{phrase}": {plain}')
    assert not wrong, "\n".join(["write instead:", *wrong])
