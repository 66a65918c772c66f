# Connects the private subnets of two VPCs in the same account.

variable "requester" {
  description = "The `network` output of the first region's `network` module."
  type        = object({ region = string, vpc_id = string, cidr = string, route_table_ids = list(string) })
}

variable "accepter" {
  description = "The `network` output of the second region's `network` module."
  type = object({
    region          = string
    vpc_id          = string
    cidr            = string
    route_table_ids = list(string)
    subnets         = list(object({ id = string, zone = string, node_address = string }))
  })
}

resource "aws_vpc_peering_connection" "this" {
  region      = var.requester.region
  vpc_id      = var.requester.vpc_id
  peer_region = var.accepter.region
  peer_vpc_id = var.accepter.vpc_id
}

resource "aws_vpc_peering_connection_accepter" "this" {
  region                    = var.accepter.region
  vpc_peering_connection_id = aws_vpc_peering_connection.this.id
  auto_accept               = true
}

resource "aws_route" "to_accepter" {
  count                     = length(var.requester.route_table_ids)
  region                    = var.requester.region
  route_table_id            = var.requester.route_table_ids[count.index]
  destination_cidr_block    = var.accepter.cidr
  vpc_peering_connection_id = aws_vpc_peering_connection_accepter.this.id
}

resource "aws_route" "to_requester" {
  count                     = length(var.accepter.route_table_ids)
  region                    = var.accepter.region
  route_table_id            = var.accepter.route_table_ids[count.index]
  destination_cidr_block    = var.requester.cidr
  vpc_peering_connection_id = aws_vpc_peering_connection_accepter.this.id
}

output "accepter" {
  description = "Pass this as `network` to the `cluster` module, so that the cluster waits for the peering routes and its deletion protection covers them."
  value       = var.accepter
  depends_on  = [aws_route.to_accepter, aws_route.to_requester]
}
