{{- /* Tests the bucket with the new values before an upgrade replaces gateways that work. A gateway starts even if its bucket fails, so
its readiness would not stop the rollout. Restarts and scaling run no hook, and therefore work during an outage of the bucket. */}}
{{- $gateway := printf "%s-gateway" (include "roadstead.name" .) }}
{{- $running := lookup "apps/v1" "Deployment" .Release.Namespace $gateway }}
{{- $isReplaced := ne (dig "metadata" "annotations" "checksum/pods" "" $running) (include "roadstead.gatewayChecksum" .) }}
{{- $isNeeded := and (dig "status" "availableReplicas" 0 $running) $isReplaced }}
{{- if and (or $isNeeded .Values.alwaysCheckStorage) (not .Values.sharedDirectoryClaim) }}
{{- $name := printf "%s-storage-check" (include "roadstead.name" .) }}
{{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
data:
  gateway.toml: | {{- include "roadstead.gatewayToml" . | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    app.kubernetes.io/component: storage-check
  annotations:
    {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  # Fail the hook if its pod cannot start.
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- $own := dict "podLabels" (include "roadstead.identityLabels" . | fromYaml) }}
      {{- include "roadstead.podMetadata" (list . (merge $own .Values.gateways) "storage-check") | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $gateway }}
      {{- include "roadstead.pod" . | nindent 6 }}
      {{- include "roadstead.machines" .Values.gateways | nindent 6 }}
      containers:
        - name: check
          args: [gateway, --config, /etc/roadstead/config/gateway.toml, --check-storage]
          {{- include "roadstead.container" . | nindent 10 }}
          {{- include "roadstead.commandResources" . | nindent 10 }}
          {{- if .Values.gateways.env }}
          env:
          {{- end }}
          {{- include "roadstead.variables" .Values.gateways | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config, readOnly: true}
            {{- include "roadstead.fileMounts" . | nindent 12 }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- include "roadstead.fileVolumes" . | nindent 8 }}
{{- end }}
