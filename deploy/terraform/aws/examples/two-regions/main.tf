# One cluster in two regions, with a new VPC in each. The home region runs three voters, and the other one a learner.
# See docs/running/aws.md for a monthly cost estimate, and for what to do if you lose the home region.

terraform {
  required_version = ">= 1.9"
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.46" }
  }
}

locals {
  home  = var.regions[0]
  cidrs = { eu-central-1 = "10.80.0.0/16", us-east-2 = "10.81.0.0/16" }

  networks = merge(
    { for region, vpc in module.network : region => vpc.network },
    { for peering in module.peering : peering.accepter.region => peering.accepter },
  )
}

provider "aws" {
  region = local.home
}

module "network" {
  source   = "../../modules/network"
  for_each = toset(var.regions)
  region   = each.key
  zones    = [for zone in ["a", "b", "c"] : "${each.key}${zone}"]
  cidr     = local.cidrs[each.key]
}

module "peering" {
  source    = "../../modules/peering"
  count     = length(var.regions) - 1
  requester = module.network["eu-central-1"].network
  accepter  = module.network["us-east-2"].network
}

module "certificate" {
  source         = "../../modules/certificate"
  hostname       = var.hostname
  public_zone_id = var.public_zone_id
  regions        = var.regions
}

module "cluster" {
  source              = "../../modules/cluster"
  hostname            = var.hostname
  package             = var.package
  deletion_protection = var.deletion_protection
  restore             = var.restore

  regions = { for region in var.regions : region => {
    first_node      = region == local.home ? 1 : 4
    network         = local.networks[region]
    certificate_arn = module.certificate.arns[region]
  } }
}
