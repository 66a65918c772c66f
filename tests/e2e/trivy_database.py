"""Writes a database for Trivy, in which the package `demo` of Alpine 3.20 has the given vulnerabilities.

    trivy_database.py CACHE_DIRECTORY [CVE...]

The file has the format of bbolt (https://github.com/etcd-io/bbolt), with all buckets inline in the root page.
"""

import json
import struct
import sys
from pathlib import Path

PAGE = 4096
META, FREE_LIST, LEAF = 0x04, 0x10, 0x02


def header(number, kind, count=0):
    return struct.pack("<QHHI", number, kind, count, 0)


def leaf(number, bucket):
    """A dictionary is a bucket, and a string is a value."""
    elements, data = b"", b""
    for index, (key, value) in enumerate(sorted(bucket.items())):
        is_bucket = isinstance(value, dict)
        value = bytes(16) + leaf(0, value) if is_bucket else value.encode()
        elements += struct.pack("<IIII", is_bucket, 16 * (len(bucket) - index) + len(data), len(key), len(value))
        data += key.encode() + value
    return header(number, LEAF, len(bucket)) + elements + data


def meta(number):
    fields = struct.pack("<IIIIQQQQQ", 0xED0CDAED, 2, PAGE, 0, 3, 0, 2, 4, number)
    checksum = 0xCBF29CE484222325  # FNV-1a
    for byte in fields:
        checksum = (checksum ^ byte) * 0x100000001B3 % 2**64
    return header(number, META) + fields + struct.pack("<Q", checksum)


directory, names = Path(sys.argv[1]) / "db", sys.argv[2:]
root = {
    "alpine 3.20": {"demo": {name: json.dumps({"FixedVersion": "2.0-r0"}) for name in names}},
    "vulnerability": {name: json.dumps({"Title": name, "Severity": "CRITICAL"}) for name in names},
}
directory.mkdir(parents=True, exist_ok=True)
(directory / "new").write_bytes(b"".join(page.ljust(PAGE, b"\0") for page in (meta(0), meta(1), header(2, FREE_LIST), leaf(3, root))))
(directory / "new").replace(directory / "trivy.db")
dates = {"NextUpdate": "2100-01-01T00:00:00Z", "UpdatedAt": "2026-01-01T00:00:00Z", "DownloadedAt": "2026-01-01T00:00:00Z"}
(directory / "metadata.json").write_text(json.dumps({"Version": 2} | dates))
