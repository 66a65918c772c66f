# Three security groups in each region, and their rules.

resource "aws_security_group" "load_balancer" {
  for_each    = var.regions
  region      = each.key
  name        = "${var.name}-load-balancer"
  description = "Load balancer of Roadstead"
  vpc_id      = each.value.network.vpc_id
}

resource "aws_security_group" "gateway" {
  for_each    = var.regions
  region      = each.key
  name        = "${var.name}-gateway"
  description = "Gateways of Roadstead"
  vpc_id      = each.value.network.vpc_id
}

resource "aws_security_group" "node" {
  for_each    = var.regions
  region      = each.key
  name        = "${var.name}-node"
  description = "Nodes of Roadstead"
  vpc_id      = each.value.network.vpc_id
}

locals {
  groups = { load_balancer = aws_security_group.load_balancer, gateway = aws_security_group.gateway, node = aws_security_group.node }

  node_addresses = merge([for name, subnets in local.node_subnets : {
    for index, subnet in subnets : var.regions[name].first_node + index => subnet.node_address
  }]...)

  # A rule of `group` allows a TCP `port` for another group of the region (`peer`), or for a network (`cidr`).
  ingress = { for name, region in var.regions : name => merge(
    {
      "pulls from the VPC"           = { group = "load_balancer", port = 443, cidr = region.network.cidr }
      "pulls from the load balancer" = { group = "gateway", port = 8443, peer = "load_balancer" }
      "downloads for other gateways" = { group = "gateway", port = 7100, peer = "gateway" }
      "metadata for gateways"        = { group = "node", port = 7000, peer = "gateway" }
      "metadata for other nodes"     = { group = "node", port = 7000, peer = "node" }
    },
    { for cidr in var.client_cidrs : "pulls from ${cidr}" => { group = "load_balancer", port = 443, cidr = cidr } if cidr != region.network.cidr },
    { for cidr in var.monitoring_cidrs : "node metrics for ${cidr}" => { group = "node", port = 7001, cidr = cidr } },
    { for cidr in var.monitoring_cidrs : "gateway metrics for ${cidr}" => { group = "gateway", port = 8081, cidr = cidr } },
    # A rule cannot name a security group of another region.
    { for other, its in var.regions : "metadata for ${other}" => { group = "node", port = 7000, cidr = its.network.cidr } if other != name },
  ) }

  egress = merge(
    {
      "pulls to gateways"           = { group = "load_balancer", port = 8443, peer = "gateway" }
      "downloads of other gateways" = { group = "gateway", port = 7100, peer = "gateway" }
      "upstreams and AWS"           = { group = "gateway", port = 443, cidr = "0.0.0.0/0" }
      "AWS"                         = { group = "node", port = 443, cidr = "0.0.0.0/0" }
      "apt of gateways"             = { group = "gateway", port = 80, cidr = "0.0.0.0/0" }
      "apt of nodes"                = { group = "node", port = 80, cidr = "0.0.0.0/0" }
    },
    # By address, because the subnets may be in a secondary network of the VPC.
    { for number, address in local.node_addresses : "gateways to node ${number}" => { group = "gateway", port = 7000, cidr = "${address}/32" } },
    { for number, address in local.node_addresses : "nodes to node ${number}" => { group = "node", port = 7000, cidr = "${address}/32" } },
  )
}

resource "aws_vpc_security_group_ingress_rule" "this" {
  for_each = merge([for name, rules in local.ingress : {
    for description, rule in rules : "${name}: ${description}" => merge(rule, { region = name, description = description })
  }]...)
  region                       = each.value.region
  description                  = each.value.description
  security_group_id            = local.groups[each.value.group][each.value.region].id
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
  cidr_ipv4                    = lookup(each.value, "cidr", null)
  referenced_security_group_id = contains(keys(each.value), "peer") ? local.groups[each.value.peer][each.value.region].id : null
}

# Upstreams, the APIs of AWS and the mirrors of Ubuntu have no fixed addresses. Only ports 80 and 443 are open to them.
#trivy:ignore:AWS-0104
resource "aws_vpc_security_group_egress_rule" "this" {
  for_each = merge([for name in keys(var.regions) : {
    for description, rule in local.egress : "${name}: ${description}" => merge(rule, { region = name, description = description })
  }]...)
  region                       = each.value.region
  description                  = each.value.description
  security_group_id            = local.groups[each.value.group][each.value.region].id
  ip_protocol                  = "tcp"
  from_port                    = each.value.port
  to_port                      = each.value.port
  cidr_ipv4                    = lookup(each.value, "cidr", null)
  referenced_security_group_id = contains(keys(each.value), "peer") ? local.groups[each.value.peer][each.value.region].id : null
}
