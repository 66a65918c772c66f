//! The Terraform provider and `roadstead export --format terraform`, with Terraform against a running server.
//!
//! `ROADSTEAD_TERRAFORM=tofu` runs them with OpenTofu.

mod errors;
mod example;
mod export;
mod hazards;
mod histories;
mod lifecycle;
mod rules;
mod teams;
mod teams_and_webhooks;
mod terraform_fixture;
mod tokens;
