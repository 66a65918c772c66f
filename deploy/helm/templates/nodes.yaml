{{- if .Values.nodes.replicas }}
{{- $name := printf "%s-node" (include "roadstead.name" .) }}
{{- $first := include "roadstead.firstNode" . | int }}
{{- $external := .Values.nodes.external }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must reach each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "roadstead.component" (list . "node") | nindent 4 }}
  ports:
    - {name: cluster, port: 7000, targetPort: cluster}
{{- if $external.domain }}
{{- range $number := untilStep $first (add $first .Values.nodes.replicas | int) 1 }}
---
# Each node has its own Service, because gateways must be able to reach the leader.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $number }}
  labels: {{- include "roadstead.labels" $ | nindent 4 }}
  annotations:
    external-dns.kubernetes.io/hostname: node-{{ $number }}.{{ $external.domain }}
    # For ExternalDNS before 0.22.
    external-dns.alpha.kubernetes.io/hostname: node-{{ $number }}.{{ $external.domain }}
    {{- with $external.annotations }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: {{ toJson $external.sourceRanges }}
  publishNotReadyAddresses: true
  selector:
    {{- include "roadstead.component" (list $ "node") | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote $number }}
  ports:
    - {name: cluster, port: 7000, targetPort: cluster}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.nodes.replicas }}
  # The pod index is used as the node ID.
  ordinals: {start: {{ $first }}}
  # A node becomes ready only when a majority of the nodes are running.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "roadstead.component" (list . "node") | nindent 6 }}
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . .Values.nodes "node") | nindent 6 }}
    spec:
      {{- include "roadstead.pod" . | nindent 6 }}
      {{- include "roadstead.scheduling" (list . .Values.nodes "node") | nindent 6 }}
      terminationGracePeriodSeconds: 60
      containers:
        - name: node
          args: [node]
          {{- include "roadstead.container" . | nindent 10 }}
          env:
            - name: ROADSTEAD_NODE_ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if $external.domain }}
            - {name: ROADSTEAD_ADDRESS, value: {{ include "roadstead.memberAddress" (list . "$(ROADSTEAD_NODE_ID)") }}}
            {{- else }}
            - {name: ROADSTEAD_ADDRESS, value: $(POD_NAME).{{ $name }}.{{ include "roadstead.domain" . }}:7000}
            {{- end }}
            - {name: ROADSTEAD_LISTEN, value: "{{ include "roadstead.anyAddress" . }}:7000"}
            - {name: ROADSTEAD_ADMIN_LISTEN, value: "{{ include "roadstead.anyAddress" . }}:7001"}
            - {name: ROADSTEAD_DATA_DIR, value: /data/node}
            - {name: ROADSTEAD_LOG_FORMAT, value: {{ .Values.config.log_format }}}
            - {name: ROADSTEAD_METRICS_TOKEN_FILE, value: /etc/roadstead/secret/metrics-token}
            - {name: ROADSTEAD_CLUSTER_CA, value: /etc/roadstead/cluster/ca.crt}
            - {name: ROADSTEAD_CLUSTER_CERTIFICATE, value: /etc/roadstead/cluster/tls.crt}
            - {name: ROADSTEAD_CLUSTER_KEY, value: /etc/roadstead/cluster/tls.key}
            - {name: ROADSTEAD_ADMIN_CA, value: /etc/roadstead/cluster/ca.crt}
            - {name: ROADSTEAD_ADMIN_CERTIFICATE, value: /etc/roadstead/cluster/tls.crt}
            - {name: ROADSTEAD_ADMIN_KEY, value: /etc/roadstead/cluster/tls.key}
          {{- include "roadstead.variables" .Values.nodes | nindent 10 }}
          ports:
            - {name: cluster, containerPort: 7000}
            - {name: node-admin, containerPort: 7001}
          # The probes are answered once the node has verified its files, for which this allows 30 minutes.
          startupProbe:
            httpGet: {path: /livez, port: node-admin}
            periodSeconds: 2
            failureThreshold: 900
          livenessProbe:
            httpGet: {path: /livez, port: node-admin}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: node-admin}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.nodes.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: cluster, mountPath: /etc/roadstead/cluster, readOnly: true}
            - {name: secret, mountPath: /etc/roadstead/secret, readOnly: true}
            {{- with .Values.nodes.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: cluster
          secret: {secretName: {{ include "roadstead.certificateSecret" (list . "node") }}}
        - name: secret
          secret:
            secretName: {{ include "roadstead.secret" . }}
            items: [{key: metrics-token, path: metrics-token}]
        {{- with .Values.nodes.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec: {{- include "roadstead.nodeVolume" . | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # A node that is not ready must not block its machine from being drained.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "roadstead.component" (list . "node") | nindent 6 }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "roadstead.component" (list . "node") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: cluster}]
      {{- /* Load balancers may replace the source address, so they restrict it themselves. */}}
      {{- if not $external.domain }}
      from:
        - podSelector:
            matchLabels: {{- include "roadstead.selector" . | nindent 14 }}
      {{- end }}
    - ports: [{port: node-admin}]
      from: [{namespaceSelector: {}}]
{{- end }}
{{- end }}
