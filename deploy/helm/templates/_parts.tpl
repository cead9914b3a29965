{{/* Unless it says otherwise, a part takes a list that begins with the root context. */}}

{{- define "remuda.image" -}}
{{ index . 1 | default (index . 0).Values.image | required "set `image`, such as --set image=remuda-kubernetes:latest" }}
{{- end }}

{{/* Selectors cannot change in an upgrade, so the labels have no version. */}}
{{- define "remuda.labels" -}}
{app.kubernetes.io/name: remuda, app.kubernetes.io/instance: {{ (index . 0).Release.Name | quote }}, app.kubernetes.io/component: {{ index . 1 | quote }}}
{{- end }}

{{/* Returns a map from the top of the values, merged with that of a tier and with defaults. It takes the
root, the tier's values, the key and the defaults. */}}
{{- define "remuda.merged" -}}
{{- $all := deepCopy (index . 3) }}{{ $key := index . 2 }}
{{- range list (first .).Values (index . 1) }}
{{- range $name, $value := get . $key | default dict }}{{ $_ := set $all $name $value }}{{ end }}
{{- end }}
{{- toJson $all }}
{{- end }}

{{/* Takes the root, the tier's values, its fixed labels, and its fixed annotations. */}}
{{- define "remuda.metadata" -}}
{{- $labels := include "remuda.merged" (list (first .) (index . 1) "podLabels" dict) | fromJson }}
{{- range $name, $value := $labels }}{{ $_ := set $labels $name (include "remuda.text" $value) }}{{ end -}}
{labels: {{ merge (index . 2 | fromYaml) $labels | toJson }}, annotations: {{ include "remuda.merged" (list (first .) (index . 1) "podAnnotations" (index . 3)) }}}
{{- end }}

{{/* Takes the root, the tier's values, and the tier's own part of the pod's spec. */}}
{{- define "remuda.pod" -}}
{{- $root := index . 0 }}{{ $own := index . 1 }}{{ $spec := index . 2 }}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "topologySpreadConstraints" "priorityClassName" "runtimeClassName" "serviceAccountName" }}
{{- with get $own $key | default (get $spec $key) | default (get $root.Values $key) }}{{ $_ := set $spec $key . }}{{ end }}
{{- end }}
{{- $security := $root.Values.anyUser | default false | ternary dict ($spec.securityContext | default dict) }}
{{- $_ := set $spec "securityContext" (include "remuda.merged" (list $root $own "podSecurityContext" $security) | fromJson) }}
{{- $_ := set $spec "volumes" (concat ($spec.volumes | default list) ($own.extraVolumes | default list)) }}
{{- set $spec "enableServiceLinks" false | toYaml }}
{{- end }}

{{/* Takes the root, the tier's values, its fixed mounts, and for a worker the values of all workers. */}}
{{- define "remuda.container" -}}
{{- $root := index . 0 }}{{ $own := index . 1 }}
{{- $security := fromYaml "{runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}" }}
{{- $user := $root.Values.anyUser | default false | ternary dict (dict "runAsUser" 10001 "runAsGroup" 10001) }}
{{- $ofPod := include "remuda.merged" (list $root $own "podSecurityContext" $user) | fromJson }}
{{- range $name, $value := pick $ofPod "runAsUser" "runAsGroup" "runAsNonRoot" "seccompProfile" }}{{ $_ := set $security $name $value }}{{ end -}}
{{- $worker := index . 3 | default dict }}
{{- if $worker.separatePeople }}
{{- $security = merge (fromYaml "{runAsUser: 0, capabilities: {add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETUID]}}") (omit $security "runAsUser") }}
{{- $_ := set $security "runAsNonRoot" false }}
{{- end -}}
imagePullPolicy: {{ $root.Values.imagePullPolicy }}
securityContext: {{ if $worker.mount }}{privileged: true, runAsUser: 0, runAsNonRoot: false}{{ else }}{{ include "remuda.merged" (list $root $own "securityContext" $security) }}{{ end }}
{{- with concat (index . 2) ($own.extraVolumeMounts | default list) }}
volumeMounts: {{ toJson . }}
{{- end }}
{{- with $own.envFrom }}
envFrom: {{ toJson . }}
{{- end }}
{{- end }}

{{/* Takes one value. Helm would print a large number as 2e+10. */}}
{{- define "remuda.text" -}}
{{ if kindIs "float64" . }}{{ toJson . }}{{ else if not (kindIs "invalid" .) }}{{ . }}{{ end }}
{{- end }}

{{/* Takes the `env` of a tier: a map, or a list as in Kubernetes. */}}
{{- define "remuda.ownEnv" -}}
{{- range $name, $value := . }}
- {{ kindIs "slice" $ | ternary $value (dict "name" $name "value" (include "remuda.text" $value)) | toJson }}
{{- end }}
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
{{- include "remuda.ownEnv" (index $root.Values $tier).env }}
{{- end }}
