"""pod_images.py BUSYBOX_ARCHIVE DIR: writes variants of the busybox image that have more accounts and other configurations."""

import gzip
import io
import json
import subprocess
import sys
import tarfile
from pathlib import Path
from typing import Any

PACK = Path(__file__).parents[2] / "scripts/images/pack.py"
PATH = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

CONFIGS: dict[str, dict[str, Any]] = {
    "plain": {"Env": [PATH]},
    "bare": {},
    "named-user": {"Env": [PATH, "FROM_IMAGE=image", "A=image"], "User": "app", "WorkingDir": "/image"},
    "numeric-user": {"Env": [PATH, "HOME=/from/image"], "User": "1000:50", "WorkingDir": "/not/in/image"},
    "unlisted-user": {"Env": [PATH], "User": "4321"},
    "entrypoint": {"Env": [PATH], "Entrypoint": ["sh", "/test/pod_report.sh"], "Cmd": ["from", "$(A)"], "StopSignal": "SIGUSR1"},
    "reset-entrypoint": {"Env": [PATH], "Entrypoint": [""], "Cmd": ["sh", "/test/pod_report.sh"]},
    "volume": {"Env": [PATH], "Volumes": {"/image": {}}},
}

FILES = {
    "etc/passwd": "root:x:0:0:root:/root:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh\nnobody:x:65534:65534::/home:/bin/sh\n",
    "etc/group": "root:x:0:\nwheel:x:10:root\nstaff:x:50:app\naudio:x:60:other,app\napp:x:1001:\nnogroup:x:65534:\n",
    "image/file": "from the image\n",
    "image/absent/../other": "its name steps back\n",
}


def image_name(variant: str) -> str:
    return f"raftsman.local/{variant}:1"


def read_layer(archive_path: Path) -> bytes:
    with tarfile.open(archive_path) as archive:
        blobs = [file.read() for member in archive if (file := archive.extractfile(member))]

    return gzip.decompress(max(blobs, key=len))


def write_layer(path: Path, base: bytes) -> None:
    with tarfile.open(fileobj=io.BytesIO(base)) as source, tarfile.open(path, "w") as layer:
        for member in source:
            if member.name.removeprefix("./") not in FILES:
                layer.addfile(member, source.extractfile(member) if member.isfile() else None)

        directory = tarfile.TarInfo("image")
        directory.type = tarfile.DIRTYPE
        directory.mode = 0o775
        directory.uid = 1000
        layer.addfile(directory)

        for name, text in FILES.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(text)
            layer.addfile(entry, io.BytesIO(text.encode()))


def main(busybox: Path, directory: Path) -> None:
    directory.mkdir()
    layer = directory / "layer"
    write_layer(layer, read_layer(busybox))

    for variant, config in CONFIGS.items():
        description = json.dumps({"names": [image_name(variant)], "config": config})
        subprocess.run([sys.executable, PACK, layer, directory / f"{variant}.tar", "0"], input=description.encode(), check=True)


if __name__ == "__main__":
    main(Path(sys.argv[1]), Path(sys.argv[2]))
