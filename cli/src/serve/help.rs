//! The prose that `roadstead serve --help` prints before and after the list of options.

pub(crate) const LONG_ABOUT: &str = "\
Run a standalone server, with the gateway, metadata and storage in one process.

The first time it starts, Roadstead creates a virtual registry named `all`, which is also its prefix. The
registry uses the upstreams that you set with --upstream or [[upstream]]. If you set none, it uses Docker Hub, MCR,
Quay, GHCR and registry.k8s.io. From then on, Roadstead uses its stored configuration: if you restart it with
different upstreams, it prints a warning and ignores them.

Clients pull from <listen>/all/<image>. By default, pulls require a token, unless --listen is a loopback address and
neither --public-url nor --trusted-proxy is set. Create a token with `roadstead token create`, then run
`docker login` with any user name and the token as the password.";

pub(crate) const AFTER_LONG_HELP: &str = "\
Environment:
  ROADSTEAD_ADMIN_TOKEN  admin token; overrides <data-dir>/admin-token, which is then neither read nor written
  ROADSTEAD_SECRET_KEY   key that encrypts upstream passwords, 64 hexadecimal digits; overrides <data-dir>/secret-key
  RUST_LOG               log filter, such as `debug` or `info,roadstead_gateway=debug`
  HTTPS_PROXY, HTTP_PROXY, ALL_PROXY, NO_PROXY  proxies for connections to upstreams

Files in the data directory:
  node/        metadata: raft log and state
  blobs/       stored blobs, by digest
  cache/       copies of blobs in the bucket; may be deleted at any time
  spool/       downloads that are not in the bucket yet; may be deleted while the server is stopped
  audit/       audit records from the last minute
  admin-token  admin token (mode 0600)
  secret-key   key that encrypts upstream passwords (mode 0600); keep a copy elsewhere
  gateway-id   name of this gateway
  lock         locked while a process uses the directory

Signals:
  The first SIGTERM or SIGINT starts a graceful shutdown: the server keeps serving until no pull is
  running (at most drain_timeout), and the exit code is 0. A second signal exits immediately.

Examples:
  roadstead serve
  roadstead serve --listen 0.0.0.0:8080 --data-dir /var/lib/roadstead
  roadstead serve --upstream hub=https://registry-1.docker.io --upstream quay=https://quay.io
  roadstead serve --config serve.toml --check-config";
