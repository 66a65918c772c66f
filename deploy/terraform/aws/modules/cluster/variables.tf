variable "name" {
  description = "Prefix of the names of all resources. It must be unique in the account. Changing it creates a new, empty cluster."
  type        = string
  default     = "roadstead"

  validation {
    condition     = can(regex("^[a-z][a-z0-9-]{0,18}[a-z0-9]$", var.name))
    error_message = "Use 2 to 20 lower-case letters, digits and hyphens, beginning with a letter: the name is a part of bucket names."
  }
}

variable "hostname" {
  description = "Name from which clients pull, such as images.example.com. In each VPC, it resolves to the load balancer of that region."
  type        = string

  validation {
    condition     = can(regex("^([a-z0-9-]+\\.)+[a-z0-9-]+$", var.hostname))
    error_message = "Use a DNS name in lower case, without a scheme or port, such as images.example.com."
  }
}

variable "package" {
  description = "Path of the Debian package of Roadstead. A file with another content upgrades the cluster."
  type        = string

  validation {
    condition     = fileexists(var.package)
    error_message = "There is no such file. Build the Debian package: see docs/running/one-server.md."
  }
}

variable "regions" {
  description = <<-TEXT
    The regions of the cluster, by their names in AWS.

    first_node       1 for the primary region, which has the voters 1 to 3. Each other region has one learner with this number, from 4.
                     Never change the number of a region.
    network          The output of the module `network`, or a VPC with three private subnets in different zones. `node_address` is an
                     unused address of the subnet.
    certificate_arn  A certificate for `hostname` in AWS Certificate Manager of that region.
    image_id         An AMI of Ubuntu 24.04 or later, for the architecture of the package. Default: the latest Ubuntu 24.04 for amd64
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
    error_message = "Exactly one region needs first_node = 1. It has the three voters."
  }

  validation {
    condition = (
      alltrue([for region in var.regions : region.first_node == 1 || (region.first_node >= 4 && region.first_node < 100)]) &&
      length(distinct([for region in var.regions : region.first_node])) == length(var.regions)
    )
    error_message = "Give each further region its own first_node, from 4 to 99. The numbers 1 to 3 are those of the voters."
  }

  validation {
    condition     = alltrue([for region in var.regions : length(distinct(region.network.subnets[*].zone)) == 3 && length(region.network.subnets) == 3])
    error_message = "Each network needs three subnets in different availability zones."
  }
}

variable "client_cidrs" {
  description = "Networks that may pull, besides the VPC of the region."
  type        = set(string)
  default     = []
}

variable "redirect_cidrs" {
  description = "Networks whose clients download layers of 16 MiB or more directly from S3. They need an S3 gateway endpoint."
  type        = set(string)
  default     = []
}

variable "cross_zone_load_balancing" {
  description = "Whether each client is served by the gateways of all zones. `false` saves the charge for traffic between zones, and suits clients that are spread evenly."
  type        = bool
  default     = true
}

variable "monitoring_cidrs" {
  description = "Networks that may read the metrics of nodes (port 7001) and gateways (port 8081)."
  type        = set(string)
  default     = []
}

variable "storage_budget" {
  description = "Space that images may take in the bucket of each region."
  type        = string
  default     = "1TB"
}

variable "nodes" {
  description = "Size of each node, and of its volume for the metadata."
  type = object({
    instance_type = optional(string, "t3.small")
    volume_gib    = optional(number, 20)
  })
  default = {}
}

variable "gateways" {
  description = "Size and number of the gateways of each region. Gateways are added when they send more than `target_gbps` Gbit/s on average."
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
  description = "Further settings of the gateways as environment variables, such as ROADSTEAD_BLOB_MEMORY. User data is not encrypted: use `gateway_secrets` for secrets."
  type        = map(string)
  default     = {}
}

variable "gateway_secrets" {
  description = "ARNs of secrets in Secrets Manager, by name. Each gateway reads them at its start, and has them in /run/roadstead/secret_NAME."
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
  description = "IAM policy that is the permissions boundary of all roles."
  type        = string
  default     = null
}

variable "restore" {
  description = "`newest`, or the name of a backup. If node 1 has a blank volume and the other voters have no quorum, it starts a new cluster from this backup. Set it for one apply only."
  type        = string
  default     = null

  validation {
    condition     = var.restore != ""
    error_message = "Use `newest`, the name of a backup, or null."
  }
}

variable "deletion_protection" {
  description = "Whether `terraform destroy` fails before it deletes anything. Apply `false` before you destroy the cluster or remove a region."
  type        = bool
  default     = true
}
