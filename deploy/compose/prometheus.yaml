# Prometheus configuration for deploy/compose.yaml.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yaml]

scrape_configs:
  - job_name: roadstead-node
    static_configs:
      - targets: ["node-1:8081", "node-2:8081", "node-3:8081"]
  - job_name: roadstead-gateway
    static_configs:
      - targets: ["gateway-1:8081", "gateway-2:8081"]
