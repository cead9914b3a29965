{{- define "remuda.poolPatch" -}}
spec:
  template:
    spec:
      {{- include "remuda.pod" . | nindent 6 }}
      containers:
      - name: worker
        imagePullPolicy: {{ (first .).Values.imagePullPolicy }}
        securityContext: {{ include "remuda.workerSecurity" (first .) }}
{{- end }}
{{- if .Values.pools }}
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ $account }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ .Release.Namespace }}}]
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
    metadata: {labels: {{ $labels }}, annotations: {{ merge (dict "remuda/job" $digest) $.Values.podAnnotations | toJson }}}
    spec:
      {{- include "remuda.pod" (list $ $.Values.balancer) | nindent 6 }}
      serviceAccountName: {{ $account }}
      securityContext: {fsGroup: 10001}
      volumes:
      - {name: patch, configMap: {name: {{ $name }}}}
      - name: keys
        secret: {secretName: {{ $.Release.Name }}-keys, defaultMode: 288, items: [{key: pools, path: key.toml}, {key: worker, path: invitation}]}
      containers:
      - name: pool
        image: {{ include "remuda.image" (list $ "") | quote }}
        imagePullPolicy: {{ $.Values.imagePullPolicy }}
        securityContext: {{ include "remuda.unprivileged" $ }}
        resources: {requests: {cpu: 10m, memory: 64Mi}}
        volumeMounts: [{name: keys, mountPath: /etc/remuda, readOnly: true}, {name: patch, mountPath: /etc/pool}]
        env: [{name: HOME, value: /tmp}]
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
        - --mem={{ . }}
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
