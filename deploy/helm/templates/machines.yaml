{{- if or .Values.machines.mirrors .Values.machines.allHosts }}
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
          {{- $args := list "kubernetes" "mirror" "--url" $url "--directory" "/hosts" }}
          {{- if $machines.tokenSecret }}
            {{- $args = concat $args (list "--machine-token-file" "/token/token") }}
          {{- end }}
          {{- if $machines.allHosts }}
            {{- $args = append $args "--all-hosts" }}
            {{- /* Names with the prefix must reach Roadstead with the pod's own login. */}}
            {{- range concat (default list $machines.exclude) (list (include "roadstead.imageHost" .) .Values.host) | compact | uniq }}
              {{- $args = concat $args (list "--exclude" .) }}
            {{- end }}
          {{- end }}
          args: {{ concat $args $machines.mirrors | toJson }}
          {{- $container := include "roadstead.container" . | fromYaml }}
          {{- set $container "securityContext" (omit $container.securityContext "runAsNonRoot" "runAsUser" "runAsGroup") | toYaml | nindent 10 }}
          {{- include "roadstead.commandResources" . | nindent 10 }}
          volumeMounts:
            - {name: hosts, mountPath: /hosts}
            {{- if $machines.tokenSecret }}
            - {name: token, mountPath: /token, readOnly: true}
            {{- end }}
      volumes:
        {{- with $machines.tokenSecret }}
        - name: token
          secret: {secretName: {{ quote . }}}
        {{- end }}
        - name: hosts
          hostPath: {path: {{ quote $machines.hostsDirectory }}, type: DirectoryOrCreate}
{{- end }}
