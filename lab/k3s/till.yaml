apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: till, namespace: default}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: till, namespace: default}
spec:
  selector: {matchLabels: {app: till}}
  template:
    metadata: {labels: {app: till}}
    spec:
      containers:
        - name: web
          image: docker.io/library/busybox:1.37.0
          command:
            - busybox
            - sh
            - -ec
            - |
              cd /www/till
              busybox cat /proc/sys/kernel/random/uuid | busybox dd of=index.html oflag=append conv=notrunc,fsync
              busybox cat /proc/self/attr/current >profile || true
              trap exit TERM
              busybox httpd -f -p 8080 -h /www & wait
          volumeMounts: [{name: books, mountPath: /www/till}]
      volumes: [{name: books, persistentVolumeClaim: {claimName: till}}]
---
apiVersion: v1
kind: Service
metadata: {name: till, namespace: default}
spec: {selector: {app: till}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: till, namespace: default}
spec:
  rules:
    - http: {paths: [{path: /till, pathType: Prefix, backend: {service: {name: till, port: {number: 80}}}}]}
