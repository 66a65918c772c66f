//! The prose that `roadstead node --help` prints before and after the list of options.

pub(crate) const LONG_ABOUT: &str = "\
Run a node, which stores a cluster's metadata. Three nodes tolerate the loss of one, and five nodes the loss of two.

A node with an empty data directory waits until you create a cluster with `roadstead cluster init`, or add it to one
with `roadstead cluster add`. From then on, it rejoins that cluster on every start.

Nodes, gateways and administrators authenticate to each other with certificates (`roadstead cluster tls`). Without them, a
node listens on loopback addresses only.";

pub(crate) const AFTER_LONG_HELP: &str = "\
Environment:
  RUST_LOG  log filter, such as `debug` or `info,roadstead_node=debug`

Signals:
  The first SIGTERM or SIGINT starts a graceful shutdown: leadership is handed over, running requests may
  finish, the files are closed, and the exit code is 0. A second signal exits immediately.

Examples:
  roadstead node --node-id 1 --data-dir /var/lib/roadstead
  roadstead node --node-id 2 --listen 0.0.0.0:7000 --address node-b.example:7000 \\
      --cluster-ca ca.pem --cluster-certificate node-b.pem --cluster-key node-b.key
  roadstead node --config node.toml --check-config";
