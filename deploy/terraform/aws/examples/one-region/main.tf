# A cluster in your clients' existing VPC. See docs/running/aws.md for instructions and a monthly cost estimate.

terraform {
  required_version = ">= 1.9"
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.46" }
  }
}

provider "aws" {
  region = var.region
}

data "aws_subnet" "this" {
  count = length(var.subnets)
  id    = var.subnets[count.index].id
}

data "aws_vpc" "this" {
  id = data.aws_subnet.this[0].vpc_id
}

locals {
  # Include the VPC's secondary CIDR blocks, which EKS often uses for pods.
  vpc_cidrs = [for network in data.aws_vpc.this.cidr_block_associations : network.cidr_block if network.state == "associated"]
}

module "certificate" {
  source         = "../../modules/certificate"
  hostname       = var.hostname
  public_zone_id = var.public_zone_id
  regions        = [var.region]
}

module "cluster" {
  source              = "../../modules/cluster"
  hostname            = var.hostname
  package             = var.package
  deletion_protection = var.deletion_protection
  restore             = var.restore
  client_cidrs        = local.vpc_cidrs
  redirect_cidrs      = local.vpc_cidrs

  regions = {
    (var.region) = {
      first_node      = 1
      certificate_arn = module.certificate.arns[var.region]
      network = {
        vpc_id  = data.aws_vpc.this.id
        cidr    = data.aws_vpc.this.cidr_block
        subnets = [for index, subnet in var.subnets : merge(subnet, { zone = data.aws_subnet.this[index].availability_zone })]
      }
    }
  }
}
