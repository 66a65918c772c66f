//! The prose that `roadstead node --help` prints before and after the list of options.

pub(crate) const LONG_ABOUT: &str = "\
Store the metadata of a cluster, as one of its nodes. Three nodes tolerate the loss of one, five nodes the loss of two.

A node with an empty data directory waits: `roadstead cluster init` creates a cluster with it, `roadstead cluster add` adds it to
one. After that it belongs to this cluster, and rejoins it on every start.

Nodes, gateways and administrators authenticate to each other with certificates (`roadstead tls`). Without them, a node listens on
loopback addresses only.";

pub(crate) const AFTER_LONG_HELP: &str = "\
Environment:
  RUST_LOG  log filter, such as `debug` or `info,roadstead_node=debug`

Signals:
  The first SIGTERM or SIGINT starts a graceful shutdown: the leadership is handed over, running calls may end, the files are
  closed, exit code 0. The second one ends the process at once.

Examples:
  roadstead node --node-id 1 --data-dir /var/lib/roadstead
  roadstead node --node-id 2 --listen 0.0.0.0:7000 --address node-b.example:7000 \\
      --cluster-ca ca.pem --cluster-certificate node-b.pem --cluster-key node-b.key
  roadstead node --config node.toml --check-config";
