//! What `serve`, `gateway` and `node` report in front of a cause, if they fail although their settings are valid.

pub(crate) const GATEWAY_FAILED: &str = "the gateway cannot start";
pub(crate) const NODE_FAILED: &str = "cannot open the metadata";
pub(crate) const CLOSE_FAILED: &str = "the metadata was not closed cleanly; no acknowledged changes were lost";
