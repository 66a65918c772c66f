variable "name" {
  description = "Prefix for all resource names. It must be unique in the account. Changing it creates a new, empty cluster."
  type        = string
  default     = "roadstead"

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,18}[a-z0-9]$", var.name))
    error_message = "Use 2 to 20 lower-case letters, digits and hyphens, beginning with a letter, because the name becomes part of bucket names."
  }
}

variable "hostname" {
  description = "Host name that clients pull from, such as images.example.com. In each VPC, it resolves to that region's load balancer."
  type        = string

  validation {
    condition     = can(regex("^([a-z0-9-]+\\.)+[a-z0-9-]+$", var.hostname))
    error_message = "Use a lower-case DNS name without a scheme or port, such as images.example.com."
  }
}

variable "package" {
  description = "Path to the Roadstead Debian package. If the file's contents change, the next apply upgrades the cluster."
  type        = string

  validation {
    condition     = fileexists(var.package)
    error_message = "The package file does not exist. See docs/running/one-server.md for how to build the Debian package."
  }
}

variable "regions" {
  description = <<-TEXT
    The cluster's regions, keyed by AWS region name.

    first_node       Use 1 for the home region, which runs voters 1 to 3. Every other region runs a learner with this node ID (4 to 99).
                     Never change this value for an existing region, except to promote it as docs/running/aws.md describes.
    network          The output of the `network` module, or your own VPC with three private subnets in different zones. `node_address`
                     must be an unused IP address in its subnet.
    certificate_arn  An AWS Certificate Manager certificate for `hostname`, in the same region.
    image_id         An Ubuntu AMI (24.04 or later) that matches the package's architecture. Defaults to the latest Ubuntu 24.04 for amd64
                     at the time of the first apply.
  TEXT
  type = map(object({
    first_node = number
    network = object({
      vpc_id  = string
      cidr    = string
      subnets = list(object({ id = string, zone = string, node_address = string }))
    })
    certificate_arn = string
    image_id        = optional(string)
  }))

  validation {
    condition     = length([for region in var.regions : region if region.first_node == 1]) == 1
    error_message = "Exactly one region must have first_node = 1. That region runs the three voters."
  }

  validation {
    condition = (
      alltrue([for region in var.regions : region.first_node == 1 || (region.first_node >= 4 && region.first_node < 100)]) &&
      length(distinct([for region in var.regions : region.first_node])) == length(var.regions)
    )
    error_message = "Give each additional region its own first_node, from 4 to 99. Node IDs 1 to 3 are reserved for the voters."
  }

  validation {
    condition     = alltrue([for region in var.regions : length(distinct(region.network.subnets[*].zone)) == 3 && length(region.network.subnets) == 3])
    error_message = "Each network needs three subnets in different availability zones."
  }
}

variable "client_cidrs" {
  description = "CIDR blocks that are allowed to pull, in addition to each region's VPC."
  type        = set(string)
  default     = []
}

variable "redirect_cidrs" {
  description = "CIDR blocks whose clients download layers of 16 MiB or more directly from S3. They need an S3 gateway endpoint."
  type        = set(string)
  default     = []
}

variable "cross_zone_load_balancing" {
  description = "Whether to balance each client's connections across the gateways in all zones. If your clients are spread evenly across zones, set this to `false` to avoid cross-zone traffic charges."
  type        = bool
  default     = true
}

variable "monitoring_cidrs" {
  description = "CIDR blocks that are allowed to scrape metrics from nodes (port 7001) and gateways (port 8081)."
  type        = set(string)
  default     = []
}

variable "storage_budget" {
  description = "Storage limit for cached images in each region's bucket."
  type        = string
  default     = "1TB"
}

variable "nodes" {
  description = "Instance type and metadata volume size for each node."
  type = object({
    instance_type = optional(string, "t3.small")
    volume_gib    = optional(number, 20)
  })
  default = {}
}

variable "gateways" {
  description = "Instance type, disk size and number of gateways in each region. Gateways are added when their average outbound traffic exceeds `target_gbps` Gbit/s."
  type = object({
    instance_type = optional(string, "c6in.large")
    disk_gib      = optional(number, 100)
    min           = optional(number, 3)
    max           = optional(number, 9)
    target_gbps   = optional(number, 1.5)
  })
  default = {}

  validation {
    condition     = var.gateways.min >= 1 && var.gateways.max >= var.gateways.min
    error_message = "Set min to at least 1, and max to at least min."
  }
}

variable "gateway_environment" {
  description = "Additional gateway settings as environment variables, such as ROADSTEAD_BLOB_MEMORY. They are stored unencrypted in EC2 user data, so use `gateway_secrets` for secrets."
  type        = map(string)
  default     = {}
}

variable "gateway_secrets" {
  description = "Map of names to Secrets Manager ARNs. Each gateway reads these secrets at startup, and makes them available as /run/roadstead/secret_NAME."
  type        = map(string)
  default     = {}

  validation {
    condition = alltrue([
      for name, arn in var.gateway_secrets : can(regex("^[\\w.-]+$", name)) && can(regex("^arn:[^:]+:secretsmanager:[^:]+:\\d+:secret:[^:]+$", arn))
    ])
    error_message = "Use letters, digits, dots, hyphens and underscores in each name, and the complete ARN of a secret as its value."
  }
}

variable "permissions_boundary_arn" {
  description = "ARN of the IAM policy to use as the permissions boundary for all roles."
  type        = string
  default     = null
}

variable "restore" {
  description = "Backup to restore: `newest` or a backup's name. If node 1 has an empty volume and the other voters have no quorum, node 1 starts a new cluster from this backup. Set this for a single apply only."
  type        = string
  default     = null

  validation {
    condition     = var.restore != ""
    error_message = "Use `newest`, the name of a backup, or null."
  }
}

variable "deletion_protection" {
  description = "Whether to make `terraform destroy` fail before it deletes anything. To destroy the cluster or remove a region, first set this to `false` and apply."
  type        = bool
  default     = true
}
