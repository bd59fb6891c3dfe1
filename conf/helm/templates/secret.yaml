{{- with .Values.secret }}
{{- if or .password .clusterSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "gramme.secret" $ }}
data:
  password: {{ required "secret.clusterSecret needs secret.password too" .password | b64enc }}
  cluster-secret: {{ required "secret.password needs secret.clusterSecret too" .clusterSecret | b64enc }}
{{- end }}
{{- end }}
