//! The web interface, as a browser without JavaScript uses it. `tests/e2e` tests it in a real one.

mod adoption;
mod attention;
mod banner;
pub(crate) mod browser;
mod cluster;
mod company;
mod confirmations;
mod diagnosis;
mod documentation;
mod feedback;
mod holds;
mod images;
mod issuer;
mod one_group;
mod outcomes;
mod overview;
mod policy;
mod protection;
mod registries;
mod rules;
mod settings;
mod sign_in;
mod teams_and_webhooks;
mod two_teams;
mod upstreams;
