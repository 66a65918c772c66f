# A VPC with three availability zones. Each has a private subnet, and a NAT gateway in a public subnet.

variable "name" {
  description = "Prefix for all resource names."
  type        = string
  default     = "roadstead"
}

variable "region" {
  description = "AWS region."
  type        = string
}

variable "cidr" {
  description = "The VPC's CIDR block. It must not overlap with your other regions or your client networks."
  type        = string

  validation {
    condition     = can(cidrnetmask(var.cidr)) && can(regex("/(1[6-9]|2[0-2])$", var.cidr))
    error_message = "Use an IPv4 network with a prefix length from 16 to 22, such as 10.80.0.0/16."
  }
}

variable "zones" {
  description = "Three availability zones in the region. Do not change them later, because node volumes cannot move between zones."
  type        = list(string)

  validation {
    condition     = length(var.zones) == 3 && length(distinct(var.zones)) == 3
    error_message = "Name three different availability zones, so that the quorum survives the loss of one."
  }
}

locals {
  private_cidrs = [for index in range(3) : cidrsubnet(var.cidr, 2, index)]
  public_cidrs  = [for index in range(3) : cidrsubnet(cidrsubnet(var.cidr, 2, 3), 4, index)]
}

# Flow logs belong to the logging policy of the account. The audit log of Roadstead has the address of each client.
#trivy:ignore:AWS-0178
resource "aws_vpc" "this" {
  region               = var.region
  cidr_block           = var.cidr
  enable_dns_support   = true
  enable_dns_hostnames = true
  tags                 = { Name = var.name }
}

# Removes all rules from the default security group.
resource "aws_default_security_group" "this" {
  region = var.region
  vpc_id = aws_vpc.this.id
}

resource "aws_internet_gateway" "this" {
  region = var.region
  vpc_id = aws_vpc.this.id
  tags   = { Name = var.name }
}

resource "aws_subnet" "public" {
  count             = 3
  region            = var.region
  vpc_id            = aws_vpc.this.id
  availability_zone = var.zones[count.index]
  cidr_block        = local.public_cidrs[count.index]
  tags              = { Name = "${var.name}-public-${var.zones[count.index]}" }
}

resource "aws_route_table" "public" {
  region = var.region
  vpc_id = aws_vpc.this.id
  tags   = { Name = "${var.name}-public" }
}

resource "aws_route" "internet" {
  region                 = var.region
  route_table_id         = aws_route_table.public.id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = aws_internet_gateway.this.id
}

resource "aws_route_table_association" "public" {
  count          = 3
  region         = var.region
  subnet_id      = aws_subnet.public[count.index].id
  route_table_id = aws_route_table.public.id
}

resource "aws_eip" "nat" {
  count  = 3
  region = var.region
  domain = "vpc"
  tags   = { Name = "${var.name}-${var.zones[count.index]}" }
}

resource "aws_nat_gateway" "this" {
  count         = 3
  region        = var.region
  subnet_id     = aws_subnet.public[count.index].id
  allocation_id = aws_eip.nat[count.index].id
  tags          = { Name = "${var.name}-${var.zones[count.index]}" }
  depends_on    = [aws_route.internet, aws_route_table_association.public]
}

resource "aws_subnet" "private" {
  count             = 3
  region            = var.region
  vpc_id            = aws_vpc.this.id
  availability_zone = var.zones[count.index]
  cidr_block        = local.private_cidrs[count.index]
  tags              = { Name = "${var.name}-private-${var.zones[count.index]}" }
}

resource "aws_route_table" "private" {
  count  = 3
  region = var.region
  vpc_id = aws_vpc.this.id
  tags   = { Name = "${var.name}-private-${var.zones[count.index]}" }
}

resource "aws_route" "nat" {
  count                  = 3
  region                 = var.region
  route_table_id         = aws_route_table.private[count.index].id
  destination_cidr_block = "0.0.0.0/0"
  nat_gateway_id         = aws_nat_gateway.this[count.index].id
}

resource "aws_route_table_association" "private" {
  count          = 3
  region         = var.region
  subnet_id      = aws_subnet.private[count.index].id
  route_table_id = aws_route_table.private[count.index].id
}

# Without it, every byte from the bucket would pass a NAT gateway, which charges for it.
resource "aws_vpc_endpoint" "s3" {
  region            = var.region
  vpc_id            = aws_vpc.this.id
  service_name      = "com.amazonaws.${var.region}.s3"
  vpc_endpoint_type = "Gateway"
  route_table_ids   = aws_route_table.private[*].id
  tags              = { Name = "${var.name}-s3" }
}

output "network" {
  description = "Network details to pass to the `cluster` and `peering` modules."
  value = {
    region          = var.region
    vpc_id          = aws_vpc.this.id
    cidr            = var.cidr
    route_table_ids = aws_route_table.private[*].id
    subnets = [for index, subnet in aws_subnet.private : {
      id           = subnet.id
      zone         = var.zones[index]
      node_address = cidrhost(local.private_cidrs[index], 10)
    }]
  }
  # Instances need the routes when they start, and the deletion protection of the cluster covers what the cluster depends on.
  depends_on = [aws_route.nat, aws_route_table_association.private, aws_vpc_endpoint.s3, aws_default_security_group.this]
}

output "nat_addresses" {
  description = "Public IP addresses that requests to upstreams come from."
  value       = aws_eip.nat[*].public_ip
}
