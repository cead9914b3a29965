{{- define "remuda.serverPod" -}}
{{- $own := index . 1 }}{{ $tier := index . 2 }}{{ $labels := index . 3 -}}
automountServiceAccountToken: false
securityContext: {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
    - weight: 100
      podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ $labels }}}}
{{- if eq $tier "master" }}
volumes:
- {name: secret, secret: {secretName: {{ (first .).Release.Name }}-keys, defaultMode: 288, items: [{key: founders, path: founders.toml}]}}
{{- else if $own.tlsSecret }}
volumes:
- {name: secret, secret: {secretName: {{ $own.tlsSecret }}, defaultMode: 288}}
{{- end }}
{{- end }}
{{- range $tier, $port := dict "master" 7101 "balancer" 7201 "storage" 7401 "gateway" 7410 }}
{{- $own := index $.Values $tier }}
{{- $name := printf "%s-%s" $.Release.Name $tier }}
{{- $labels := include "remuda.labels" (list $ $tier) }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  selector: {{ $labels }}
  ports: [{name: {{ $tier }}, port: {{ $port }}}]
  {{- if eq $tier "gateway" }}
  type: {{ $own.serviceType }}
  {{- else }}
  clusterIP: None
  # Nodes must find each other before they can be ready.
  publishNotReadyAddresses: true
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}, labels: {{ $labels }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ eq $tier "master" | ternary 3 $own.replicas }}
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ $labels }}}
  volumeClaimTemplates:
  - apiVersion: v1
    kind: PersistentVolumeClaim
    metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ $own.volume }}}}
      {{- with $.Values.storageClass }}
      storageClassName: {{ . | quote }}
      {{- end }}
  template:
    metadata: {{ include "remuda.metadata" (list $ $own $labels dict) }}
    spec:
      {{- $spec := include "remuda.serverPod" (list $ $own $tier $labels) | fromYaml }}
      {{- $_ := merge $spec (dict "affinity" ($.Values.affinity | default dict)) }}
      {{- $mounts := list (dict "name" "data" "mountPath" "/var/lib/remuda") }}
      {{- if $spec.volumes }}{{ $mounts = append $mounts (dict "name" "secret" "mountPath" "/etc/remuda" "readOnly" true) }}{{ end }}
      {{- include "remuda.pod" (list $ $own $spec) | nindent 6 }}
      containers:
      - name: {{ $tier }}
        image: {{ include "remuda.image" (list $ "") | quote }}
        command: [remuda, serve, {{ $tier }}, --wait]
        {{- include "remuda.container" (list $ $own $mounts false) | nindent 8 }}
        resources: {{ toJson $own.resources }}
        ports: [{name: {{ $tier }}, containerPort: {{ $port }}}]
        env:
        {{- include "remuda.env" (list $ $tier $port) | nindent 8 }}
        - {name: REMUDA_NODE_DATA, value: /var/lib/remuda/{{ $tier }}}
        {{- if eq $tier "master" }}
        - {name: REMUDA_MASTER_FOUNDERS, value: /etc/remuda/founders.toml}
        # For `kubectl exec`: a master's key is an admin's.
        - {name: REMUDA_CLUSTER, value: /var/lib/remuda/master}
        {{- end }}
        {{- if eq $tier "gateway" }}
        {{- if or $own.url (not (contains "REMUDA_GATEWAY_URL" (toJson $own.env))) }}
        {{- $inside := printf "%s://%s.%s.svc:%d" (empty $own.tlsSecret | ternary "http" "https") $name $.Release.Namespace $port }}
        - {name: REMUDA_GATEWAY_URL, value: {{ $own.url | default $inside | quote }}}
        {{- end }}
        {{- if $own.tlsSecret }}
        - {name: REMUDA_GATEWAY_CERTIFICATE, value: /etc/remuda/tls.crt}
        - {name: REMUDA_GATEWAY_PRIVATE_KEY, value: /etc/remuda/tls.key}
        {{- else }}
        - {name: REMUDA_GATEWAY_BEHIND_PROXY, value: "true"}
        {{- end }}
        readinessProbe: {tcpSocket: {port: {{ $port }}}, periodSeconds: 2}
        {{- else }}
        - {name: REMUDA_NODE_REACHABLE, value: "tcp://$(POD_NAME).{{ $name }}.{{ $.Release.Namespace }}.svc:{{ $port }}"}
        # A node listens only when it has joined and has read its disk. That may take long.
        startupProbe: {tcpSocket: {port: {{ $port }}}, periodSeconds: 1, failureThreshold: 86400}
        # This asks only the node itself, so a cluster without a majority does not restart its pods.
        livenessProbe: {exec: {command: [remuda, health, --node, alive]}, periodSeconds: 20, timeoutSeconds: 15, failureThreshold: 6}
        readinessProbe: {exec: {command: [remuda, health, --node, ready]}, periodSeconds: 5, timeoutSeconds: 15}
        {{- end }}
{{- end }}
