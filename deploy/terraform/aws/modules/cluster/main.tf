# A cluster in one or more regions: storage, secrets, nodes and gateways. docs/running/aws.md describes it.

data "aws_caller_identity" "this" {}
data "aws_partition" "this" {}
data "aws_default_tags" "this" {}

locals {
  primary = one([for name, region in var.regions : name if region.first_node == 1])
  others  = { for name, region in var.regions : name => region if region.first_node != 1 }

  voter_subnets = var.regions[local.primary].network.subnets
  voters        = local.voter_subnets[*].node_address
  # The subnet of each node, by region. A learner is in the first subnet.
  node_subnets = { for name, region in var.regions : name => slice(region.network.subnets, 0, name == local.primary ? 3 : 1) }

  # What all instances of a region share.
  sites = { for name, region in var.regions : name => {
    region       = name
    partition    = data.aws_partition.this.partition
    account      = data.aws_caller_identity.this.account_id
    tags         = data.aws_default_tags.this.tags
    boundary_arn = var.permissions_boundary_arn
    image_id     = region.image_id != null ? region.image_id : terraform_data.image[name].input
    package      = module.storage[name].package
    key_arn      = module.storage[name].key_arn
    all_key_arns = [for storage in module.storage : storage.key_arn]
    # The ARN of a replica only differs in the region.
    secrets = { for key, secret in aws_secretsmanager_secret.this : key => replace(secret.arn, ":${local.primary}:", ":${name}:") }
  } }
}

data "aws_ssm_parameter" "ubuntu" {
  for_each = { for name, region in var.regions : name => region if region.image_id == null }
  region   = each.key
  name     = "/aws/service/canonical/ubuntu/server/24.04/stable/current/amd64/hvm/ebs-gp3/ami-id"
}

# Keeps the AMI of the first apply, because another one replaces all instances. `terraform apply -replace` takes the latest one.
resource "terraform_data" "image" {
  for_each = data.aws_ssm_parameter.ubuntu
  input    = each.value.insecure_value

  lifecycle {
    ignore_changes = [input]
  }
}

module "storage" {
  source              = "../storage"
  for_each            = var.regions
  name                = var.name
  region              = each.key
  account             = data.aws_caller_identity.this.account_id
  package             = var.package
  deletion_protection = var.deletion_protection
}

# Node 1 writes the values, so that no plan or state contains them.
resource "aws_secretsmanager_secret" "this" {
  for_each = {
    authority           = "Certificate authority of the cluster, with its key"
    gateway-certificate = "Certificate of the gateways, with its key. The nodes renew it every day"
    secret-key          = "Key that encrypts the passwords of upstreams"
    admin-token         = "Admin token of the management API"
  }
  region = local.primary
  # The name of a deleted secret cannot be used again for 30 days.
  name_prefix = "${var.name}/${each.key}-"
  description = each.value
  kms_key_id  = module.storage[local.primary].key_arn
  # After a promotion, the other regions still have their copies from the previous home region.
  force_overwrite_replica_secret = true

  dynamic "replica" {
    for_each = local.others
    content {
      region     = replica.key
      kms_key_id = module.storage[replica.key].key_arn
    }
  }
}

# Keeps AWS from giving the address of a node to a load balancer or another instance. A region with a learner uses only one of
# its three addresses, but needs the others if it is promoted.
resource "aws_ec2_subnet_cidr_reservation" "node" {
  for_each = merge([for name, region in var.regions : {
    for index, subnet in region.network.subnets : "${name}/${index}" => merge(subnet, { region = name })
  }]...)
  region           = each.value.region
  subnet_id        = each.value.id
  cidr_block       = "${each.value.node_address}/32"
  reservation_type = "explicit"
  description      = "Node of ${var.name}"
}

# Each node depends on the one before it. So Terraform changes one node at a time, and stops at the first one that does not come back.
module "node_1" {
  source            = "../node"
  name              = var.name
  number            = 1
  site              = local.sites[local.primary]
  subnet            = local.voter_subnets[0]
  security_group_id = aws_security_group.node[local.primary].id
  size              = var.nodes
  voters            = local.voters
  restore           = var.restore == null ? null : { backup = var.restore, bucket = module.storage[local.primary].bucket }
  depends_on        = [aws_ec2_subnet_cidr_reservation.node, aws_vpc_security_group_ingress_rule.this, aws_vpc_security_group_egress_rule.this]
}

module "node_2" {
  source            = "../node"
  name              = var.name
  number            = 2
  site              = local.sites[local.primary]
  subnet            = local.voter_subnets[1]
  security_group_id = aws_security_group.node[local.primary].id
  size              = var.nodes
  voters            = local.voters
  depends_on        = [module.node_1]
}

module "node_3" {
  source            = "../node"
  name              = var.name
  number            = 3
  site              = local.sites[local.primary]
  subnet            = local.voter_subnets[2]
  security_group_id = aws_security_group.node[local.primary].id
  size              = var.nodes
  voters            = local.voters
  depends_on        = [module.node_2]
}

module "learner" {
  source            = "../node"
  for_each          = local.others
  name              = var.name
  number            = each.value.first_node
  site              = local.sites[each.key]
  subnet            = local.node_subnets[each.key][0]
  security_group_id = aws_security_group.node[each.key].id
  size              = var.nodes
  voters            = local.voters
  depends_on        = [module.node_3]
}

module "gateways" {
  source            = "../gateways"
  for_each          = var.regions
  name              = var.name
  site              = local.sites[each.key]
  hostname          = var.hostname
  subnet_ids        = each.value.network.subnets[*].id
  security_group_id = aws_security_group.gateway[each.key].id
  target_group_arn  = aws_lb_target_group.this[each.key].arn
  nodes             = distinct(concat(local.node_subnets[each.key][*].node_address, local.voters))
  storage           = module.storage
  storage_budget    = var.storage_budget
  size              = var.gateways
  environment       = var.gateway_environment
  secrets           = var.gateway_secrets
  redirect_cidrs    = var.redirect_cidrs
  # Nodes are upgraded first. Targets have a health status only after the listener exists.
  depends_on = [module.node_3, module.learner, aws_lb_listener.this]
}
