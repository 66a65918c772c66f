{{- define "roadstead.name" -}}
{{- $chart := .Values.nameOverride | default .Chart.Name }}
{{- $name := contains $chart .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $chart) }}
{{- .Values.fullnameOverride | default $name | trunc 40 | trimSuffix "-" }}
{{- end }}

{{- define "roadstead.selector" -}}
app.kubernetes.io/name: {{ .Values.nameOverride | default .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* The labels of a component's pods: (list . COMPONENT). */}}
{{- define "roadstead.component" -}}
{{ include "roadstead.selector" (first .) }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "roadstead.labels" -}}
{{ include "roadstead.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* Labels and annotations of a pod: (list . VALUES COMPONENT). */}}
{{- define "roadstead.podMetadata" -}}
{{- $values := index . 1 }}
{{- $labels := include "roadstead.component" (list (first .) (last .)) | fromYaml -}}
labels: {{- merge $labels ($values.podLabels | default dict) (first .).Values.commonLabels | toYaml | nindent 2 }}
{{- with $values.podAnnotations }}
annotations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* A Job's spec is immutable, so each revision gets its own Job: (list . PURPOSE). */}}
{{- define "roadstead.jobName" -}}
{{- with first . }}
{{- include "roadstead.name" . }}-{{ last $ }}-{{ list .Release.Revision .Chart.Version .Values | toJson | sha256sum | trunc 8 }}
{{- end }}
{{- end }}

{{- define "roadstead.secret" -}}
{{ .Values.existingSecret | default (include "roadstead.name" .) }}
{{- end }}

{{- define "roadstead.image" -}}
{{- $image := .Values.image }}
{{- if $image.digest }}
  {{- $image.repository }}{{ with $image.tag }}:{{ . }}{{ end }}@{{ $image.digest }}
{{- else }}
  {{- $image.repository }}:{{ $image.tag | default .Chart.AppVersion }}
{{- end }}
{{- end }}

{{- /* The Secret with the certificate of a role: (list . ROLE). */}}
{{- define "roadstead.certificateSecret" -}}
{{ get (first .).Values.certificates (printf "%sSecret" (last .)) | default (printf "%s-%s-tls" (include "roadstead.name" (first .)) (last .)) }}
{{- end }}

{{- /* The number of this release's first node. */}}
{{- define "roadstead.firstNode" -}}
{{ empty .Values.join.nodes | ternary 1 .Values.join.learnerId }}
{{- end }}

{{- /* The ID of the learner that the release runs before this change, if any. Only works when Helm talks to Kubernetes. */}}
{{- define "roadstead.installedLearner" -}}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-node" (include "roadstead.name" .)) }}
{{- $first := dig "spec" "ordinals" "start" 1 $nodes | int }}
{{- if gt $first 1 }}{{ $first }}{{ end }}
{{- end }}

{{- /* The address of a node in the list of the cluster's members: (list . NUMBER). */}}
{{- define "roadstead.memberAddress" -}}
{{- with (first .).Values.nodes.external.domain -}}
node-{{ last $ }}.{{ . }}:7000
{{- else -}}
{{ include "roadstead.nodeAddress" . }}
{{- end }}
{{- end }}

{{- /* The domain of the release's Services. With the final dot, a pod does not try its search list, which leads to other namespaces. */}}
{{- define "roadstead.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain | trimSuffix "." }}.
{{- end }}

{{- /* The address of a node within this Kubernetes cluster: (list . NUMBER). */}}
{{- define "roadstead.nodeAddress" -}}
{{- $name := include "roadstead.name" (first .) -}}
{{ $name }}-node-{{ last . }}.{{ $name }}-node.{{ include "roadstead.domain" (first .) }}:7000
{{- end }}

{{- /* An address that resolves to all nodes of this release. */}}
{{- define "roadstead.anyNodeAddress" -}}
{{ include "roadstead.name" . }}-node.{{ include "roadstead.domain" . }}:7000
{{- end }}

{{- define "roadstead.nodeVolume" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.nodes.volume.storageClassName }}
storageClassName: {{ . }}
{{- end }}
resources: {requests: {storage: {{ .Values.nodes.volume.size }}}}
{{- end }}

{{- define "roadstead.anyAddress" -}}
{{ .Values.ipv6 | ternary "[::]" "0.0.0.0" }}
{{- end }}

{{- /* What all pods have in common. */}}
{{- define "roadstead.pod" -}}
automountServiceAccountToken: false
# Service link variables would start with ROADSTEAD_, and could be mistaken for settings.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* What all containers have in common. */}}
{{- define "roadstead.container" -}}
image: {{ include "roadstead.image" . }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{- toYaml .Values.securityContext | nindent 2 }}
{{- end }}

{{- /* The registry of Roadstead's own image. */}}
{{- define "roadstead.imageHost" -}}
{{ regexFind "^([^/]+[.:][^/]*|localhost)/" .Values.image.repository | trimSuffix "/" | default "docker.io" }}
{{- end }}

{{- define "roadstead.commandResources" -}}
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 128Mi}
{{- end }}

{{- /* The gateway URL for the release's own pods. The client-facing certificate does not cover the Service's name. */}}
{{- define "roadstead.url" -}}
{{- if .Values.tlsSecret -}}
{{ .Values.config.public_url | default (printf "https://%s" (required "set host to a name that the certificate in tlsSecret is valid for" .Values.host)) | trimSuffix "/" }}
{{- else -}}
http://{{ include "roadstead.name" . }}.{{ include "roadstead.domain" . }}
{{- end }}
{{- end }}

{{- /* The client-facing certificate, without its key. The release's pods trust it regardless of which CA signed it. */}}
{{- define "roadstead.trustVolume" -}}
{{- with .Values.tlsSecret -}}
- name: trust
  secret: {secretName: {{ . }}, items: [{key: tls.crt, path: tls.crt}]}
{{- end }}
{{- end }}

{{- /* Mounts for the files that `config` may name. */}}
{{- define "roadstead.fileMounts" -}}
{{- if .Values.filesSecret }}
- {name: files, mountPath: /etc/roadstead/files, readOnly: true}
{{- end }}
{{- with .Values.gateways.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "roadstead.fileVolumes" -}}
{{- with .Values.filesSecret }}
- name: files
  secret: {secretName: {{ . }}}
{{- end }}
{{- with .Values.gateways.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* Variables of the values, as the end of the list `env`: VALUES. */}}
{{- define "roadstead.variables" -}}
{{- range $name, $value := .env }}
  - {name: {{ $name }}, value: {{ quote $value }}}
{{- end }}
{{- with .envFrom }}
envFrom: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The label that enables AKS workload identity for a pod, if the bucket needs it. */}}
{{- define "roadstead.identityLabels" -}}
{{- $storage := .Values.config.storage | default dict }}
{{- $labels := dict }}
{{- range append (values ($storage.regions | default dict)) $storage }}
  {{- if and .azure (not .azure.account_key_file) }}
    {{- $_ := set $labels "azure.workload.identity/use" "true" }}
  {{- end }}
{{- end }}
{{- toYaml $labels }}
{{- end }}

{{- /* The machines on which a pod may run: VALUES. Jobs get no affinity to pods, which is meant for the pods that they serve. */}}
{{- define "roadstead.machines" -}}
{{- $placement := pick . "nodeSelector" "tolerations" "priorityClassName" }}
{{- with (.affinity | default dict).nodeAffinity }}
  {{- $_ := set $placement "affinity" (dict "nodeAffinity" .) }}
{{- end }}
{{- range $key, $value := $placement }}
{{- with $value }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Where nodes and gateways run: (list . VALUES COMPONENT). */}}
{{- define "roadstead.scheduling" -}}
{{- $values := deepCopy (index . 1) }}
{{- $selector := dict "matchLabels" (include "roadstead.component" (list (first .) (last .)) | fromYaml) }}
{{- $preferred := list }}
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
  {{- $preferred = append $preferred (dict "topologyKey" . "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway") }}
{{- end }}
{{- $constraints := $values.topologySpreadConstraints | default $preferred }}
{{- range $constraints }}
  {{- $_ := set . "labelSelector" (.labelSelector | default $selector) }}
{{- end }}
{{- $affinity := $values.affinity | default dict }}
{{- if $values.separateMachines }}
  {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
  {{- $apart := $affinity.podAntiAffinity | default dict }}
  {{- $terms := append (get $apart $required | default list) (dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector) }}
  {{- $_ := set $affinity "podAntiAffinity" (set $apart $required $terms) }}
{{- end -}}
topologySpreadConstraints: {{- toYaml $constraints | nindent 2 }}
{{- with $affinity }}
affinity: {{- toYaml . | nindent 2 }}
{{- end }}
{{- include "roadstead.machines" (omit $values "affinity") }}
{{- end }}

{{- /* A duration such as `90s` or `2m`, in seconds. */}}
{{- define "roadstead.seconds" -}}
{{- mul (regexFind "^[0-9]+" .) (get (dict "s" 1 "m" 60 "h" 3600) (regexFind "[smh]$" .)) }}
{{- end }}

{{- /* Helm reads all numbers as floating-point numbers, and Roadstead's settings are integers. Changes the given map. */}}
{{- define "roadstead.integers" -}}
{{- range $key, $value := . }}
  {{- if kindIs "map" $value }}
    {{- include "roadstead.integers" $value }}
  {{- else if kindIs "slice" $value }}
    {{- $items := list }}
    {{- range $value }}
      {{- $one := dict "item" . }}
      {{- include "roadstead.integers" $one }}
      {{- $items = append $items $one.item }}
    {{- end }}
    {{- $_ := set $ $key $items }}
  {{- else if has (typeOf $value) (list "float64" "json.Number") }}
    {{- $_ := set $ $key (int64 $value) }}
  {{- end }}
{{- end }}
{{- end }}

{{- /* The file for `roadstead apply`. The first registry gets the upstreams that no registry lists. */}}
{{- define "roadstead.declared" -}}
{{- $upstreams := deepCopy (.Values.config.upstream | default list) }}
{{- $registries := deepCopy .Values.registries }}
{{- $default := dict }}
{{- range $registries }}
  {{- if and (eq .name "all") (eq (.group | default "default") "default") }}
    {{- $default = . }}
  {{- end }}
{{- end }}
{{- $listed := list }}
{{- range $registries }}
  {{- $listed = concat $listed (.upstreams | default list) }}
{{- end }}
{{- if and $listed (not (hasKey ($default | default dict) "upstreams")) }}
  {{- fail "registries: list the upstreams of the registry `all` too, as in {name: all, upstreams: [docker-hub]}; otherwise it would lose any upstream that another registry lists" }}
{{- end }}
{{- $unlisted := list }}
{{- range $upstreams }}
  {{- if and (eq (.group | default "default") "default") (not (has .name $listed)) }}
    {{- $unlisted = append $unlisted .name }}
  {{- end }}
  {{- /* As at the first start. */}}
  {{- if not .ttl }}
    {{- $_ := merge . (pick $.Values.config "ttl") }}
  {{- end }}
{{- end }}
{{- if $unlisted }}
  {{- if not $default }}
    {{- $default = dict "name" "all" }}
    {{- $registries = prepend $registries $default }}
  {{- end }}
  {{- $_ := set $default "upstreams" (concat ($default.upstreams | default list) $unlisted) }}
{{- end }}
{{- toJson (dict "upstream" $upstreams "registry" $registries "group" .Values.groups) }}
{{- end }}

{{- define "roadstead.gatewayToml" -}}
{{- $config := deepCopy .Values.config }}
{{- /* The first start puts its upstreams into the first registry, so it must not get those of other registries. */}}
{{- $first := list }}
{{- range (include "roadstead.declared" . | fromJson).registry }}
  {{- if and (eq .name "all") (eq (.group | default "default") "default") }}
    {{- range $name := .upstreams }}
      {{- range $config.upstream }}
        {{- if and (kindIs "string" $name) (eq .name (toString $name)) (eq (.group | default "default") "default") }}
          {{- $first = append $first . }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $_ := set $config "upstream" $first }}
{{- include "roadstead.integers" $config }}
{{- $buckets := pick ($config.storage | default dict) "s3" "gcs" "azure" | len }}
{{- if ne 1 (add $buckets (empty .Values.sharedDirectoryClaim | ternary 0 1) | int) }}
  {{- fail "set exactly one storage location: config.storage.s3.bucket, config.storage.gcs, config.storage.azure or sharedDirectoryClaim" }}
{{- end }}
{{- $nodes := .Values.join.nodes }}
{{- if .Values.nodes.replicas }}
  {{- $nodes = prepend $nodes (include "roadstead.anyNodeAddress" .) }}
{{- end }}
{{- $cluster := dict "nodes" $nodes "peer_listen" (printf "%s:7100" (include "roadstead.anyAddress" .)) }}
{{- with .Values.sharedDirectoryClaim }}
  {{- $_ := set $cluster "shared_directory" "/blobs/roadstead" }}
{{- end }}
{{- $fixed := dict
  "listen" (printf "%s:8080" (include "roadstead.anyAddress" .))
  "admin_listen" (printf "%s:8081" (include "roadstead.anyAddress" .))
  "data_dir" "/data/gateway"
  "metrics_token_file" "/etc/roadstead/secret/metrics-token"
  "cluster" $cluster
  "cluster_tls" (dict
    "ca" "/etc/roadstead/cluster/ca.crt"
    "certificate" "/etc/roadstead/cluster/tls.crt"
    "key" "/etc/roadstead/cluster/tls.key") }}
{{- if .Values.tlsSecret }}
  {{- $_ := set $fixed "tls_certificate" "/etc/roadstead/tls/tls.crt" }}
  {{- $_ := set $fixed "tls_key" "/etc/roadstead/tls/tls.key" }}
{{- end }}
{{- if and .Values.host (not $config.public_url) }}
  {{- $_ := set $fixed "public_url" (printf "https://%s" .Values.host) }}
{{- end }}
{{- toToml (mergeOverwrite $config $fixed) }}
{{- end }}

{{- /* A checksum of the values that decide whether a gateway can use its bucket. Scaling does not change it. */}}
{{- define "roadstead.gatewayChecksum" -}}
{{- $pods := omit .Values.gateways "minReplicas" "maxReplicas" "targetCpu" }}
{{- list (include "roadstead.gatewayToml" .) (include "roadstead.image" .) .Values.filesSecret $pods | toJson | sha256sum }}
{{- end }}

{{- /* A file of deploy/monitoring: (list . NAME). Git without symbolic links writes the target of the link into the file. */}}
{{- define "roadstead.monitoringFile" -}}
{{- $text := (first .).Files.Get (printf "files/%s" (last .)) }}
{{- if not (contains "roadstead_build_info" $text) }}
{{- fail (printf "the chart's files/%s was not checked out as a symbolic link: replace it with the file from deploy/monitoring" (last .)) }}
{{- end }}
{{- $text }}
{{- end }}
