# A cluster on one machine: three nodes, two gateways, a bucket and a load balancer. Run `docker compose up` to create or restart it.
# docs/running/containers.md describes how to use it.
name: roadstead

x-roadstead: &roadstead
  image: ${ROADSTEAD_IMAGE:-roadstead}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *roadstead
  command: node
  restart: unless-stopped
  depends_on:
    secrets: { condition: service_completed_successfully }

x-node-environment: &node-environment
  ROADSTEAD_LISTEN: 0.0.0.0:7000
  ROADSTEAD_ADMIN_LISTEN: 0.0.0.0:8081
  ROADSTEAD_CLUSTER_CA: /secrets/ca.pem
  ROADSTEAD_CLUSTER_CERTIFICATE: /secrets/node.pem
  ROADSTEAD_CLUSTER_KEY: /secrets/node.key

# One-off cluster commands. They are retried on failure, because a node may still be starting.
x-cluster: &cluster
  <<: *roadstead
  entrypoint: [/usr/local/bin/roadstead, cluster]
  restart: on-failure:10
  volumes: ["secrets:/secrets:ro"]
  environment:
    ROADSTEAD_NODE: node-1:7000
    ROADSTEAD_ADMIN_CA: /secrets/ca.pem
    ROADSTEAD_ADMIN_CERTIFICATE: /secrets/admin.pem
    ROADSTEAD_ADMIN_KEY: /secrets/admin.key

x-gateway: &gateway
  <<: *roadstead
  command: gateway
  restart: unless-stopped
  # Must be longer than `drain_delay` plus `drain_timeout`.
  stop_grace_period: 75s
  networks: [default, storage]
  depends_on:
    cluster: { condition: service_completed_successfully }
    s3: { condition: service_started }

x-gateway-environment: &gateway-environment
  ROADSTEAD_NODES: node-1:7000,node-2:7000,node-3:7000
  ROADSTEAD_LISTEN: 0.0.0.0:8080
  ROADSTEAD_ADMIN_LISTEN: 0.0.0.0:8081
  ROADSTEAD_PEER_LISTEN: 0.0.0.0:7100
  # Only this project's containers can reach the gateways, and the load balancer overwrites any forwarding headers that clients send.
  ROADSTEAD_TRUSTED_PROXIES: 10.0.0.0/8,172.16.0.0/12,192.168.0.0/16
  ROADSTEAD_CLUSTER_CA: /secrets/ca.pem
  ROADSTEAD_CLUSTER_CERTIFICATE: /secrets/gateway.pem
  ROADSTEAD_CLUSTER_KEY: /secrets/gateway.key
  ROADSTEAD_SECRET_KEY_FILE: /secrets/secret-key
  ROADSTEAD_ADMIN_TOKEN_FILE: /secrets/admin-token
  ROADSTEAD_STORAGE_BUDGET: ${ROADSTEAD_STORAGE_BUDGET:-50GB}
  # Both gateways and the bucket share one disk.
  ROADSTEAD_BLOB_DISK: ${ROADSTEAD_BLOB_DISK:-10GB}
  ROADSTEAD_STORAGE_S3_ENDPOINT: http://s3:3900
  ROADSTEAD_STORAGE_S3_ALLOW_HTTP: "true"
  ROADSTEAD_STORAGE_S3_REGION: garage
  ROADSTEAD_STORAGE_S3_BUCKET: &bucket roadstead
  ROADSTEAD_STORAGE_S3_ACCESS_KEY_ID: &s3-key-id GK000000000000000000000000
  ROADSTEAD_STORAGE_S3_SECRET_ACCESS_KEY_ENV: S3_SECRET_ACCESS_KEY
  # A fixed key is enough here, because only the gateways can reach the S3 server (on the internal `storage` network).
  S3_SECRET_ACCESS_KEY: &s3-key "0000000000000000000000000000000000000000000000000000000000000000"

# Each worker has a directory under `checks` that holds its token and any files that its check needs. See docs/guides/checks.md.
x-worker: &worker
  <<: *roadstead
  image: ${ROADSTEAD_WORKER_IMAGE:-roadstead-worker}
  build: { context: ., dockerfile: worker.Dockerfile, args: { ROADSTEAD_IMAGE: "${ROADSTEAD_IMAGE:-roadstead}" } }
  profiles: [checks]
  restart: unless-stopped
  environment: { ROADSTEAD_URL: "http://gateway-1:8080", HOME: /tmp }
  tmpfs: [/tmp]

services:
  # Creates the certificates and secrets on the first run. It uses the HAProxy image, which includes a shell and openssl.
  secrets:
    image: &haproxy ${ROADSTEAD_HAPROXY_IMAGE:-haproxy:3.2}
    user: root
    network_mode: none
    command: [sh, /create-secrets.sh]
    volumes:
      - ./compose/create-secrets.sh:/create-secrets.sh:ro
      - secrets:/secrets
      - certificate:/certificate

  node-1:
    <<: *node
    # Builds the Roadstead image, which the other services share, if it is not available locally and cannot be pulled.
    build: { context: .., dockerfile: deploy/Dockerfile }
    environment: { <<: *node-environment, ROADSTEAD_NODE_ID: 1, ROADSTEAD_ADDRESS: "node-1:7000" }
    volumes: ["node-1:/data", "secrets:/secrets:ro"]
  node-2:
    <<: *node
    environment: { <<: *node-environment, ROADSTEAD_NODE_ID: 2, ROADSTEAD_ADDRESS: "node-2:7000" }
    volumes: ["node-2:/data", "secrets:/secrets:ro"]
  node-3:
    <<: *node
    environment: { <<: *node-environment, ROADSTEAD_NODE_ID: 3, ROADSTEAD_ADDRESS: "node-3:7000" }
    volumes: ["node-3:/data", "secrets:/secrets:ro"]

  cluster-init:
    <<: *cluster
    # Checking the other nodes prevents node 1 from creating a second cluster if it loses its volume.
    command: init --other node-2:7000 --other node-3:7000
    depends_on:
      node-1: { condition: service_started }
      node-2: { condition: service_started }
      node-3: { condition: service_started }
  cluster-add-2:
    <<: *cluster
    command: add --id 2 --address node-2:7000
    depends_on:
      node-2: { condition: service_started }
      cluster-init: { condition: service_completed_successfully }
  # You can also use this service to run other cluster commands, such as `docker compose run --rm --no-deps cluster status`.
  cluster:
    <<: *cluster
    command: add --id 3 --address node-3:7000
    depends_on:
      node-3: { condition: service_started }
      cluster-add-2: { condition: service_completed_successfully }

  gateway-1:
    <<: *gateway
    environment: { <<: *gateway-environment, ROADSTEAD_GATEWAY_ID: gateway-1, ROADSTEAD_PEER_ADDRESS: "gateway-1:7100" }
    volumes: ["gateway-1:/data", "secrets:/secrets:ro"]
  gateway-2:
    <<: *gateway
    environment: { <<: *gateway-environment, ROADSTEAD_GATEWAY_ID: gateway-2, ROADSTEAD_PEER_ADDRESS: "gateway-2:7100" }
    volumes: ["gateway-2:/data", "secrets:/secrets:ro"]

  s3:
    image: ${ROADSTEAD_GARAGE_IMAGE:-dxflrs/garage:v2.5.0}
    command: [/garage, server, --single-node, --default-bucket]
    restart: unless-stopped
    networks: [storage]
    environment:
      GARAGE_DEFAULT_BUCKET: *bucket
      GARAGE_DEFAULT_ACCESS_KEY: *s3-key-id
      GARAGE_DEFAULT_SECRET_KEY: *s3-key
    volumes:
      - ./compose/garage.toml:/etc/garage.toml:ro
      - s3:/var/lib/garage

  load-balancer:
    image: *haproxy
    restart: unless-stopped
    ports: ["${ROADSTEAD_PORT:-8443}:8443"]
    depends_on:
      gateway-1: { condition: service_healthy }
      gateway-2: { condition: service_healthy }
    volumes:
      - ./compose/haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro
      - certificate:/certificate:ro

  signed:
    <<: *worker
    command: check run signed --token-file /check/token -- cosign verify --allow-http-registry --key /check/vendor.pub {image}
    volumes: ["./checks/signed:/check:ro"]
  scanned:
    <<: *worker
    # This scan only reports findings. To block images, add: --exit-code 1 --severity CRITICAL --ignore-unfixed
    command: >-
      check run scanned --token-file /check/token --findings sarif
      -- trivy image --insecure --scanners vuln --format sarif
      --db-repository gateway-1:8080/all/ghcr.io/aquasecurity/trivy-db:2
      --java-db-repository gateway-1:8080/all/ghcr.io/aquasecurity/trivy-java-db:1
      {image}
    volumes: ["./checks/scanned:/check:ro"]

  prometheus:
    image: ${ROADSTEAD_PROMETHEUS_IMAGE:-prom/prometheus:v3.15.0}
    profiles: [monitoring]
    restart: unless-stopped
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./compose/prometheus.yaml:/etc/prometheus/prometheus.yml:ro
      - ./monitoring/alerts.yaml:/etc/prometheus/alerts.yaml:ro
      - prometheus:/prometheus

  grafana:
    image: ${ROADSTEAD_GRAFANA_IMAGE:-grafana/grafana:13.3.0}
    profiles: [monitoring]
    restart: unless-stopped
    ports: ["127.0.0.1:3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /dashboards/roadstead.json
    volumes:
      - ./compose/grafana.yaml:/etc/grafana/provisioning/datasources/prometheus.yaml:ro
      - ./monitoring/dashboard.json:/dashboards/roadstead.json:ro

networks:
  storage:
    internal: true

volumes:
  secrets:
  certificate:
  node-1:
  node-2:
  node-3:
  gateway-1:
  gateway-2:
  s3:
  prometheus:
