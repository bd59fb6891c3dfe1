# For clients: the name of this service leads to a pod that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  selector:
    {{ include "gramme.selector" . }}
  ports:
    - name: redis
      port: 6379
      targetPort: redis
---
# For the nodes, `connect` and the proxy: one name with the addresses of all pods, and a name for each pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels:
    {{ include "gramme.selector" . }}
spec:
  clusterIP: None
  # A node must find the others in order to become ready.
  publishNotReadyAddresses: true
  selector:
    {{ include "gramme.selector" . }}
  ports:
    - name: bus
      port: 16379
      targetPort: bus
    - name: metrics
      port: 9121
      targetPort: metrics
