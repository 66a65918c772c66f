variable "hostname" {
  description = "Host name that clients pull from, such as images.example.com."
  type        = string
}

variable "public_zone_id" {
  description = "ID of the public Route 53 zone that contains `hostname`."
  type        = string
}

variable "package" {
  description = "Path to the Roadstead Debian package for amd64."
  type        = string
}

variable "regions" {
  description = "The regions in use, beginning with the home region. Change this only to promote a region, or when a lost region comes back."
  type        = list(string)
  default     = ["eu-central-1", "us-east-2"]
}

variable "deletion_protection" {
  description = "Whether to protect the cluster from deletion. To destroy it, first set this to `false` and apply."
  type        = bool
  default     = true
}

variable "restore" {
  description = "Backup to restore the cluster from: `newest` or a backup's name. Set this for a single apply only."
  type        = string
  default     = null
}
