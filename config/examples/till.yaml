# An example app with data that survives a machine failure: a TCP service that stores each line as a row in SQLite.
# docs/volume-failover.md explains it. Try it with the cluster's shared address:
#
#     muster app apply till.yaml --wait
#     echo coffee | nc -N 192.168.1.100 7000
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: till
  namespace: default
  annotations:
    # muster keeps a copy on a second machine, and starts the pod there if the first machine fails.
    muster.dev/failover: 'true'
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 2Gi}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: till, namespace: default}
data:
  till.py: |
    import os, signal, socket, socketserver, sqlite3, threading, time

    POD = socket.gethostname()
    db = sqlite3.connect('/data/till.db', check_same_thread=False)
    db.executescript('''
        pragma journal_mode = wal;
        pragma synchronous = full;
        create table if not exists sales(id integer primary key, at real, pod text, item text);
    ''')
    db_lock = threading.Lock()

    class Till(socketserver.StreamRequestHandler):
        timeout = 60

        def handle(self):
            while line := self.rfile.readline(1000):
                sale = (time.time(), POD, line.decode(errors='replace').strip())
                with db_lock, db:
                    row = db.execute('insert into sales(at, pod, item) values (?, ?, ?)', sale).lastrowid
                # The row is on the disk now.
                self.wfile.write(f'ok {row} {POD}\n'.encode())

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True
        request_queue_size = 128

    # A move waits for the pod to end, so exit at once. SQLite rolls back an unfinished transaction.
    signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
    Server(('', 7000), Till).serve_forever()
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: till, namespace: default}
spec:
  replicas: 1
  # An update stops the old pod before it starts the new one.
  strategy: {type: Recreate}
  selector:
    matchLabels: {app: till}
  template:
    metadata:
      labels: {app: till}
    spec:
      containers:
        - name: till
          # With a tag other than `latest`, the pod starts without the registry once muster has pre-pulled the image.
          image: docker.io/library/python:3.15-alpine
          command: [python3, /app/till.py]
          readinessProbe:
            tcpSocket: {port: 7000}
            periodSeconds: 1
            timeoutSeconds: 3
          resources:
            requests: {cpu: 100m, memory: 32Mi}
          volumeMounts:
            - {name: app, mountPath: /app}
            - {name: data, mountPath: /data}
      volumes:
        - name: app
          configMap: {name: till}
        - name: data
          persistentVolumeClaim: {claimName: till}
---
# k3s' ServiceLB opens the port on every machine, and therefore at the shared address.
apiVersion: v1
kind: Service
metadata: {name: till, namespace: default}
spec:
  type: LoadBalancer
  selector: {app: till}
  ports:
    - {port: 7000}
