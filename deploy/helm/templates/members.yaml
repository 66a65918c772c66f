{{- /* After each installation, upgrade and rollback, a Job creates the missing Secrets, forms the cluster or adds nodes to it, and applies
the declared registries. With `join`, it adds the learner to the existing cluster. The Job is not a hook: with `--wait`, Helm runs hooks only after
the nodes are ready, and they are ready only in a cluster. */}}
{{- if .Values.nodes.replicas }}
{{- $name := include "roadstead.name" . }}
{{- $first := include "roadstead.firstNode" . | int }}
{{- $numbers := untilStep $first (add $first .Values.nodes.replicas | int) 1 }}
{{- $nodeSecret := include "roadstead.certificateSecret" (list . "node") }}
{{- $gatewaySecret := include "roadstead.certificateSecret" (list . "gateway") }}
{{- $args := list "kubernetes" "setup" "--stateful-set" (printf "%s-node" $name) "--node-certificate" $nodeSecret "--gateway-certificate" $gatewaySecret }}
{{- $created := list }}
{{- if not .Values.existingSecret }}
  {{- $args = concat $args (list "--keys" $name) }}
  {{- $created = list $name }}
{{- end }}
{{- if not (or .Values.certManager .Values.certificates.gatewaySecret) }}
  {{- $args = concat $args (list "--authority" (printf "%s-authority" $name)) }}
  {{- $created = concat $created (list (printf "%s-authority" $name) $gatewaySecret) }}
{{- end }}
{{- range .Values.join.nodes }}
  {{- $args = concat $args (list "--node" .) }}
{{- else }}
  {{- range $numbers }}
    {{- $args = concat $args (list "--node" (include "roadstead.nodeAddress" (list $ .))) }}
  {{- end }}
{{- end }}
{{- $pods := list }}
{{- range $numbers }}
  {{- $args = concat $args (list "--member" (printf "%d=%s" . (include "roadstead.memberAddress" (list $ .)))) }}
  {{- $pods = append $pods (printf "%s-node-%d" $name .) }}
{{- end }}
{{- if .Values.join.nodes }}
  {{- $args = append $args "--learner" }}
{{- end }}
{{- $declared := include "roadstead.declared" . | fromJson }}
{{- include "roadstead.integers" $declared }}
{{- $applies := and (not .Values.join.nodes) (or $declared.registry $declared.upstream $declared.group) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-members
  labels: {{- include "roadstead.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-members
  labels: {{- include "roadstead.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [get], resourceNames: {{ append $created $nodeSecret | toJson }}}
  {{- if $created }}
  # Kubernetes cannot restrict this verb to names.
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  {{- end }}
  - {apiGroups: [""], resources: [pods], verbs: [get, delete], resourceNames: {{ toJson $pods }}}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get], resourceNames: [{{ $name }}-node]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-members
  labels: {{- include "roadstead.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-members}
subjects: [{kind: ServiceAccount, name: {{ $name }}-members, namespace: {{ quote .Release.Namespace }}}]
{{- if $applies }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-declared
  labels: {{- include "roadstead.labels" . | nindent 4 }}
data:
  declared.toml: | {{- toToml $declared | nindent 4 }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "roadstead.jobName" (list . "members") }}
  labels:
    {{- include "roadstead.labels" . | nindent 4 }}
    app.kubernetes.io/component: members
spec:
  # `apply` fails until a gateway is ready, so it needs retries.
  backoffLimit: 30
  template:
    metadata:
      {{- include "roadstead.podMetadata" (list . .Values.nodes "members") | nindent 6 }}
    spec:
      restartPolicy: OnFailure
      serviceAccountName: {{ $name }}-members
      automountServiceAccountToken: true
      {{- omit (include "roadstead.pod" . | fromYaml) "automountServiceAccountToken" | toYaml | nindent 6 }}
      {{- include "roadstead.machines" .Values.nodes | nindent 6 }}
      # The commands do not handle SIGTERM, and can be interrupted at any time.
      terminationGracePeriodSeconds: 0
      {{ $applies | empty | ternary "containers" "initContainers" }}:
        - name: setup
          args: {{ toJson $args }}
          {{- include "roadstead.container" . | nindent 10 }}
          {{- include "roadstead.commandResources" . | nindent 10 }}
      {{- if $applies }}
      containers:
        - name: apply
          # A rollback cannot ask for confirmation, so the accepted hazards are listed in the values.
          args: [apply, --file, /etc/roadstead/declared/declared.toml, --rotate-passwords, --accept, {{ join "," .Values.acceptHazards | default "none" | quote }}{{ if .Values.prune }}, --prune{{ end }}]
          {{- include "roadstead.container" . | nindent 10 }}
          {{- include "roadstead.commandResources" . | nindent 10 }}
          env:
            - {name: ROADSTEAD_URL, value: {{ include "roadstead.url" . | quote }}}
            - name: ROADSTEAD_TOKEN
              valueFrom: {secretKeyRef: {name: {{ include "roadstead.secret" . }}, key: admin-token}}
            {{- if .Values.tlsSecret }}
            - {name: ROADSTEAD_CA, value: /etc/roadstead/trust/tls.crt}
            {{- end }}
            # `envFrom` is for the passwords of upstreams, and may also name their proxy.
            - {name: NO_PROXY, value: "*"}
          {{- include "roadstead.variables" (pick .Values.gateways "envFrom") | nindent 10 }}
          volumeMounts:
            - {name: declared, mountPath: /etc/roadstead/declared, readOnly: true}
            {{- if .Values.tlsSecret }}
            - {name: trust, mountPath: /etc/roadstead/trust, readOnly: true}
            {{- end }}
            {{- include "roadstead.fileMounts" . | nindent 12 }}
      volumes:
        - name: declared
          configMap: {name: {{ $name }}-declared}
        {{- include "roadstead.trustVolume" . | nindent 8 }}
        {{- include "roadstead.fileVolumes" . | nindent 8 }}
      {{- end }}
{{- end }}
