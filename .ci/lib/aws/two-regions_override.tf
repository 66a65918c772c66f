# Settings that the test adds to the example.
module "cluster" {
  redirect_cidrs  = ["10.81.0.0/16"]
  gateway_secrets = { metrics = "arn:aws:secretsmanager:${var.regions[0]}:111122223333:secret:monitoring/metrics-1" }
  gateway_environment = {
    ROADSTEAD_METRICS_TOKEN_FILE = "/run/roadstead/secret_metrics"
    ROADSTEAD_BACKUP_INTERVAL    = "5s"
  }
}
