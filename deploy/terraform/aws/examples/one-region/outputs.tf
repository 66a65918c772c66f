output "server" {
  value = module.cluster.server
}

output "pull_prefix" {
  value = module.cluster.pull_prefix
}

output "admin_token_secret_arn" {
  value = module.cluster.admin_token_secret_arn
}

output "gateway_roles" {
  value = module.cluster.gateway_roles
}

output "node_roles" {
  value = module.cluster.node_roles
}
