{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  {{- with .Values.serviceMonitor.labels }}
  labels: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  selector:
    matchLabels:
      {{ include "gramme.selector" . }}
  endpoints:
    - port: metrics
      # The alert rules rely on the name of the job.
      relabelings:
        - targetLabel: job
          replacement: gramme
{{- end }}
