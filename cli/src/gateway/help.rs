//! The prose that `roadstead gateway --help` prints before and after the list of options.

pub(crate) const LONG_ABOUT: &str = "\
Serve pulls as one of several gateways: metadata from nodes, blobs in a bucket that all gateways share.

The data directory of a gateway contains nothing that cannot be restored. The gateway connects to the cluster through --node, and
waits until a node answers. If the cluster has no registry yet, it creates the first one with the upstreams of --upstream or
[[upstream]]. After that, the stored configuration applies: if later starts configure other upstreams, Roadstead prints a warning
and ignores them.

All gateways of a cluster need the same secret key, in ROADSTEAD_SECRET_KEY or in a file. Create it once, and keep a copy:

  openssl rand -hex 32 > secret-key";

pub(crate) const AFTER_LONG_HELP: &str = "\
Environment:
  ROADSTEAD_SECRET_KEY   key that encrypts upstream passwords, 64 hexadecimal digits; the same on all gateways
  ROADSTEAD_ADMIN_TOKEN  admin token; a new one replaces the stored one for good; without it, the stored one applies
  RUST_LOG               log filter, such as `debug` or `info,roadstead_gateway=debug`
  HTTPS_PROXY, HTTP_PROXY, ALL_PROXY, NO_PROXY  proxies for connections to upstreams

Files in the data directory:
  cache/       copies of blobs in the bucket; may be deleted at any time
  spool/       running downloads; may be deleted while no process runs
  audit/       audit records of the last minute, which are not in the bucket yet
  gateway-id   name of this gateway, if --gateway-id is not set
  secret-key   secret key, if neither the environment nor --secret-key-file sets it
  lock         locked while a process uses the directory

Signals:
  The first SIGTERM or SIGINT starts a graceful shutdown: no new pulls, running ones may end (drain_timeout), downloads are handed
  over, exit code 0. The second one ends the process at once.

Examples:
  roadstead gateway --config gateway.toml
  roadstead gateway --config gateway.toml --check-config
  roadstead gateway --node nodes.example:7000 --shared-directory /mnt/blobs --listen 0.0.0.0:8080 \\
      --peer-listen 0.0.0.0:7100 --peer-address gw-a.example:7100 \\
      --cluster-ca ca.pem --cluster-certificate gw-a.pem --cluster-key gw-a.key";
