{{- if .Values.machines.mirrors }}
{{- $machines := .Values.machines }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ include "roadstead.name" . }}-machine
  labels: {{- include "roadstead.labels" . | nindent 4 }}
spec:
  # A pod removes hosts.toml when it stops, unless its successor is already running.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "roadstead.component" (list . "machine") | nindent 6 }}
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . $machines "machine") | nindent 6 }}
    spec:
      {{- /* The directory belongs to root. Its owner needs no capabilities. */}}
      {{- $root := dict "securityContext" (dict "runAsUser" 0 "runAsGroup" 0 "seccompProfile" (dict "type" "RuntimeDefault")) }}
      {{- merge $root (omit (include "roadstead.pod" . | fromYaml) "securityContext") | toYaml | nindent 6 }}
      {{- include "roadstead.machines" $machines | nindent 6 }}
      containers:
        - name: mirror
          {{- $url := printf "%s/%s" (include "roadstead.url" .) $machines.prefix }}
          args: {{ concat (list "kubernetes" "mirror" "--url" $url "--directory" "/hosts") $machines.mirrors | toJson }}
          {{- $container := include "roadstead.container" . | fromYaml }}
          {{- set $container "securityContext" (omit $container.securityContext "runAsNonRoot" "runAsUser" "runAsGroup") | toYaml | nindent 10 }}
          {{- include "roadstead.commandResources" . | nindent 10 }}
          volumeMounts:
            - {name: hosts, mountPath: /hosts}
      volumes:
        - name: hosts
          hostPath: {path: {{ quote $machines.hostsDirectory }}, type: DirectoryOrCreate}
{{- end }}
