apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
spec:
  # It takes three pods to survive a failure. With fewer, lower --cluster-founders below too.
  # Before you lower this, run `gramme leave` in each pod that is to go.
  replicas: {{ .Values.replicas }}
  serviceName: {{ .Release.Name }}-nodes
  # No pod may wait for another to be ready: that one may need its data. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ .Values.updateStrategy }}
  # Time for a restarted node to get the writes that it has missed, before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{ include "gramme.selector" . }}
  template:
    metadata:
      labels:
        {{ include "gramme.selector" . }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Five minutes for the hook below, and one for the server.
      terminationGracePeriodSeconds: 360
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ quote . }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          # Preferred, so that it also runs on one machine. Copies on one machine are lost together.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{ include "gramme.selector" . }}
      containers:
        - name: gramme
          # Built from the Dockerfile, and pushed to a registry of yours.
          image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          args:
            # The seeds say which cluster this is. They stay the same at any number of pods.
            - --cluster-seeds
            - {{ .Release.Name }}-nodes.$(POD_NAMESPACE).svc:16379
            # A pod that returns with an empty volume replaces the member of this name.
            - --cluster-announce-hostname
            - $(POD_NAME).{{ .Release.Name }}-nodes.$(POD_NAMESPACE).svc
            # Where pods share a machine, the replicas of a key go to distinct machines.
            - --cluster-host
            - $(NODE_NAME)
            - --cluster-auto-join
            - "yes"
            # If the password is empty by mistake, clients are refused.
            - --protected-mode
            - "yes"
            # It takes three pods to found the cluster, or all if there are fewer. Fewer pods with empty volumes wait.
            - --cluster-founders
            - {{ min 3 (int .Values.replicas) | quote }}
            {{- if eq .Values.profile "durable" }}
            # The durable profile: two pods have a write on disk before its reply, and a pod that is alone serves no keys.
            - --appendfsync
            - always
            - --write-min-nodes
            - "2"
            - --read-min-nodes
            - "2"
            {{- end }}
            {{- range $name, $prefixes := .Values.groups }}
            - --linearizable-keys
            - {{ quote $name }}
            {{- range $prefixes }}
            - {{ quote . }}
            {{- end }}
            {{- end }}
            {{- if .Values.tls.secretName }}
            # Clients and nodes connect only with TLS. Clients need the password, but no certificate.
            - --port
            - "0"
            - --tls-port
            - "6379"
            - --tls-auth-clients
            - "no"
            - --cluster-port
            - "16379"
            - --tls-cluster
            - "yes"
            - --tls-cert-file
            - /tls/tls.crt
            - --tls-key-file
            - /tls/tls.key
            - --tls-ca-cert-file
            - /tls/ca.crt
            # Kubernetes replaces the files when the secret is renewed.
            - --tls-auto-reload-interval
            - "60"
            {{- end }}
            # For Sentinel clients, add --sentinel-master-name and --sentinel-port 26379 (docs/reference/OTHER-CLIENTS.md).
            - --metrics-port
            - "9121"
            # Probes come to the pod's address, of IPv4 or IPv6, and `kubectl port-forward` to its loopback.
            - --metrics-bind
            - "*"
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            # The server reads its secrets here, because all users of the machine can see arguments.
            - name: GRAMME_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: {{ include "gramme.secret" . }}
                  key: cluster-secret
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "gramme.secret" . }}
                  key: password
            # For the operator's tool: `kubectl exec {{ .Release.Name }}-0 -- gramme status`.
            - name: GRAMME_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: {{ include "gramme.secret" . }}
                  key: password
            {{- if .Values.tls.secretName }}
            - name: GRAMME_CACERT
              value: /tls/ca.crt
            {{- end }}
          ports:
            - name: redis
              containerPort: 6379
            - name: bus
              containerPort: 16379
            - name: metrics
              containerPort: 9121
          # An update stops a pod even while another is down. The hook can't refuse that, but holds it up for five minutes.
          # The pause lets all pods get their yes when the whole set is deleted.
          lifecycle:
            preStop:
              exec:
                command: [sh, -c, "gramme may-stop --wait --timeout 295 && sleep 5"]
          # A start after a crash reads the journal, and may take ten minutes.
          startupProbe:
            httpGet:
              path: /alive
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /alive
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /ready
              port: metrics
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          # The server fits itself into its limit of memory. What does not fit is read from the volume.
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: tmp
              mountPath: /tmp
            {{- if .Values.tls.secretName }}
            - name: tls
              mountPath: /tls
              readOnly: true
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret:
            secretName: {{ quote . }}
            # The mode is 0440, so the server reads the key through fsGroup.
            defaultMode: 288
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
