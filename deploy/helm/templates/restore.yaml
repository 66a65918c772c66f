{{- /* Creates the volume of node 1 from a backup or from the release's learner, before the nodes start. The Job of members.yaml then adds
the others. These are hooks, so that a restore happens once: a node that restored itself whenever its volume is empty would found a second
cluster. It also means that the learner keeps running if the restore fails. */}}
{{- if .Values.restore }}
{{- $name := include "roadstead.name" . }}
{{- $fromLearner := eq .Values.restore "learner" }}
{{- $hasLearner := include "roadstead.installedLearner" . }}
{{- range $number := untilStep 1 (add1 .Values.nodes.replicas | int) 1 }}
  {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-node-%d" $name $number) }}
    {{- /* The command in the second message would delete the learner, which may have the only current copy of the metadata. */}}
    {{- if $hasLearner }}
      {{- fail (printf "restore needs new volumes, and data-%[1]s-node-%[2]d exists. To retry a failed promotion, first run: kubectl -n %[3]s delete --ignore-not-found job/%[1]s-restore pvc/data-%[1]s-node-%[2]d" $name $number $.Release.Namespace) }}
    {{- end }}
    {{- fail (printf "restore needs new volumes, and data-%s-node-%d exists. If the restore has already succeeded, unset `restore`. To retry a failed restore, or to discard the current metadata, first run: kubectl -n %s delete job,statefulset,pvc --selector 'app.kubernetes.io/instance=%s,app.kubernetes.io/component in (node,restore)'" $name $number $.Release.Namespace $.Release.Name) }}
  {{- end }}
{{- end }}
{{- if and $fromLearner (not $hasLearner) }}
  {{- fail "this release has no learner to restore from: check that you are using the right kubectl context, or set restore to `newest` to use the backup in this region's bucket" }}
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
      {{- if $fromLearner }}
      initContainers:
        - name: snapshot
          args:
            - cluster
            - snapshot
            - --local
            - --node={{ include "roadstead.anyNodeAddress" . }}
            - --out=/snapshot/metadata
            - --cluster-ca=/tls/ca.crt
            - --cluster-certificate=/tls/tls.crt
            - --cluster-key=/tls/tls.key
          {{- include "roadstead.container" . | nindent 10 }}
          resources: {{- toYaml .Values.nodes.resources | nindent 12 }}
          volumeMounts:
            - {name: cluster, mountPath: /tls, readOnly: true}
            - {name: snapshot, mountPath: /snapshot}
      {{- end }}
      containers:
        - name: restore
          args:
            - cluster
            - restore
            - --data-dir=/data/node
            - --node-id=1
            - --address={{ include "roadstead.memberAddress" (list . 1) }}
            {{- if $fromLearner }}
            - --snapshot=/snapshot/metadata
            {{- else }}
            - --config=/etc/roadstead/config/gateway.toml
            - {{ printf "--backup=%s" .Values.restore | quote }}
            {{- end }}
          {{- include "roadstead.container" . | nindent 10 }}
          env:
            - name: ROADSTEAD_SECRET_KEY
              valueFrom: {secretKeyRef: {name: {{ include "roadstead.secret" . }}, key: secret-key}}
          {{- include "roadstead.variables" .Values.gateways | nindent 10 }}
          resources: {{- toYaml .Values.nodes.resources | nindent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/roadstead/config, readOnly: true}
            - {name: data, mountPath: /data}
            {{- if $fromLearner }}
            - {name: snapshot, mountPath: /snapshot, readOnly: true}
            {{- end }}
            {{- if .Values.sharedDirectoryClaim }}
            - {name: blobs, mountPath: /blobs}
            {{- end }}
            {{- include "roadstead.fileMounts" . | nindent 12 }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}-restore}
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-node-1}
        {{- if $fromLearner }}
        - name: cluster
          secret: {secretName: {{ include "roadstead.certificateSecret" (list . "node") }}}
        - name: snapshot
          emptyDir: {}
        {{- end }}
        {{- with .Values.sharedDirectoryClaim }}
        - name: blobs
          persistentVolumeClaim: {claimName: {{ . }}}
        {{- end }}
        {{- include "roadstead.fileVolumes" . | nindent 8 }}
{{- end }}
