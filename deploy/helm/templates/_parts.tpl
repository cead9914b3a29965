{{/* Each part takes a list that begins with the root context. */}}

{{- define "remuda.image" -}}
{{ index . 1 | default (index . 0).Values.image | required "set `image`, such as --set image=remuda-kubernetes:latest" }}
{{- end }}

{{/* Selectors cannot change in an upgrade, so the labels have no version. */}}
{{- define "remuda.labels" -}}
{app.kubernetes.io/name: remuda, app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}, app.kubernetes.io/component: {{ index . 1 | quote }}}
{{- end }}

{{- define "remuda.pod" -}}
{{- $root := index . 0 }}{{ $own := index . 1 -}}
enableServiceLinks: false
imagePullSecrets: {{ toJson $root.Values.imagePullSecrets }}
nodeSelector: {{ toJson ($own.nodeSelector | default dict) }}
tolerations: {{ toJson ($own.tolerations | default list) }}
{{- end }}

{{- define "remuda.unprivileged" -}}
{runAsUser: 10001, runAsGroup: 10001, runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}
{{- end }}

{{- define "remuda.workerSecurity" -}}
{{ if .Values.worker.mount }}{privileged: true, runAsUser: 0}{{ else }}{{ include "remuda.unprivileged" . }}{{ end }}
{{- end }}

{{/* The variables of a node. Takes the root, the tier and its port. */}}
{{- define "remuda.env" -}}
{{- $root := index . 0 }}{{ $tier := index . 1 -}}
- {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
- {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: REMUDA_NODE_LISTEN, value: "tcp://{{ eq $tier "gateway" | ternary "0.0.0.0" "$(POD_IP)" }}:{{ index . 2 }}"}
{{- if ne $tier "master" }}
- {name: REMUDA_NODE_JOIN, valueFrom: {secretKeyRef: {name: {{ $root.Release.Name }}-keys, key: {{ $tier }}}}}
{{- end }}
{{- range $name, $value := (index $root.Values $tier).env }}
- {name: {{ $name }}, value: {{ $value | quote }}}
{{- end }}
{{- end }}
