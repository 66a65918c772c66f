//! The prose that `roadstead gateway --help` prints before and after the list of options.

pub(crate) const LONG_ABOUT: &str = "\
Run a gateway, which serves pulls in a cluster. Metadata is stored on the nodes, and blobs in a bucket that all
gateways share.

A gateway's data directory holds nothing irreplaceable. The gateway connects to the cluster through --node, and
waits until a node responds. If the cluster has no registry yet, it creates the first one with the upstreams from
--upstream or [[upstream]]. After that, the stored configuration applies: if you later start with different
upstreams, Roadstead prints a warning and ignores them.

All gateways of a cluster need the same secret key, in ROADSTEAD_SECRET_KEY or in a file. Create it once, and keep a
copy:

  openssl rand -hex 32 > secret-key";

pub(crate) const AFTER_LONG_HELP: &str = "\
Environment:
  ROADSTEAD_SECRET_KEY   key that encrypts upstream passwords, 64 hexadecimal digits; the same on all gateways
  ROADSTEAD_ADMIN_TOKEN  admin token; a new value permanently replaces the stored one; if unset, the stored one is used
  RUST_LOG               log filter, such as `debug` or `info,roadstead_gateway=debug`
  HTTPS_PROXY, HTTP_PROXY, ALL_PROXY, NO_PROXY  proxies for connections to upstreams

Files in the data directory:
  cache/       copies of blobs in the bucket; may be deleted at any time
  spool/       downloads in progress; may be deleted while the gateway is stopped
  audit/       audit records from the last minute, not yet uploaded to the bucket
  gateway-id   name of this gateway, if --gateway-id is not set
  secret-key   secret key, if neither the environment nor --secret-key-file sets it
  lock         locked while a process uses the directory

Signals:
  The first SIGTERM or SIGINT starts a graceful shutdown: new pulls are refused, running pulls may
  finish (drain_timeout), downloads are handed over, and the exit code is 0. A second signal exits immediately.

Examples:
  roadstead gateway --config gateway.toml
  roadstead gateway --config gateway.toml --check-config
  roadstead gateway --config gateway.toml --check-storage
  roadstead gateway --node nodes.example:7000 --shared-directory /mnt/blobs --listen 0.0.0.0:8080 \\
      --peer-listen 0.0.0.0:7100 --peer-address gw-a.example:7100 \\
      --cluster-ca ca.pem --cluster-certificate gw-a.pem --cluster-key gw-a.key";
