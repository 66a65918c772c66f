# An internal Network Load Balancer in each region, and its name.

resource "aws_lb" "this" {
  for_each                   = var.regions
  region                     = each.key
  name                       = var.name
  load_balancer_type         = "network"
  internal                   = true
  subnets                    = each.value.network.subnets[*].id
  security_groups            = [aws_security_group.load_balancer[each.key].id]
  enable_deletion_protection = var.deletion_protection

  # A client connects to the load balancer in its own zone, because AWS charges for traffic between zones. Without cross-zone load
  # balancing, clients that are all in one zone would then use a third of the gateways.
  dns_record_client_routing_policy = "availability_zone_affinity"
  enable_cross_zone_load_balancing = var.cross_zone_load_balancing

  depends_on = [aws_ec2_subnet_cidr_reservation.node]
}

resource "aws_lb_target_group" "this" {
  for_each = var.regions
  region   = each.key
  name     = var.name
  vpc_id   = each.value.network.vpc_id
  protocol = "TLS"
  port     = 8443
  # The audit log has the addresses of the clients, and no proxy has to be trusted.
  preserve_client_ip = true
  # Time for running pulls, before the instance is told to stop.
  deregistration_delay = 120

  health_check {
    protocol            = "HTTPS"
    path                = "/readyz"
    matcher             = "200"
    interval            = 5
    timeout             = 4
    healthy_threshold   = 2
    unhealthy_threshold = 2
  }

  # A gateway that stops fails the health check, and still finishes its pulls.
  target_health_state {
    enable_unhealthy_connection_termination = false
  }
}

resource "aws_lb_listener" "this" {
  for_each          = var.regions
  region            = each.key
  load_balancer_arn = aws_lb.this[each.key].arn
  protocol          = "TLS"
  port              = 443
  certificate_arn   = each.value.certificate_arn
  ssl_policy        = "ELBSecurityPolicy-TLS13-1-2-2021-06"

  default_action {
    type             = "forward"
    target_group_arn = aws_lb_target_group.this[each.key].arn
  }
}

# Each region has a private zone of the same name, so clients use one name everywhere.
resource "aws_route53_zone" "this" {
  for_each = var.regions
  name     = var.hostname
  comment  = "${var.name} in ${each.key}"

  vpc {
    vpc_id     = each.value.network.vpc_id
    vpc_region = each.key
  }

  # Keeps the VPCs that are added with aws_route53_zone_association.
  lifecycle {
    ignore_changes = [vpc]
  }
}

resource "aws_route53_record" "this" {
  for_each = var.regions
  zone_id  = aws_route53_zone.this[each.key].zone_id
  name     = var.hostname
  type     = "A"

  alias {
    name                   = aws_lb.this[each.key].dns_name
    zone_id                = aws_lb.this[each.key].zone_id
    evaluate_target_health = false
  }
}
