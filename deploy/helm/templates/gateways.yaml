{{- $name := printf "%s-gateway" (include "roadstead.name" .) }}
{{- $config := include "roadstead.gatewayToml" . }}
{{- $scheme := empty .Values.tlsSecret | ternary "HTTP" "HTTPS" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
data:
  gateway.toml: | {{- $config | nindent 4 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  annotations:
    checksum/pods: {{ include "roadstead.gatewayChecksum" . }}
spec:
  # The HorizontalPodAutoscaler sets `replicas`.
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 25%}
  selector:
    matchLabels:
      {{- include "roadstead.component" (list . "gateway") | nindent 6 }}
  template:
    metadata:
      {{- /* The checksum starts new pods when the configuration changes. */}}
      {{- $own := dict "podLabels" (include "roadstead.identityLabels" . | fromYaml) "podAnnotations" (dict "checksum/config" (sha256sum $config)) }}
      {{- include "roadstead.podMetadata" (list . (merge $own .Values.gateways) "gateway") | nindent 6 }}
    spec:
      serviceAccountName: {{ $name }}
      {{- include "roadstead.pod" . | nindent 6 }}
      {{- include "roadstead.scheduling" (list . .Values.gateways "gateway") | nindent 6 }}
      {{- $delay := include "roadstead.seconds" .Values.config.drain_delay }}
      # Allow an extra 20 s to hand over downloads and flush the audit log.
      terminationGracePeriodSeconds: {{ add $delay (include "roadstead.seconds" .Values.config.drain_timeout) 20 }}
      containers:
        - name: gateway
          args: [gateway, --config, /etc/roadstead/config/gateway.toml]
          {{- include "roadstead.container" . | nindent 10 }}
          env:
            - name: ROADSTEAD_GATEWAY_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: ROADSTEAD_PEER_ADDRESS, value: "{{ .Values.ipv6 | ternary "[$(POD_IP)]" "$(POD_IP)" }}:7100"}
            - name: ROADSTEAD_SECRET_KEY
              valueFrom: {secretKeyRef: {name: {{ include "roadstead.secret" . }}, key: secret-key}}
            - name: ROADSTEAD_ADMIN_TOKEN
              valueFrom: {secretKeyRef: {name: {{ include "roadstead.secret" . }}, key: admin-token}}
          {{- include "roadstead.variables" .Values.gateways | nindent 10 }}
          ports:
            - {name: pulls, containerPort: 8080}
            - {name: peers, containerPort: 7100}
            - {name: gateway-admin, containerPort: 8081}
          livenessProbe:
            httpGet: {path: /livez, port: gateway-admin, scheme: {{ $scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: gateway-admin, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.gateways.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config, readOnly: true}
            - {name: data, mountPath: /data}
            - {name: cluster, mountPath: /etc/roadstead/cluster, readOnly: true}
            - {name: secret, mountPath: /etc/roadstead/secret, readOnly: true}
            {{- if .Values.tlsSecret }}
            - {name: tls, mountPath: /etc/roadstead/tls, readOnly: true}
            {{- end }}
            {{- include "roadstead.fileMounts" . | nindent 12 }}
            {{- if .Values.sharedDirectoryClaim }}
            - {name: blobs, mountPath: /blobs}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        - name: data
          emptyDir: {}
        - name: cluster
          secret: {secretName: {{ include "roadstead.certificateSecret" (list . "gateway") }}}
        - name: secret
          secret:
            secretName: {{ include "roadstead.secret" . }}
            items: [{key: metrics-token, path: metrics-token}]
        {{- with .Values.tlsSecret }}
        - name: tls
          secret: {secretName: {{ . }}}
        {{- end }}
        {{- include "roadstead.fileVolumes" . | nindent 8 }}
        {{- with .Values.sharedDirectoryClaim }}
        - name: blobs
          persistentVolumeClaim: {claimName: {{ . }}}
        {{- end }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}}
  minReplicas: {{ .Values.gateways.minReplicas }}
  maxReplicas: {{ .Values.gateways.maxReplicas }}
  metrics:
    - type: Resource
      resource:
        name: cpu
        target: {type: Utilization, averageUtilization: {{ .Values.gateways.targetCpu }}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  # Rounded up: at least one.
  maxUnavailable: 10%
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "roadstead.component" (list . "gateway") | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "roadstead.name" . }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ quote . }}
  {{- end }}
  selector:
    {{- include "roadstead.component" (list . "gateway") | nindent 4 }}
  ports:
    - name: {{ lower $scheme }}
      port: {{ empty .Values.tlsSecret | ternary 80 443 }}
      targetPort: pulls
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
      appProtocol: {{ lower $scheme }}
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
      {{- include "roadstead.component" (list . "gateway") | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: pulls}]
    - ports: [{port: peers}]
      from:
        - podSelector:
            matchLabels:
              {{- include "roadstead.component" (list . "gateway") | nindent 14 }}
    - ports: [{port: gateway-admin}]
      from: [{namespaceSelector: {}}]
{{- end }}
