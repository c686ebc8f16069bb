apiVersion: apps/v1
kind: Deployment
metadata: {name: sign}
spec:
  selector:
    matchLabels: {app: sign}
  template:
    metadata:
      labels: {app: sign}
    spec:
      containers:
        - name: web
          image: docker.io/library/busybox:1.37.0
          command: [busybox, sh, -c, 'trap exit TERM; echo "$GREETING" >/tmp/index.html; busybox httpd -f -p 8080 -h /tmp & wait']
          env:
            - name: GREETING
              value: {{ .Values.greeting | quote }}
          readinessProbe:
            httpGet: {path: /, port: 8080}
