# What nodes and gateways have in common: an IAM role, and a launch template with the start-up script. Used by the `cluster` module.

variable "name" { type = string }
variable "role" { type = string }
variable "instance_type" { type = string }
variable "disk_gib" { type = number }
variable "security_group_id" { type = string }

variable "site" {
  description = "Settings shared by all instances in a region, from `local.sites` in the `cluster` module."
  type        = any
}

variable "settings" {
  description = "Node or gateway settings for roadstead-aws.py."
  type        = any
}

variable "configuration" {
  description = "Content of node.toml or gateway.toml."
  type        = string
}

variable "environment" {
  description = "Environment variables for the service."
  type        = map(string)
  default     = {}
}

variable "permissions" {
  description = "Policy statements for the IAM role, without `Effect`."
  type        = any
}

locals {
  common_permissions = [
    {
      Sid      = "ReadPackage"
      Action   = ["s3:GetObjectVersion"]
      Resource = ["arn:${var.site.partition}:s3:::${var.site.package.bucket}/${var.site.package.key}"]
    },
    {
      Sid      = "DecryptPackageAndSecrets"
      Action   = ["kms:Decrypt"]
      Resource = [var.site.key_arn]
      Condition = {
        StringEquals = { "kms:ViaService" = [for service in ["s3", "secretsmanager"] : "${service}.${var.site.region}.amazonaws.com"] }
      }
    },
    {
      # The managed policy AmazonSSMManagedInstanceCore would also allow reading all parameters of the account.
      Sid = "SessionManager"
      Action = [
        "ssm:UpdateInstanceInformation",
        "ssmmessages:CreateControlChannel", "ssmmessages:CreateDataChannel", "ssmmessages:OpenControlChannel", "ssmmessages:OpenDataChannel",
      ]
      Resource = ["*"]
    },
  ]

  user_data = templatefile("${path.module}/user-data.sh.tftpl", {
    role          = var.role
    script        = file("${path.module}/roadstead-aws.py")
    configuration = var.configuration
    settings = jsonencode(merge(var.settings, {
      role        = var.role
      name        = var.name
      region      = var.site.region
      package     = var.site.package
      secrets     = var.site.secrets
      environment = var.environment
    }))
  })
}

resource "aws_iam_role" "this" {
  name                 = "${var.name}-${var.site.region}"
  permissions_boundary = var.site.boundary_arn
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "ec2.amazonaws.com" } }]
  })
}

resource "aws_iam_role_policy" "this" {
  name = "roadstead"
  role = aws_iam_role.this.name
  policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [for statement in concat(local.common_permissions, var.permissions) : merge(statement, { Effect = "Allow" })]
  })
}

resource "aws_iam_instance_profile" "this" {
  name = aws_iam_role.this.name
  role = aws_iam_role.this.name
}

resource "aws_launch_template" "this" {
  region                 = var.site.region
  name                   = var.name
  image_id               = var.site.image_id
  instance_type          = var.instance_type
  update_default_version = true
  # EC2 accepts 16 KiB.
  user_data = base64gzip(local.user_data)

  iam_instance_profile {
    name = aws_iam_instance_profile.this.name
  }

  network_interfaces {
    security_groups             = [var.security_group_id]
    associate_public_ip_address = false
    delete_on_termination       = true
  }

  metadata_options {
    http_endpoint               = "enabled"
    http_tokens                 = "required"
    http_put_response_hop_limit = 1
  }

  # Scaling needs metrics for each minute.
  monitoring {
    enabled = var.role == "gateway"
  }

  # The root volume has no secrets and no metadata, so it uses the default key of the account.
  block_device_mappings {
    device_name = "/dev/sda1"
    ebs {
      volume_type           = "gp3"
      volume_size           = var.disk_gib
      throughput            = var.role == "gateway" ? 250 : 125 # MiB/s: the disk tier has to fill the network.
      encrypted             = true
      delete_on_termination = true
    }
  }

  # The permissions of a node refer to the tag `roadstead`.
  dynamic "tag_specifications" {
    for_each = ["instance", "network-interface", "volume"]
    content {
      resource_type = tag_specifications.value
      tags          = merge(var.site.tags, { Name = var.name, roadstead = var.name })
    }
  }

  depends_on = [aws_iam_role_policy.this]
}

output "launch_template" {
  value = { id = aws_launch_template.this.id, version = tostring(aws_launch_template.this.latest_version) }
}

output "role" {
  value = { name = aws_iam_role.this.name, arn = aws_iam_role.this.arn }
}
