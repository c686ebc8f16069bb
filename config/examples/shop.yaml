# An example app that survives a machine failure. Run `muster app apply shop.yaml`, and then open the cluster's shared
# address. docs/high-availability.md explains each part. Replace busybox with your own image.
apiVersion: v1
kind: ConfigMap
metadata: {name: shop, namespace: default}
data:
  index.html: |
    Welcome to the shop.
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop, namespace: default}
spec:
  replicas: 3
  selector:
    matchLabels: {app: shop}
  template:
    metadata:
      labels: {app: shop}
    spec:
      # Spread the replicas across machines where possible.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: shop}
      containers:
        - name: web
          image: docker.io/library/busybox:1.37.0
          command: [busybox, sh, -c, 'trap exit TERM; busybox httpd -f -p 8080 -h /www & wait']
          # The pod receives requests only after this probe succeeds.
          readinessProbe:
            httpGet: {path: /, port: 8080}
            periodSeconds: 2
            timeoutSeconds: 2
          # Keep serving during shutdown until the Ingress has removed the pod from its endpoints.
          lifecycle:
            preStop:
              exec: {command: [busybox, sleep, '5']}
          resources:
            requests: {cpu: 100m, memory: 16Mi}
          volumeMounts:
            - {name: pages, mountPath: /www}
      volumes:
        - name: pages
          configMap: {name: shop}
---
# A drain evicts one replica at a time, even if all replicas are on the same machine.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: shop, namespace: default}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: shop}
---
apiVersion: v1
kind: Service
metadata: {name: shop, namespace: default}
spec:
  selector: {app: shop}
  ports:
    - {port: 80, targetPort: 8080}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, namespace: default}
spec:
  rules:
    - http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: {name: shop, port: {number: 80}}
