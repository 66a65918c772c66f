{{- if .Values.serviceMonitor.enabled }}
{{- $name := printf "%s-metrics" (include "roadstead.name" .) }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "roadstead.selector" . | nindent 4 }}
  ports:
    - {name: gateways, port: 8081, targetPort: gateway-admin}
    - {name: nodes, port: 7001, targetPort: node-admin}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "roadstead.component" (list . "metrics") | nindent 6 }}
  endpoints:
    {{- range $port := list "gateways" "nodes" }}
    - port: {{ $port }}
      authorization:
        credentials: {name: {{ include "roadstead.secret" $ }}, key: metrics-token}
      # The alerts judge each region separately.
      relabelings:
        - {action: replace, targetLabel: region, replacement: {{ dig "cluster" "region" "default" $.Values.config | quote }}}
      {{- if and $.Values.tlsSecret (eq $port "gateways") }}
      scheme: https
      # The certificate covers the host name that clients use, not the pod addresses.
      tlsConfig: {insecureSkipVerify: true}
      {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "roadstead.name" . }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  groups:
    {{- range (include "roadstead.monitoringFile" (list . "alerts.yaml") | fromYaml).groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- if not (has .alert $.Values.prometheusRule.without) }}
        - {{ toYaml . | indent 10 | trim }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- end }}
{{- if .Values.dashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "roadstead.name" . }}-dashboard
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    {{- with .Values.dashboard.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  roadstead.json: |
    {{- include "roadstead.monitoringFile" (list . "dashboard.json") | trim | nindent 4 }}
{{- end }}
