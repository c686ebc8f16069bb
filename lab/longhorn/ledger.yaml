# Each request adds its query as a row to a file, and is answered once that is synced.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: ledger, namespace: default}
spec: {storageClassName: longhorn, accessModes: [ReadWriteOnce], resources: {requests: {storage: 128Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: ledger, namespace: default}
spec:
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      containers:
        - name: web
          image: docker.io/library/busybox:1.37.0
          command:
            - busybox
            - sh
            - -ec
            - |
              busybox mkdir -p /www/cgi-bin
              busybox cat >/www/cgi-bin/index.cgi <<'END'
              #!/usr/bin/busybox sh
              echo "$QUERY_STRING" | busybox dd of=/data/rows oflag=append conv=notrunc,fsync status=none &&
                printf 'Content-Type: text/plain\r\n\r\nIt is in the ledger.'
              END
              busybox chmod +x /www/cgi-bin/index.cgi
              trap exit TERM
              busybox httpd -f -p 8080 -h /www & wait
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: ledger}}]
---
apiVersion: v1
kind: Service
metadata: {name: ledger, namespace: default}
spec: {selector: {app: ledger}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: ledger, namespace: default}
spec:
  rules:
    - host: ledger.test
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: ledger, port: {number: 80}}}}]}
