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
  - metadata: {name: data}
    spec:
      accessModes: [ReadWriteOnce]
      resources: {requests: {storage: {{ $own.volume }}}}
      {{- with $.Values.storageClass }}
      storageClassName: {{ . | quote }}
      {{- end }}
  template:
    metadata: {labels: {{ $labels }}, annotations: {{ toJson $.Values.podAnnotations }}}
    spec:
      {{- include "remuda.pod" (list $ $own) | nindent 6 }}
      automountServiceAccountToken: false
      securityContext: {fsGroup: 10001, fsGroupChangePolicy: OnRootMismatch}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ $labels }}}}
      {{- if eq $tier "master" }}
      volumes:
      - {name: secret, secret: {secretName: {{ $.Release.Name }}-keys, defaultMode: 288, items: [{key: founders, path: founders.toml}]}}
      {{- else if $own.tlsSecret }}
      volumes:
      - {name: secret, secret: {secretName: {{ $own.tlsSecret }}, defaultMode: 288}}
      {{- end }}
      containers:
      - name: {{ $tier }}
        image: {{ include "remuda.image" (list $ "") | quote }}
        imagePullPolicy: {{ $.Values.imagePullPolicy }}
        command: [remuda, serve, {{ $tier }}, --wait]
        securityContext: {{ include "remuda.unprivileged" $ }}
        resources: {{ toJson $own.resources }}
        ports: [{name: {{ $tier }}, containerPort: {{ $port }}}]
        volumeMounts:
        - {name: data, mountPath: /var/lib/remuda}
        {{- if or (eq $tier "master") $own.tlsSecret }}
        - {name: secret, mountPath: /etc/remuda, readOnly: true}
        {{- end }}
        env:
        {{- include "remuda.env" (list $ $tier $port) | nindent 8 }}
        - {name: REMUDA_NODE_DATA, value: /var/lib/remuda/{{ $tier }}}
        {{- if eq $tier "master" }}
        - {name: REMUDA_MASTER_FOUNDERS, value: /etc/remuda/founders.toml}
        # For `kubectl exec`: a master's key is an admin's.
        - {name: REMUDA_CLUSTER, value: /var/lib/remuda/master}
        {{- end }}
        {{- if eq $tier "gateway" }}
        {{- with $own.url }}
        - {name: REMUDA_GATEWAY_URL, value: {{ . | quote }}}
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
