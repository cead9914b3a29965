{{- $labels := include "remuda.labels" (list $ "worker") }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: {{ .Release.Name }}-worker, labels: {{ $labels }}}
spec:
  replicas: {{ .Values.worker.replicas }}
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata: {{ include "remuda.metadata" (list $ .Values.worker $labels dict) }}
    spec:
      {{- include "remuda.pod" (list $ .Values.worker dict) | nindent 6 }}
      automountServiceAccountToken: false
      containers:
      - name: worker
        image: {{ include "remuda.image" (list $ .Values.worker.image) | quote }}
        command: [remuda, serve, worker, --wait, --allocation, fixed]
        {{- include "remuda.container" (list $ .Values.worker list .Values.worker) | nindent 8 }}
        resources: {{ toJson .Values.worker.resources }}
        env:
        {{- include "remuda.env" (list $ "worker" 7301) | nindent 8 }}
        - {name: REMUDA_WORKER_SLOTS, value: {{ .Values.worker.cpus | quote }}}
        readinessProbe: {tcpSocket: {port: 7301}, periodSeconds: 2}
