"""TLS in front of a test's server, by OpenSSL: rustls cannot offer the old and odd algorithms. Prints its port.

Arguments: the chain, its key, the port of the server, and Python statements that change the SSLContext `tls`.
"""

import contextlib
import socket
import ssl
import sys
import threading

chain, key, port, changes = sys.argv[1:]
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.set_ciphers("DEFAULT:@SECLEVEL=0")
tls.load_cert_chain(chain, key)
exec(changes)


def serve(plain):
    # Python closes a connection without the alert of TLS, as some registries do.
    with contextlib.suppress(OSError), tls.wrap_socket(plain, server_side=True) as client, client.makefile("rb") as reader:
        request = b"".join(line + b"\r\n" for line in iter(lambda: reader.readline().strip(), b""))
        with socket.create_connection(("127.0.0.1", int(port))) as server:
            server.sendall(request + b"\r\n")
            client.sendall(server.makefile("rb").read())


listener = socket.create_server(("127.0.0.1", 0))
print(listener.getsockname()[1], flush=True)
while True:
    threading.Thread(target=serve, args=listener.accept()[:1], daemon=True).start()
