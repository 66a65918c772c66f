{{- /* Creates the volume of node 1 from a backup, before the nodes start. The Job of members.yaml then adds the others. These are hooks, so
that a restore happens once: a node that restored itself whenever its volume is empty would found a second cluster. */}}
{{- if .Values.restore }}
{{- $name := include "roadstead.name" . }}
{{- range $number := untilStep 1 (add1 .Values.nodes.replicas | int) 1 }}
  {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-node-%d" $name $number) }}
    {{- fail (printf "restore needs new volumes, and data-%s-node-%d exists. If the restore has already succeeded, unset `restore`. To retry a failed restore, or to discard the current metadata, first run: kubectl -n %s delete job,statefulset,pvc --selector 'app.kubernetes.io/instance=%s,app.kubernetes.io/component in (node,restore)'" $name $number $.Release.Namespace $.Release.Name) }}
  {{- end }}
{{- end }}
{{- if and .Release.IsInstall (not (lookup "v1" "Secret" .Release.Namespace (include "roadstead.secret" .))) }}
  {{- fail (printf "restore needs the secret key that the backup was encrypted with: create the Secret %s first" (include "roadstead.secret" .)) }}
{{- end }}
{{- $hook := dict "helm.sh/hook" "pre-install,pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-node-1
  labels: {{- include "roadstead.component" (list . "node") | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    # Without a policy, Helm would delete an existing volume.
    helm.sh/hook-delete-policy: hook-failed
spec: {{- include "roadstead.nodeVolume" . | nindent 2 }}
{{- $account := lookup "v1" "ServiceAccount" .Release.Namespace (printf "%s-gateway" $name) }}
{{- if or (not $account) (dig "metadata" "annotations" "helm.sh/hook" "" $account) }}
---
# Bucket access is granted to this ServiceAccount name, but Helm only creates the release's ServiceAccount after the hooks have run.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-gateway
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  annotations: {{- merge (dict) $hook .Values.serviceAccountAnnotations | toYaml | nindent 4 }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-restore
  labels: {{- include "roadstead.labels" . | nindent 4 }}
  annotations: {{- toYaml $hook | nindent 4 }}
data:
  gateway.toml: | {{- include "roadstead.gatewayToml" . | nindent 4 }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    app.kubernetes.io/component: restore
  annotations:
    {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      {{- $own := dict "podLabels" (include "roadstead.identityLabels" . | fromYaml) }}
      {{- include "roadstead.podMetadata" (list . (merge $own .Values.nodes) "restore") | nindent 6 }}
    spec:
      restartPolicy: Never
      serviceAccountName: {{ $name }}-gateway
      {{- include "roadstead.pod" . | nindent 6 }}
      {{- include "roadstead.machines" .Values.nodes | nindent 6 }}
      containers:
        - name: restore
          args:
            - cluster
            - restore
            - --config=/etc/roadstead/config/gateway.toml
            - --data-dir=/data/node
            - --node-id=1
            - --address={{ include "roadstead.memberAddress" (list . 1) }}
            - {{ printf "--backup=%s" .Values.restore | quote }}
          {{- include "roadstead.container" . | nindent 10 }}
          env:
            - name: ROADSTEAD_SECRET_KEY
              valueFrom: {secretKeyRef: {name: {{ include "roadstead.secret" . }}, key: secret-key}}
          {{- include "roadstead.variables" .Values.gateways | nindent 10 }}
          resources: {{- toYaml .Values.nodes.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config, readOnly: true}
            - {name: data, mountPath: /data}
            {{- if .Values.sharedDirectoryClaim }}
            - {name: blobs, mountPath: /blobs}
            {{- end }}
            {{- include "roadstead.fileMounts" . | nindent 12 }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-restore}
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-node-1}
        {{- with .Values.sharedDirectoryClaim }}
        - name: blobs
          persistentVolumeClaim: {claimName: {{ . }}}
        {{- end }}
        {{- include "roadstead.fileVolumes" . | nindent 8 }}
{{- end }}
