{{- define "remuda.poolPatch" -}}
{{- $root := index . 0 }}{{ $own := index . 1 -}}
spec:
  template:
    metadata: {{ include "remuda.metadata" (list $root $own "{}" dict) }}
    spec:
      {{- include "remuda.pod" (list $root $own dict) | nindent 6 }}
      containers:
      - name: worker
        {{- include "remuda.container" (list $root $own list $root.Values.worker) | nindent 8 }}
        {{- with $own.env }}
        env:
        {{- include "remuda.ownEnv" . | nindent 8 }}
        {{- end }}
{{- end }}
{{- define "remuda.poolPod" -}}
serviceAccountName: {{ (first .).Release.Name }}-pool
securityContext: {fsGroup: 10001}
volumes:
- {name: patch, configMap: {name: {{ index . 1 }}}}
- name: keys
  secret: {secretName: {{ (first .).Release.Name }}-keys, defaultMode: 288, items: [{key: pools, path: key.toml}, {key: worker, path: invitation}]}
{{- end }}
{{- if .Values.pools }}
{{- $ofPod := merge (deepCopy (.Values.poolPod | default dict)) (pick .Values.balancer "nodeSelector" "tolerations") }}
{{- $account := printf "%s-pool" .Release.Name }}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $account }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ $account }}}
rules:
- {apiGroups: [batch], resources: [jobs], verbs: [create, get, list, delete]}
# A pool creates pods only in dry runs, to learn why a quota refuses them.
- {apiGroups: [""], resources: [pods], verbs: [create, list]}
- {apiGroups: [""], resources: [pods, pods/log], verbs: [get]}
- {apiGroups: [""], resources: [configmaps], verbs: [get], resourceNames: [{{ range $pool, $_ := .Values.pools }}{{ $account }}-{{ $pool }}, {{ end }}]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $account }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }}}
subjects: [{kind: ServiceAccount, name: {{ $ofPod.serviceAccountName | default $account }}, namespace: {{ .Release.Namespace }}}]
{{- range $pool, $own := .Values.pools }}
{{- $name := printf "%s-pool-%s" $.Release.Name $pool }}
{{- $labels := include "remuda.labels" (list $ (printf "pool-%s" $pool)) }}
{{- $patch := include "remuda.poolPatch" (list $ $own) }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}, labels: {{ $labels }}}
data:
  job.yaml: |
    {{- $patch | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  selector: {matchLabels: {{ $labels }}}
  template:
    {{- /* A running pod would see a changed ConfigMap only a minute later. */}}
    {{- $digest := sha256sum $patch }}
    metadata: {{ include "remuda.metadata" (list $ $ofPod $labels (dict "remuda/job" $digest)) }}
    spec:
      {{- include "remuda.pod" (list $ $ofPod (include "remuda.poolPod" (list $ $name) | fromYaml)) | nindent 6 }}
      containers:
      - name: pool
        image: {{ include "remuda.image" (list $ "") | quote }}
        {{- $mounts := fromYamlArray "[{name: keys, mountPath: /etc/remuda, readOnly: true}, {name: patch, mountPath: /etc/pool}]" }}
        {{- include "remuda.container" (list $ $ofPod $mounts false) | nindent 8 }}
        resources: {{ $ofPod.resources | default (fromYaml "requests: {cpu: 10m, memory: 64Mi}") | toJson }}
        env:
        - {name: HOME, value: /tmp}
        - {name: POOL_CONFIGMAP, value: {{ $name }}}
        {{- include "remuda.ownEnv" $ofPod.env | nindent 8 }}
        command:
        - remuda
        - pool
        - kubernetes
        - --name={{ $pool }}
        - --cluster=/etc/remuda/key.toml
        - --invitation=/etc/remuda/invitation
        - --max={{ $own.max | required "each pool needs `max`" }}
        - --cpus={{ $own.cpus | default 1 }}
        - --idle-timeout={{ $own.idleTimeout | default "5m" }}
        {{- with $own.mem }}
        - --mem={{ include "remuda.text" . }}
        {{- end }}
        {{- range $own.resources }}
        - --resource={{ . }}
        {{- end }}
        - --
        - --image={{ include "remuda.image" (list $ ($own.image | default $.Values.worker.image)) }}
        - --secret={{ $.Release.Name }}-keys
        - --patch=/etc/pool/job.yaml
{{- end }}
{{- end }}
