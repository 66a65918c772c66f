# Default values for the Roadstead chart. See docs/running/helm.md for the installation guide.
# In this file, a "node" is a Roadstead pod that stores metadata, and a Kubernetes node is called a "machine".

# `nameOverride` replaces `roadstead` in object names, and `fullnameOverride` replaces the whole name prefix.
# You cannot change either after installation.
nameOverride: ""
fullnameOverride: ""

# The Kubernetes cluster's DNS domain.
clusterDomain: cluster.local

# Labels to add to all objects and pods.
commonLabels: {}

image:
  repository: ghcr.io/roadstead/roadstead
  # Defaults to the chart's appVersion.
  tag: ""
  # An image digest (`sha256:…`). If set, it takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent

# Names of the Secrets that hold credentials for pulling the image.
imagePullSecrets: []

# Security contexts for all pods and containers. The defaults meet the `restricted` Pod Security Standard.
# Set a key to `null` to remove it.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

# Gateway settings. The files in deploy/config describe every key. The chart sets addresses, directories and
# certificates for you. You must configure a bucket, unless you set `sharedDirectoryClaim`. For example:
#   storage:
#     s3: {bucket: images, region: eu-central-1}
config:
  # How long a terminating pod keeps accepting connections, so that load balancers and kube-proxy can stop using it.
  drain_delay: 10s
  # How long pulls in progress may take to finish. The pods' termination grace period is derived from both settings.
  drain_timeout: 60s
  # The size of each gateway's disk cache. If you raise it, also raise `ephemeral-storage` in `gateways.resources`.
  blob_disk: 8GiB
  # `text` or `json`. This setting also applies to the nodes.
  log_format: text

# Virtual registries, in the format that `roadstead apply` uses. They are applied on every install, upgrade and rollback,
# together with the upstreams in `config.upstream`. Upstreams that no registry lists are added to `all`. For example:
#   - {name: all, upstreams: [docker-hub, quay]}
#   - {name: ci, upstreams: [docker-hub]}
registries: []

# Each group's rules and teams, which are applied at the same time as the registries. For example:
#   - {path: default, rules: [{effect: cooldown, image: "**", delay: 3d}], teams: {shop: ["acme/shop-*"]}}
groups: []

# Delete registries and upstreams that these values do not declare. Only the groups that these values configure are affected.
prune: false

# Test the bucket before every upgrade, and not only before those that replace running gateways. Set this with Argo CD, which
# cannot tell them apart, but only after the first sync.
alwaysCheckStorage: false

# The kinds of risky change to allow: account_published, ownership_lost, source_changed, cache_lost, pinned_image_lost,
# pulls_refused, check_skipped or access_widened. If a change has a hazard that is not listed here, the Job fails
# and logs the reason.
acceptHazards: []

# Restore the metadata from a backup in the bucket: either `newest` or a backup's name. The nodes need new volumes.
# Pass this with `--set` for a single `helm upgrade --install`. See docs/running/helm.md#restore-a-backup.
# To promote a region after losing the home region, use `learner`. See docs/running/regions.md#promote-another-region.
restore: ""

# The name of a PersistentVolumeClaim to store images in, instead of a bucket. All gateways mount it.
sharedDirectoryClaim: ""

# The name of a Secret to mount at /etc/roadstead/files. Use it for settings in `config` that refer to a file, such as
# `secret_access_key_file`, `password_file` and `upstream_ca`.
filesSecret: ""

# Annotations for the gateways' ServiceAccount, such as `eks.amazonaws.com/role-arn` to access the bucket without a key.
serviceAccountAnnotations: {}

# The name of your own Secret with the keys `secret-key`, `admin-token` and `metrics-token`, each containing 64 random
# hexadecimal digits. By default, a Job creates the Secret if it does not exist yet.
existingSecret: ""

# Use cert-manager to issue and renew the certificates that nodes and gateways use to authenticate each other.
# Otherwise, a Job creates certificates that are valid for ten years.
certManager: false

# Use your own issuer or your own certificates for the nodes and gateways.
certificates:
  # With `certManager`: your issuer, such as {name: roadstead, kind: ClusterIssuer}. By default, the chart creates one.
  issuerRef: {}
  # Without `certManager`: the names of existing Secrets with the keys `ca.crt`, `tls.crt` and `tls.key`.
  gatewaySecret: ""
  nodeSecret: ""

# Join an existing cluster as an additional region. Also set `nodes.replicas` to 1 and `nodes.external`, so that the
# region runs a learner and keeps serving pulls when it is cut off. See docs/running/regions.md.
join:
  # The addresses of the existing cluster's nodes, as HOST:PORT.
  nodes: []
  # The learner's node ID. It must be greater than 5, and different in each region.
  learnerId: 101

# The host name that clients use, such as images.example.com. Clients request tokens from https://HOST, unless you set
# `config.public_url`.
host: ""

# The name of a kubernetes.io/tls Secret with the certificate to present to clients. Leave this empty if an Ingress or
# a Gateway terminates TLS.
tlsSecret: ""

# Set this if your pods have only IPv6 addresses.
ipv6: false

service:
  type: ClusterIP
  annotations: {}
  # Set a fixed address or port if your machines' configuration refers to it. By default, Kubernetes assigns them.
  clusterIP: ""
  nodePort: 0

# Make the Kubernetes cluster's machines pull through Roadstead, using a DaemonSet that writes containerd's hosts.toml.
machines:
  # The registries to mirror, as they appear in image names, such as docker.io. Without any, and without `allHosts`,
  # no DaemonSet is created.
  mirrors: []
  # Mirror every other registry too, except those in `exclude` and that of Roadstead's own image. Requires `tokenSecret`.
  allHosts: false
  # The registries that a machine needs in order to start: those of the pause image, network plugin, DNS and storage driver.
  exclude: [registry.k8s.io]
  # A Secret whose `token` key holds a token from `roadstead token create`. The machines use it for all pulls, and pods
  # can then pull private images with their own pull secrets.
  tokenSecret: ""
  # The prefix of the virtual registry to pull from. `helm test` uses it too.
  prefix: all
  # This must match containerd's `config_path`.
  hostsDirectory: /etc/containerd/certs.d
  nodeSelector: {}
  tolerations: [{operator: Exists}]
  priorityClassName: ""

# Workers that run checks, with one Deployment for each check name. They can run on the same machines as the gateways.
workers: {}
#  signed:
#    # Build this image from deploy/worker.Dockerfile. Defaults to the Roadstead image.
#    image: registry.example.com/roadstead-worker:0.4.0
#    # A Secret that is mounted at /check. Its `token` key holds a token from `roadstead token create NAME --check signed`.
#    secret: check-signed
#    # Arguments for `roadstead check run signed`. Unless you set `tlsSecret`, workers reach the gateways over plain HTTP.
#    args: [--, cosign, verify, --allow-http-registry, --key, /check/vendor.pub, "{image}"]
#    replicas: 1
#  scanned:
#    image: registry.example.com/roadstead-worker:0.4.0
#    secret: check-scanned
#    # This scan only reports findings. To block images, add: --exit-code=1, --severity=CRITICAL, --ignore-unfixed
#    # Replace HOST with the host in the worker's ROADSTEAD_URL. See docs/guides/checks.md to exempt these databases from checks.
#    args: [--findings, sarif, --, trivy, image, --insecure, --scanners=vuln, --format=sarif,
#      "--db-repository=HOST/all/ghcr.io/aquasecurity/trivy-db:2",
#      "--java-db-repository=HOST/all/ghcr.io/aquasecurity/trivy-java-db:1", "{image}"]
#    resources: {limits: {memory: 2Gi}}

# The image that `helm test` pulls through Roadstead.
testImage: library/alpine:3.20

ingress:
  enabled: false
  className: ""
  annotations: {}
  # The name of a kubernetes.io/tls Secret. cert-manager creates it if `annotations` specifies an issuer.
  tlsSecret: ""

httpRoute:
  enabled: false
  # The Gateway API Gateways to attach the route to, for example: [{name: public, namespace: gateways}]
  parentRefs: []

gateways:
  minReplicas: 2
  maxReplicas: 10
  # The autoscaler's target CPU utilisation, as a percentage of the CPU request. Requires metrics-server.
  targetCpu: 70
  # Environment variables, such as `HTTPS_PROXY` for upstreams, or `OTEL_EXPORTER_OTLP_ENDPOINT` for traces.
  env: {}
  # Environment variables from Secrets and ConfigMaps, for example: [{secretRef: {name: passwords}}]
  envFrom: []
  # Additional volumes and mounts, in pod spec format. They are also added to the Jobs that read `config`.
  extraVolumes: []
  extraVolumeMounts: []
  # Up to a quarter of the memory limit is used to cache layers. Ephemeral storage must cover `config.blob_disk`, plus
  # downloads in progress.
  resources:
    requests: {cpu: 500m, memory: 1Gi, ephemeral-storage: 10Gi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # Affinity rules, in pod spec format.
  affinity: {}
  # These replace the default constraints, which prefer different machines and zones. A constraint without a
  # `labelSelector` applies to the gateway pods.
  topologySpreadConstraints: []
  podAnnotations: {}
  podLabels: {}

# The pods that store Roadstead's metadata.
nodes:
  # Use 3 or 5 in production. One node is enough for evaluation. With `join`, use 1 for the region's learner.
  # You can also use 0 with `join`, but the region then depends on the nodes of other regions.
  replicas: 3
  # Require a different machine for each node. If false, different machines are preferred but not required.
  separateMachines: false
  volume:
    # If you scan more than 1,000 new images a day, see docs/running/sizing.md.
    size: 10Gi
    # Defaults to the cluster's default StorageClass.
    storageClassName: ""
  # Environment variables, such as `OTEL_EXPORTER_OTLP_ENDPOINT` for traces.
  env: {}
  envFrom: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  # These work as they do for the gateways. The chart's Jobs can run on the same machines as the nodes, and get the same
  # annotations and labels.
  affinity: {}
  topologySpreadConstraints: []
  podAnnotations: {}
  podLabels: {}
  # Expose the nodes to other regions, with one LoadBalancer Service for each node.
  external:
    # Node 1's address becomes node-1.DOMAIN:7000, and so on. Each name must resolve to that node's load balancer in
    # all regions.
    domain: ""
    # The networks that may connect. List the networks of all regions, including this one.
    sourceRanges: []
    # Annotations for the Services, for example to request an internal load balancer.
    annotations: {}

# Allow only this release's pods to reach the gateways' peer ports and the nodes (unless `nodes.external` is set).
# Any pod can reach the metrics ports, which require a token.
networkPolicy:
  enabled: true

# Create a ServiceMonitor for the Prometheus operator.
serviceMonitor:
  enabled: false
  # Labels that match your Prometheus instance's selector.
  labels: {}

# Create a PrometheusRule with Roadstead's alerts. The alerts cover every release that Prometheus scrapes, so enable
# them in only one release.
prometheusRule:
  enabled: false
  # Labels that match your Prometheus instance's selector.
  labels: {}
  # The names of any alerts to omit.
  without: []

# Create a ConfigMap with the dashboard, for Grafana's sidecar to load.
dashboard:
  enabled: false
  # Labels that match the sidecar's selector.
  labels: {grafana_dashboard: "1"}
