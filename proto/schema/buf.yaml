# What `cargo xtask schema` refuses: changes that break stored data, or messages between two releases.
version: v2
breaking:
  use: [WIRE, RPC_NO_DELETE, PACKAGE_SERVICE_NO_DELETE]
