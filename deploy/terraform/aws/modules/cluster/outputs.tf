output "server" {
  description = "URL of the cluster: `server` of the provider for Roadstead."
  value       = "https://${var.hostname}"
  depends_on  = [module.gateways, aws_route53_record.this]
}

output "pull_prefix" {
  description = "Prefix of the image names of the first virtual registry."
  value       = "${var.hostname}/all/"
}

output "admin_token_secret_arn" {
  description = "The secret with the admin token: `token` of the provider for Roadstead."
  value       = aws_secretsmanager_secret.this["admin-token"].arn
  depends_on  = [module.node_1]
}

output "regions" {
  description = "What further resources of each region can refer to."
  value = { for name in keys(var.regions) : name => {
    bucket                    = module.storage[name].bucket
    private_zone_id           = aws_route53_zone.this[name].zone_id
    load_balancer_dns_name    = aws_lb.this[name].dns_name
    gateway_security_group_id = aws_security_group.gateway[name].id
  } }
}

output "gateway_roles" {
  description = "`name` and `arn` of the IAM role of the gateways, by region. Attach further policies to it, such as one for ECR."
  value       = { for name, gateways in module.gateways : name => gateways.role }
}

output "node_roles" {
  description = "`name` and `arn` of the IAM role of each node, by its number."
  value = merge(
    { 1 = module.node_1.role, 2 = module.node_2.role, 3 = module.node_3.role },
    { for name, learner in module.learner : var.regions[name].first_node => learner.role },
  )
}
