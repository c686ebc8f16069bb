/** A Helm chart with a volume, a generated password, a CRD and hooks. Its page shows the version and the data. */
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'

const SECRET = `{{- $old := lookup "v1" "Secret" .Release.Namespace "till" }}
{{- if .Values.reject }}{{ fail (printf "the licence %s has expired" .Values.reject) }}{{ end }}
apiVersion: v1
kind: Secret
metadata: {name: till}
data:
  password: {{ if $old }}{{ $old.data.password }}{{ else }}{{ randAlphaNum 20 | b64enc }}{{ end }}
`
const APP = `{{- range .Values.claims }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ . }} }
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi} } }
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata: {name: till}
spec:
  selector: {matchLabels: {app: till} }
  strategy: {type: Recreate}
  template:
    metadata: {labels: {app: till} }
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: web
          image: {{ .Values.image.name }}:{{ .Values.image.tag }}
          envFrom: [{secretRef: {name: till} }]
          command:
            - busybox
            - sh
            - -ec
            - |
              [ -s /www/data ] || busybox dd if=/proc/sys/kernel/random/uuid of=/www/data conv=fsync
              echo {{ .Chart.Version }} $password $(busybox cat /www/data) >/www/index.html
              exec busybox httpd -f -p 8080 -h /www
          volumeMounts: [{name: books, mountPath: /www}]
      volumes: [{name: books, persistentVolumeClaim: {claimName: books} }]
---
apiVersion: v1
kind: Service
metadata: {name: till}
spec: {type: NodePort, selector: {app: till}, ports: [{port: 8080, nodePort: 30080}]}
`
export const hook = (name: string, events: string): string => `apiVersion: v1
kind: Pod
metadata: {name: ${name}, annotations: {helm.sh/hook: "${events}"} }
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers: [{name: hook, image: "busybox:1.37.0", command: [busybox, sh, -c, {{ quote .Values.migration }}]}]
`
const CRD = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: scales.shop.example}
spec:
  group: shop.example
  scope: Namespaced
  names: {kind: Scale, plural: scales}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
`

export const TILL_FILES = {
  'values.yaml': 'claims: [books]\nmigration: exit 0\nimage: {name: busybox, tag: 1.37.0}\n',
  'crds/scale.yaml': CRD,
  'templates/secret.yaml': SECRET,
  'templates/app.yaml': APP,
  'templates/migrate.yaml': hook('migrate', 'pre-install,pre-upgrade'),
  'templates/test.yaml': hook('smoke-test', 'test'),
}

export function writeChart(
  folder: string,
  name: string,
  version: string,
  files: Readonly<Record<string, string | Buffer>>,
): void {
  const all = { ...files, 'Chart.yaml': `apiVersion: v2\nname: ${name}\nversion: ${version}\n` }
  for (const [path, content] of Object.entries(all)) {
    mkdirSync(dirname(join(folder, path)), { recursive: true })
    writeFileSync(join(folder, path), content)
  }
}
