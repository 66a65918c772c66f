"""Creates keys and certificates with openssl, in the current directory."""

import functools
import itertools
import ssl
import subprocess
from pathlib import Path

NAMES = "subjectAltName=IP:127.0.0.1,DNS:localhost"
AUTHORITY = "basicConstraints=critical,CA:TRUE"
# Positions in the signed part of a certificate.
ALGORITHM, VALIDITY, KEY = 2, 4, 6

numbers = itertools.count(1)


def openssl(*arguments, stdin: bytes = b"") -> bytes:
    result = subprocess.run(["openssl", *map(str, arguments)], input=stdin, capture_output=True)
    assert result.returncode == 0, result.stderr.decode()
    return result.stdout


@functools.cache
def key(kind: str, role: str) -> Path:
    """`kind` is a curve, `ed25519`, or the bits of an RSA key. Each role has a key of its own."""
    if kind.isdigit():
        # More primes are found sooner, and the public key looks the same.
        primes = 5 if int(kind) >= 8192 else 3 if int(kind) >= 1024 else 2
        options = ["RSA", "-pkeyopt", f"rsa_keygen_bits:{kind}", "-pkeyopt", f"rsa_keygen_primes:{primes}"]
    else:
        options = [kind] if kind == "ed25519" else ["EC", "-pkeyopt", f"ec_paramgen_curve:{kind}"]
    path = Path(f"{role}-{kind}.key").absolute()
    openssl("genpkey", "-algorithm", *options, "-out", path)
    return path


def encode(tag: int, content: bytes) -> bytes:
    size = len(content).to_bytes(2, "big").lstrip(b"\0") or b"\0"
    return bytes([tag]) + (size if len(content) < 128 else bytes([128 + len(size)]) + size) + content


def fields(der: bytes) -> list[bytes]:
    """The elements of a DER sequence."""

    def header(data: bytes) -> tuple[int, int]:
        return (2, data[1]) if data[1] < 128 else (data[1] - 126, int.from_bytes(data[2 : data[1] - 126], "big"))

    found, rest = [], der[header(der)[0] :]
    while rest:
        end = sum(header(rest))
        found.append(rest[:end])
        rest = rest[end:]
    return found


class Certificate:
    """Self-signed without `by`, and of version 1 without extensions."""

    def __init__(self, role: str, *extensions: str, by=None, kind: str = "P-256", options: str = ""):
        self.key = key(kind, role)
        self.signer = by.key if by else self.key
        self.path = Path(f"{next(numbers)}.pem").absolute()
        signer = ["-force_pubkey", public_key(self.key), "-CA", by.path, "-CAkey", by.key] if by else ["-key", self.key]
        listed = ["-extfile", "/dev/stdin"] if extensions else []
        arguments = ["-new", "-subj", f"/CN={role}", "-days", 2, *signer, *listed, *options.split(), "-out", self.path]
        openssl("x509", *arguments, stdin="\n".join(extensions).encode())

    @property
    def pem(self) -> str:
        return self.path.read_text()

    def changed(self, position: int, change) -> "Certificate":
        """Replaces a field with what openssl would not write, and signs again with SHA-256."""
        parts = fields(fields(ssl.PEM_cert_to_DER_cert(self.pem))[0])
        parts[position] = change(parts[position])
        signed = encode(0x30, b"".join(parts))
        signature = encode(0x03, b"\0" + openssl("dgst", "-sha256", "-sign", self.signer, stdin=signed))
        self.path.write_text(ssl.DER_cert_to_PEM_cert(encode(0x30, signed + parts[ALGORITHM] + signature)))
        return self

    def valid(self, start: str, end: str) -> "Certificate":
        """From one year to another. Two digits are a UTCTime, and four a GeneralizedTime."""
        times = [encode(0x17 if len(year) == 2 else 0x18, f"{year}0101000000Z".encode()) for year in (start, end)]
        return self.changed(VALIDITY, lambda _: encode(0x30, b"".join(times)))


@functools.cache
def public_key(private: Path) -> Path:
    openssl("pkey", "-in", private, "-pubout", "-out", private.with_suffix(".public"))
    return private.with_suffix(".public")
