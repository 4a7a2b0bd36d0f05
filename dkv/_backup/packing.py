"""Copies the small files of a chain into packs, so that readers need few requests.

The files stay: creating a list is what commits a step, and dkv 0.5.0 knows no packs. Packing
copies bytes, so it needs no secret key.
"""

import contextlib

from dkv._backup import files
from dkv._backup.chains import Chain, Progress, list_name, pack_name, spans, step_name


class Packer:
    """Writes the packs that one chain lacks."""

    def __init__(self, chain: Chain) -> None:
        self.chain, self._present = chain, set(chain.packs())

    def catch_up(self, steps: int, progress: Progress) -> None:
        """Packs a chain that has this many steps. Raises `DamageError`."""
        for span in spans(steps):
            names = pack_name(span, "data"), pack_name(span, "lists")
            if span[-1] <= steps and not self._present.issuperset(names):
                progress("packing", span[-1] / steps, 0)
                for name, members in zip(names, self._small_files(span), strict=True):
                    with contextlib.suppress(FileExistsError):
                        path = f"{self.chain.folder}/{name}"
                        self.chain.target.create(path, files.encode_pack(members))
                self._present.update(names)

    def _small_files(self, span: range) -> tuple[dict[str, bytes], dict[str, bytes]]:
        chain = self.chain
        sizes = chain.files(step_name(span.start), step_name(span.stop))
        found = self._fetch({name: sizes.get(name, 0) for name in map(list_name, span)})
        heads = {}
        for name, content in found.items():
            if (head := chain.decoded(name, content).head).data:
                heads[head.data] = head
        data = self._fetch({name: head.data_size for name, head in heads.items()})
        return (
            {name: chain.checked(heads[name], content) for name, content in data.items()},
            {name: content for name, content in found.items() if content},
        )

    def _fetch(self, sizes: dict[str, int]) -> dict[str, bytes | None]:
        small = [name for name, size in sizes.items() if size <= files.SMALL]
        wanted = ((name, self.chain.written.get(name, sizes[name])) for name in small)
        return dict(zip(small, self.chain.read_many(wanted), strict=True))
