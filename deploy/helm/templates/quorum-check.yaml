{{- /* Refuses to stop nodes that are still members. It is a hook because a rollback renders no template. Argo CD also runs it before the
first installation, so it depends on no other object. */}}
{{- $most := 5 }}
{{- if not .Values.join.nodes }}
{{- $args := list "kubernetes" "check" "--namespace" .Release.Namespace "--stateful-set" (printf "%s-node" (include "roadstead.name" .)) }}
{{- $args = concat $args (list "--replicas" (toString .Values.nodes.replicas) "--cluster-ca" "/tls/ca.crt" "--cluster-certificate" "/tls/tls.crt" "--cluster-key" "/tls/tls.key") }}
{{- range untilStep 1 (add1 $most | int) 1 }}
  {{- $args = concat $args (list "--node" (printf "%d=%s" . (include "roadstead.nodeAddress" (list $ .)))) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "roadstead.jobName" (list . "quorum") }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    app.kubernetes.io/component: quorum
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  # Fail the hook if its pod cannot start.
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . .Values.nodes "quorum") | nindent 6 }}
    spec:
      restartPolicy: Never
      {{- include "roadstead.pod" . | nindent 6 }}
      {{- include "roadstead.machines" .Values.nodes | nindent 6 }}
      containers:
        - name: check
          args: {{ toJson $args }}
          {{- include "roadstead.container" . | nindent 10 }}
          {{- include "roadstead.commandResources" . | nindent 10 }}
          volumeMounts:
            - {name: cluster, mountPath: /tls, readOnly: true}
      volumes:
        - name: cluster
          secret: {secretName: {{ include "roadstead.certificateSecret" (list . "node") }}, optional: true}
{{- end }}
