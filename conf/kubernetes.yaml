# A cluster of three on Kubernetes. docs/DEPLOYING.md says how to scale, upgrade and back it up.
# `npm run manifest` generates this file from the Helm chart in conf/helm, with the chart's default values.
#
# Name your image below, make the secret, and apply. No password is in this file: the pods wait until the secret exists.
#   kubectl create secret generic gramme --from-literal=password=$(openssl rand -hex 24) --from-literal=cluster-secret=$(openssl rand -hex 24)
#   kubectl apply -f conf/kubernetes.yaml

apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: gramme
spec:
  # A write is on two nodes when it is acknowledged, so one node may be down.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: gramme
---
# For clients: the name of this service leads to a pod that is ready.
apiVersion: v1
kind: Service
metadata:
  name: gramme
spec:
  selector:
    app.kubernetes.io/name: gramme
  ports:
    - name: redis
      port: 6379
      targetPort: redis
---
# For the nodes, `connect` and the proxy: one name with the addresses of all pods, and a name for each pod.
apiVersion: v1
kind: Service
metadata:
  name: gramme-nodes
  labels:
    app.kubernetes.io/name: gramme
spec:
  clusterIP: None
  # A node must find the others in order to become ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: gramme
  ports:
    - name: bus
      port: 16379
      targetPort: bus
    - name: metrics
      port: 9121
      targetPort: metrics
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: gramme
spec:
  # It takes three pods to survive a failure. With fewer, lower --cluster-founders below too.
  # Before you lower this, run `gramme leave` in each pod that is to go.
  replicas: 3
  serviceName: gramme-nodes
  # No pod may wait for another to be ready: that one may need its data. Updates still go one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  # Time for a restarted node to get the writes that it has missed, before the next one stops.
  minReadySeconds: 10
  selector:
    matchLabels:
      app.kubernetes.io/name: gramme
  template:
    metadata:
      labels:
        app.kubernetes.io/name: gramme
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
      affinity:
        podAntiAffinity:
          # Preferred, so that it also runs on one machine. Copies on one machine are lost together.
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: gramme
      containers:
        - name: gramme
          # Built from the Dockerfile, and pushed to a registry of yours.
          image: registry.example/gramme:0.11.0
          args:
            # The seeds say which cluster this is. They stay the same at any number of pods.
            - --cluster-seeds
            - gramme-nodes.$(POD_NAMESPACE).svc:16379
            # A pod that returns with an empty volume replaces the member of this name.
            - --cluster-announce-hostname
            - $(POD_NAME).gramme-nodes.$(POD_NAMESPACE).svc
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
            - "3"
            # The durable profile: two pods have a write on disk before its reply, and a pod that is alone serves no keys.
            - --appendfsync
            - always
            - --write-min-nodes
            - "2"
            - --read-min-nodes
            - "2"
            # For Sentinel clients, add --sentinel-master-name and --sentinel-port 26379 (docs/reference/OTHER-CLIENTS.md).
            - --metrics-port
            - "9121"
            # Probes come to the pod's address, of IPv4 or IPv6, and `kubectl port-forward` to its loopback.
            - --metrics-bind
            - "*"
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
                  name: gramme
                  key: cluster-secret
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: gramme
                  key: password
            # For the operator's tool: `kubectl exec gramme-0 -- gramme status`.
            - name: GRAMME_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: gramme
                  key: password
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
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 1Gi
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
      volumes:
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 10Gi
