# A program with the proxy as its sidecar, for the cluster of kubernetes.yaml. docs/CLIENTS.md describes the proxy.
# Name both images below. Sidecars need Kubernetes 1.29 or later.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: my-program
spec:
  selector:
    matchLabels:
      app: my-program
  template:
    metadata:
      labels:
        app: my-program
    spec:
      initContainers:
        # With this restart policy, the proxy starts before the program and stops after it.
        - name: gramme-proxy
          restartPolicy: Always
          image: registry.example/gramme:0.11.0
          command: [gramme, proxy]
          # The proxies spread over these nodes only. When the cluster grows, add the new pods to the list.
          args:
            - gramme-0.gramme-nodes:6379
            - gramme-1.gramme-nodes:6379
            - gramme-2.gramme-nodes:6379
            - --max-memory-bytes=256mb
            - --metrics-port=9121
            - --metrics-bind=*
          env:
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: gramme
                  key: password
          ports:
            - name: proxy-metrics
              containerPort: 9121
          startupProbe:
            httpGet:
              path: /ready
              port: proxy-metrics
            periodSeconds: 1
            failureThreshold: 120
          resources:
            requests:
              cpu: 100m
              memory: 128Mi
            limits:
              memory: 768Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      containers:
        - name: my-program
          image: registry.example/my-program
          env:
            - name: REDIS_PASSWORD
              valueFrom:
                secretKeyRef:
                  name: gramme
                  key: password
            - name: REDIS_URL
              value: redis://:$(REDIS_PASSWORD)@127.0.0.1:6379
