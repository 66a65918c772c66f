"""The registries that Roadstead and skopeo are compared on."""

import re
from ssl import TLSVersion

from issue import ALGORITHM, AUTHORITY, KEY, NAMES, Certificate, encode, fields
from server import IMAGE, Case

TLS_1_2 = {"maximum_version": TLSVersion.TLSv1_2}
PSS = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"
UNKNOWN = "UnknownIssuer"
WRONG_NAME = "not valid for name"
WRONG_SIGNATURE = "a signature is wrong, or by an RSA key outside"
UNSUPPORTED = "algorithm that is not supported"


def root(*extensions: str, **options) -> Certificate:
    return Certificate("root", AUTHORITY, *extensions, **options)


def leaf(by: Certificate | None, *extensions: str, **options) -> Certificate:
    return Certificate("server", NAMES, *extensions, by=by, **options)


def below(title: str, authority: Certificate, error: str | None = None, options: str = "", **case) -> Case:
    return Case(title, [leaf(authority, options=options)], [authority], error, **case)


def own_authority():
    def case(title: str, certificate: Certificate, error: str | None = None) -> Case:
        return Case(f"self-signed: {title}", [certificate], [certificate], error)

    yield case("marked as an authority", leaf(None, AUTHORITY, kind="2048"))
    yield case("marked as no authority", leaf(None, "basicConstraints=CA:FALSE"))
    yield case("with SHA-1", leaf(None, AUTHORITY, options="-sha1"))
    yield case("for another name", Certificate("server", AUTHORITY, "subjectAltName=IP:127.0.0.2"), WRONG_NAME)
    yield case("with a common name only", Certificate("127.0.0.1", AUTHORITY), WRONG_NAME)
    yield case("expired", leaf(None, AUTHORITY).valid("01", "02"), "has expired")
    yield case("not valid yet", leaf(None, AUTHORITY).valid("2100", "2101"), "not valid yet")
    yield case("for clients", leaf(None, AUTHORITY, "extendedKeyUsage=clientAuth"), "not for servers")
    yield Case("self-signed: not configured", [leaf(None, AUTHORITY)], [root()], UNKNOWN)
    yield Case("self-signed: another key", [leaf(None, AUTHORITY)], [leaf(None, AUTHORITY, kind="P-384")], UNKNOWN)
    alone = leaf(root())
    yield Case("configured without its authority", [alone], [alone])


def algorithms():
    usual = root()
    for kind in "P-256", "P-384", "P-521", "2048":
        authority = root(kind=kind)
        for digest in "sha256", "sha384", "sha512":
            yield below(f"authority {kind} with {digest}", authority, options=f"-{digest}")
    for digest in "sha256", "sha512":
        yield below(f"authority 2048 with PSS and {digest}", root(kind="2048"), options=f"-{digest} {PSS}")
    yield below("authority ed25519", root(kind="ed25519"))
    for kind in "512", "1024", "8200":
        yield below(f"authority {kind}", root(kind=kind), WRONG_SIGNATURE, is_as_skopeo=False)
    for kind in "P-256", "P-384", "P-521", "2048":
        # A signature of another key of the same kind.
        forged = Certificate("forger", AUTHORITY, kind=kind, options="-subj /CN=root")
        yield Case(f"authority {kind} forged", [leaf(forged, options="-sha512")], [root(kind=kind)], WRONG_SIGNATURE)
    for kind in "P-384", "P-521", "ed25519", "2048":
        yield Case(f"server {kind}", [leaf(usual, kind=kind)], [usual])
        yield Case(f"server {kind} with TLS 1.2", [leaf(usual, kind=kind)], [usual], tls=TLS_1_2)
    yield Case("server 1024", [leaf(usual, kind="1024")], [usual], "an RSA key needs 2048", is_as_skopeo=False)
    yield below("key exchange on P-521", usual, tls={"set_ecdh_curve": "secp521r1"})
    yield below("key exchange on P-521 with TLS 1.2", usual, tls={"set_ecdh_curve": "secp521r1", **TLS_1_2})
    rsa = root(kind="2048")
    without_null = leaf(rsa).changed(ALGORITHM, lambda field: encode(0x30, fields(field)[0]))
    yield Case("RSA without NULL in its identifier", [without_null], [rsa])
    for digest in "sha1", "md5":
        yield below(f"signed with {digest}", rsa, UNSUPPORTED, f"-{digest}")
    yield below("authority on a Brainpool curve", root(kind="brainpoolP256r1"), UNSUPPORTED)
    yield below("authority P-224", root(kind="P-224"), UNSUPPORTED, is_as_skopeo=False)
    for title, tls in [
        ("only CBC", {"set_ciphers": "ECDHE-RSA-AES128-SHA", **TLS_1_2}),
        ("only RSA key exchange", {"set_ciphers": "AES128-GCM-SHA256", **TLS_1_2}),
        ("only TLS 1.1", {"minimum_version": TLSVersion.TLSv1, "maximum_version": TLSVersion.TLSv1_1}),
    ]:
        yield Case(title, [leaf(usual, kind="2048")], [usual], "has to offer TLS 1.3", is_as_skopeo=False, tls=tls)


def authorities():
    yield below("authority of version 1", Certificate("root"))
    yield below("authority self-signed with MD5", root(kind="2048", options="-md5"))
    yield below("authority with the serial number 0", root(options="-set_serial 0"))
    yield below("authority with a negative serial number", root(options="-set_serial -5"), is_as_skopeo=False)
    yield below("authority with a long serial number", root(options="-set_serial 0x" + "7f" * 30), "cannot be parsed", is_as_skopeo=False)
    yield below("authority from 1970 to 9999", root().valid("70", "9999"))
    yield below("authority from 1950", root().valid("50", "9999"), "cannot be parsed", is_as_skopeo=False)
    unique = root().changed(KEY, lambda key: key + encode(0x82, b"\0id"))
    yield below("authority with a unique identifier", unique, UNKNOWN, is_as_skopeo=False)
    yield below("authority with a path length of 1000", Certificate("root", AUTHORITY + ",pathlen:1000"), "BadDer", is_as_skopeo=False)
    yield below("authority expired", root().valid("01", "02"), "has expired")
    yield below("authority marked as none", Certificate("root", "basicConstraints=CA:FALSE"), "may not sign")
    yield below("authority without basic constraints", Certificate("root", "keyUsage=keyCertSign"), "may not sign")
    yield below("authority without keyCertSign", root("keyUsage=digitalSignature"), "may not sign")
    yield below("authority for clients", root("extendedKeyUsage=clientAuth"), "not for servers")
    yield below("authority with an unknown critical extension", root("1.2.3.4=critical,DER:0500"), "critical extension")
    constrained = "nameConstraints=critical,"
    yield below("authority for these names", root(constrained + "permitted;DNS:localhost,permitted;IP:127.0.0.0/255.0.0.0"))
    yield below("authority for some mail addresses", root(constrained + "permitted;email:example.com"))
    yield below("authority for other domains", root(constrained + "permitted;DNS:example.com"), "nameConstraints")
    yield below("authority not for this network", root(constrained + "excluded;IP:127.0.0.0/255.0.0.0"), "nameConstraints")
    directory = root("nameConstraints=permitted;dirName:name", "[name]", "O=example")
    yield below("authority for a directory name", directory, "nameConstraints", is_as_skopeo=False)
    renewed = root()
    yield Case("authority expired and renewed", [leaf(renewed)], [root().valid("01", "02"), renewed])


def chains():
    top = root()

    def server(title: str, certificate: Certificate, error: str | None = None, **case) -> Case:
        return Case(f"server {title}", [certificate], [top], error, **case)

    def through(title: str, middle: Certificate, error: str | None = None, trusted: Certificate = top) -> Case:
        return Case(f"intermediate {title}", [leaf(middle), middle], [trusted], error)

    yield server("marked as an authority", leaf(top, AUTHORITY), "marked as an authority", is_as_skopeo=False)
    yield server("for any purpose", leaf(top, "extendedKeyUsage=anyExtendedKeyUsage"), "not for servers", is_as_skopeo=False)
    yield server("with critical policies", leaf(top, "certificatePolicies=critical,1.2.3.4"), "critical extension", is_as_skopeo=False)
    yield server("since the year 1", leaf(top).valid("0001", "2100"), "before 1970", is_as_skopeo=False)
    yield server("with odd other names", Certificate("server", "subjectAltName=DNS:a_b:5000,DNS:*,IP:127.0.0.1", by=top))
    yield server("for another name", Certificate("server", "subjectAltName=DNS:example.com", by=top), WRONG_NAME)
    yield server("with its address as a domain", Certificate("server", "subjectAltName=DNS:127.0.0.1", by=top), WRONG_NAME)
    yield server("of version 1", Certificate("127.0.0.1", by=top), "version 1")
    yield server("expired", leaf(top).valid("01", "02"), "has expired")
    yield server("expired before 1970", leaf(top).valid("50", "60"), "before 1970")
    yield server("for clients", leaf(top, "extendedKeyUsage=clientAuth"), "not for servers")
    yield server("with an unknown critical extension", leaf(top, "1.2.3.4=critical,DER:0500"), "critical extension")
    middle = Certificate("middle", AUTHORITY, by=top)
    yield through("as usual", middle)
    yield through("configured", middle, trusted=middle)
    yield through("P-521", Certificate("middle", AUTHORITY, by=top, kind="P-521"))
    yield Case("intermediate after other certificates", [leaf(middle), top, Certificate("other"), middle], [top])
    yield Case("intermediate missing", [leaf(middle)], [top], UNKNOWN)
    yield Case("authority sent but not configured", [leaf(top), top], [Certificate("other", AUTHORITY)], UNKNOWN)
    yield through("expired", Certificate("middle", AUTHORITY, by=top).valid("01", "02"), "has expired")
    yield through("marked as no authority", Certificate("middle", "basicConstraints=CA:FALSE", by=top), "may not sign")
    yield through("without basic constraints", Certificate("middle", NAMES, by=top), "may not sign")
    yield through("of version 1", Certificate("middle", by=top), "version 1")
    yield through("for clients", Certificate("middle", AUTHORITY, "extendedKeyUsage=clientAuth", by=top), "not for servers")
    yield through("within the path length", middle, trusted=Certificate("root", AUTHORITY + ",pathlen:1"))
    yield through("beyond the path length", middle, "pathlen", trusted=Certificate("root", AUTHORITY + ",pathlen:0"))


def responses():
    top = root()
    chain = [leaf(top)]

    def replacing(title: str, old: bytes, new: bytes, error: str | None = None, **case) -> Case:
        return Case(title, chain, [top], error, rewrite=lambda response: re.sub(old, new, response), **case)

    def adding(title: str, line: bytes, error: str | None = None, **case) -> Case:
        return replacing(f"header {title}", b"Connection:", line + b"\r\nConnection:", error, **case)

    yield adding("folded", b"X-Note: one\r\n\ttwo")
    yield adding("with a space before the colon", b"X-Note : one")
    yield adding("with a space in its name", b"X Note: one")
    yield adding("without a name", b": one", is_as_skopeo=False)
    yield adding("in Latin-1", b"X-Note: gr\xfcn")
    yield adding("without a colon", b"note", is_as_skopeo=False)
    yield adding("500 times", b"\r\n".join([b"X-Note: one"] * 500))
    yield adding("of 100 kB", b"X-Note: " + b"x" * 100_000)
    yield replacing("lines that end with LF", b"\r\n", b"\n")
    yield replacing("status without a reason", b"200 OK", b"200")
    yield replacing("status with a reason in Latin-1", b"200 OK", b"200 \xe9")
    yield replacing("status of HTTP/1.0", b"HTTP/1.1", b"HTTP/1.0")
    yield replacing("status after 103", b"^HTTP", b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP")
    yield replacing("status after two spaces", b"1.1 ", b"1.1  ", "has to begin like", is_as_skopeo=False)
    yield replacing("status of HTTP/2.0", b"HTTP/1.1", b"HTTP/2.0", "has to begin like", is_as_skopeo=False)
    yield replacing("length twice", rb"(Content-Length: \d+\r\n)", rb"\1\1")
    yield replacing("length folded", b"Content-Length: ", b"Content-Length:\r\n ")
    yield replacing("length missing", rb"Content-Length: \d+\r\n", b"")
    yield replacing("length contradicted", b"Content-Length", b"Content-Length: 1\r\nContent-Length", "content-length")
    yield replacing("length beyond the body", b"Content-Length: ", b"Content-Length: 1", "body")

    def chunked(match: re.Match) -> bytes:
        chunks = b"%x;note=1\r\n%s\r\n0\r\nX-Note: one\r\n\r\n" % (len(match[1]), match[1]) if match[1] else b""
        return b"Transfer-Encoding: Chunked\r\n\r\n" + chunks

    yield replacing("chunks with extensions and a trailer", rb"Content-Length: \d+\r\n\r\n(.*)", chunked)
    for title, kind in [
        ("with parameters", IMAGE + b' ;charset="utf-8";'),
        ("folded", b"\r\n " + IMAGE + b";\r\n\tcharset=utf-8"),
        ("in capitals", IMAGE.upper()),
        ("in UTF-8", IMAGE + '; note="grün"'.encode()),
        ("twice", IMAGE + b"\r\nContent-Type: text/plain"),
    ]:
        yield replacing(f"Content-Type {title}", b"(?<=: )" + re.escape(IMAGE) + b"(?=\r)", kind)
    for title, challenge in [
        ("in lower case", b'bearer REALM="https://HOST/token"'),
        ("folded", b'Bearer\r\n realm="https://HOST/token",\r\n\tservice="registry"'),
        ("in UTF-8", 'Bearer realm="https://HOST/token",service="Bücherei"'.encode()),
        ("in Latin-1", b'Bearer realm="https://HOST/token",note="gr\xfcn"'),
        ("with an open quote", b'Bearer realm="https://HOST/token",service="registry'),
        ("with semicolons", b'Bearer realm="https://HOST/token"; service="registry"'),
        ("after another scheme", b'Negotiate\r\nWWW-Authenticate: Bearer realm="https://HOST/token"'),
    ]:
        yield Case(f"WWW-Authenticate {title}", chain, [top], challenge=challenge)
    for title, location in [
        ("relative", b"../moved"),
        ("without a scheme", b"//HOST/moved"),
        ("in capitals", b"HTTPS://HOST/moved"),
        ("folded", b"\r\n /moved"),
        ("with spaces and brackets", b"/moved/a b?c=[d]|{e}#f"),
        ("in UTF-8", "/moved/grün".encode()),
        ("in Latin-1", b"/moved/gr\xfcn"),
    ]:
        yield Case(f"Location {title}", chain, [top], location=location)
    for title, link in [
        ("without quotes", b"<?last=1>;rel=next"),
        ("with single quotes", b"<?last=1>; rel='next'"),
        ("without a relation", b"<?last=1>"),
        ("without brackets", b'?last=1; rel="next"'),
        ("folded", b'<?last=1>;\r\n rel="next"'),
        ("in UTF-8", '<?last=1>; rel="next"; title="Nächste"'.encode()),
    ]:
        yield Case(f"Link {title}", chain, [top], link=link)


def all_cases():
    for group in own_authority, algorithms, authorities, chains, responses:
        yield from group()
