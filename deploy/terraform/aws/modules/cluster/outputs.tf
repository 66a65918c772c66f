output "server" {
  description = "The cluster's URL. Use it as `server` in the Roadstead provider."
  value       = "https://${var.hostname}"
  depends_on  = [module.gateways, aws_route53_record.this]
}

output "pull_prefix" {
  description = "Prefix to add to image names to pull through the first virtual registry."
  value       = "${var.hostname}/all/"
}

output "admin_token_secret_arn" {
  description = "ARN of the secret that holds the admin token. Use the secret's value as `token` in the Roadstead provider."
  value       = aws_secretsmanager_secret.this["admin-token"].arn
  depends_on  = [module.node_1]
}

output "regions" {
  description = "Each region's bucket, private DNS zone, load balancer and gateway security group, for use in your own resources."
  value = { for name in keys(var.regions) : name => {
    bucket                    = module.storage[name].bucket
    private_zone_id           = aws_route53_zone.this[name].zone_id
    load_balancer_dns_name    = aws_lb.this[name].dns_name
    gateway_security_group_id = aws_security_group.gateway[name].id
  } }
}

output "gateway_roles" {
  description = "The `name` and `arn` of the gateways' IAM role, keyed by region. You can attach additional policies to it, for example for ECR access."
  value       = { for name, gateways in module.gateways : name => gateways.role }
}

output "node_roles" {
  description = "The `name` and `arn` of each node's IAM role, keyed by node ID."
  value = merge(
    { 1 = module.node_1.role, 2 = module.node_2.role, 3 = module.node_3.role },
    { for name, learner in module.learner : var.regions[name].first_node => learner.role },
  )
}
