terraform {
  required_version = ">= 1.11"

  required_providers {
    roadstead = {
      source = "terraform.local/roadstead/roadstead"
    }
  }
}

# The server and the token come from ROADSTEAD_URL and ROADSTEAD_TOKEN, or from `roadstead login`.
provider "roadstead" {
}

variable "internal_url" {
  description = "The address of the company's own registry."
  type        = string
  default     = "https://registry.example.com"
}

# Ephemeral variables are in neither plans nor the state.
variable "internal_password" {
  description = "The password of the user `roadstead` at that registry."
  type        = string
  ephemeral   = true
  sensitive   = true
}

variable "runner_token" {
  description = "The token of the CI runners: `rst_` and 32 or more random letters and digits."
  type        = string
  ephemeral   = true
  sensitive   = true
}

variable "chat_url" {
  description = "The address of an incoming webhook in Slack or Mattermost."
  type        = string
  ephemeral   = true
  sensitive   = true
}

# Every new server has this group.
data "roadstead_group" "default" {
  path = "default"
}

# A new server also has this upstream. Teams that use it share its cache and its pull limit.
data "roadstead_upstream" "docker_hub" {
  group_id = data.roadstead_group.default.id
  name     = "docker-hub"
}

resource "roadstead_group" "payments" {
  path = "payments"
}

resource "roadstead_upstream" "internal" {
  group_id = roadstead_group.payments.id
  name     = "internal"
  url      = var.internal_url
  owns     = ["payments/**"]

  username            = "roadstead"
  password_wo         = var.internal_password
  password_wo_version = 1
}

resource "roadstead_upstream" "quay" {
  group_id    = roadstead_group.payments.id
  name        = "quay"
  url         = "https://quay.io"
  host_only   = true
  ttl_seconds = 3600

  filters = [
    { effect = "allow", image = "prometheus/*" },
    { effect = "deny", image = "prometheus/*", tag = "latest", reason = "Name a version." },
  ]
}

resource "roadstead_registry" "ci" {
  group_id = roadstead_group.payments.id
  name     = "ci"

  upstream_ids = [
    roadstead_upstream.internal.id,
    data.roadstead_upstream.docker_hub.id,
    roadstead_upstream.quay.id,
  ]
}

resource "roadstead_team" "checkout" {
  group_id = roadstead_group.payments.id
  name     = "checkout"
  members  = ["example/payments-checkout", "token:runners"]
}

resource "roadstead_webhook" "chat" {
  group_id = roadstead_group.payments.id
  name     = "chat"
  teams    = [roadstead_team.checkout.name]

  address_wo         = var.chat_url
  address_wo_version = 1
}

resource "roadstead_rules" "payments" {
  group_id = roadstead_group.payments.id

  rules = [
    { effect = "cooldown", image = "docker.io/**", delay = "3d" },
  ]
}

resource "roadstead_warm_up" "ci" {
  registry_id = roadstead_registry.ci.id
  images      = ["alpine:3.20", "quay.io/prometheus/prometheus:v3.0.0"]
  platforms   = ["linux/amd64", "linux/arm64"]
}

resource "roadstead_cleanup_policy" "payments" {
  group_id                   = roadstead_group.payments.id
  keep_n_days_after_download = 60
}

resource "roadstead_token" "runners" {
  group_id         = roadstead_group.payments.id
  name             = "runners"
  never_expires    = true
  token_wo         = var.runner_token
  token_wo_version = 1
}

resource "roadstead_identity_provider" "github" {
  name     = "github"
  kind     = "github"
  issuer   = "https://token.actions.githubusercontent.com"
  audience = "roadstead"
}

resource "roadstead_sign_in_rule" "payments" {
  provider_id = roadstead_identity_provider.github.id
  group_id    = roadstead_group.payments.id
  role        = "reader"
  claims      = { repository = "example/payments-*" }
}

resource "roadstead_gitlab" "company" {
  url = "https://gitlab.example.com"

  rules = [
    { project = "payments/**", group_id = roadstead_group.payments.id, role = "reader" },
  ]
}

output "pull_prefix" {
  value = roadstead_registry.ci.pull_prefix
}
