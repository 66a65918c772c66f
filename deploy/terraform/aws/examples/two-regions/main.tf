# One cluster in two regions, with a new VPC in each. See docs/running/aws.md for a monthly cost estimate.

terraform {
  required_version = ">= 1.9"
  required_providers {
    aws = { source = "hashicorp/aws", version = "~> 6.46" }
  }
}

provider "aws" {
  region = "eu-central-1"
}

module "network" {
  source = "../../modules/network"
  region = "eu-central-1"
  zones  = ["eu-central-1a", "eu-central-1b", "eu-central-1c"]
  cidr   = "10.80.0.0/16"
}

module "second_network" {
  source = "../../modules/network"
  region = "us-east-2"
  zones  = ["us-east-2a", "us-east-2b", "us-east-2c"]
  cidr   = "10.81.0.0/16"
}

module "peering" {
  source    = "../../modules/peering"
  requester = module.network.network
  accepter  = module.second_network.network
}

module "certificate" {
  source         = "../../modules/certificate"
  hostname       = var.hostname
  public_zone_id = var.public_zone_id
  regions        = ["eu-central-1", "us-east-2"]
}

module "cluster" {
  source              = "../../modules/cluster"
  hostname            = var.hostname
  package             = var.package
  deletion_protection = var.deletion_protection
  restore             = var.restore

  regions = {
    eu-central-1 = {
      first_node      = 1
      network         = module.network.network
      certificate_arn = module.certificate.arns["eu-central-1"]
    }
    us-east-2 = {
      first_node      = 4
      network         = module.peering.accepter
      certificate_arn = module.certificate.arns["us-east-2"]
    }
  }
}
