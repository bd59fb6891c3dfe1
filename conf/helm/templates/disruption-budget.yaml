{{- if .Values.disruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
spec:
  # A write is on two nodes when it is acknowledged, so one node may be down.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{ include "gramme.selector" . }}
{{- end }}
