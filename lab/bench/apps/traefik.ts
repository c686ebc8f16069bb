/**
 * Stands in for k3s' Helm job, whose image a lab without a registry lacks: it makes of a HelmChartConfig's values
 * what Traefik's chart makes of them. Of the chart it knows only the values that muster sets.
 */
import { parse } from 'yaml'
import * as z from 'zod'

export const TRAEFIK_IMAGE = 'lab.test/traefik:3'

const valuesSchema = z.strictObject({
  deployment: z.strictObject({ replicas: z.number() }).default({ replicas: 1 }),
  nodeSelector: z.unknown().optional(),
  affinity: z.unknown().optional(),
  updateStrategy: z
    .strictObject({ rollingUpdate: z.strictObject({ maxUnavailable: z.number() }) })
    .default({ rollingUpdate: { maxUnavailable: 0 } }),
  env: z.array(z.unknown()).default([]),
  additionalArguments: z.array(z.string()).default([]),
})

const metadata = { name: 'traefik', namespace: 'kube-system' }
const labels = { 'app.kubernetes.io/name': 'traefik' }
const RBAC = 'rbac.authorization.k8s.io'

/**
 * @param program path in the image
 * @param address at which its Service answers; null: that is the load balancer's business
 */
export function traefikManifest(program: string, valuesContent: string, address: string | null): string {
  const values = valuesSchema.parse(parse(valuesContent) ?? {})
  const ping = { httpGet: { path: '/ping', port: 8080 }, initialDelaySeconds: 2, timeoutSeconds: 2 }
  const container = {
    name: 'traefik',
    image: TRAEFIK_IMAGE,
    command: [program],
    args: [
      '--global.checknewversion=false',
      '--entryPoints.traefik.address=:8080',
      '--entryPoints.web.address=:8000',
      '--entryPoints.websecure.address=:8443',
      '--ping=true',
      '--providers.kubernetesingress',
      '--providers.kubernetesingress.allowEmptyServices=true',
      ...values.additionalArguments,
    ],
    env: values.env,
    readinessProbe: { ...ping, periodSeconds: 10, failureThreshold: 1 },
    // Not the chart's. The machines share two cores, and a pod without a request starves.
    resources: { requests: { cpu: '300m' } },
  }
  const { nodeSelector, affinity } = values
  const items = [
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata },
    {
      apiVersion: `${RBAC}/v1`,
      kind: 'ClusterRoleBinding',
      metadata: { name: 'traefik' },
      roleRef: { apiGroup: RBAC, kind: 'ClusterRole', name: 'cluster-admin' },
      subjects: [{ kind: 'ServiceAccount', ...metadata }],
    },
    {
      apiVersion: 'networking.k8s.io/v1',
      kind: 'IngressClass',
      metadata: { name: 'traefik', annotations: { 'ingressclass.kubernetes.io/is-default-class': 'true' } },
      spec: { controller: 'traefik.io/ingress-controller' },
    },
    {
      apiVersion: 'apps/v1',
      kind: 'Deployment',
      metadata: { ...metadata, labels },
      spec: {
        replicas: values.deployment.replicas,
        strategy: { rollingUpdate: { maxSurge: 1, ...values.updateStrategy.rollingUpdate } },
        selector: { matchLabels: labels },
        template: {
          metadata: { labels },
          spec: { serviceAccountName: 'traefik', nodeSelector, affinity, containers: [container] },
        },
      },
    },
    {
      apiVersion: 'v1',
      kind: 'Service',
      metadata: { ...metadata, labels },
      spec: {
        ...(address === null ? { type: 'LoadBalancer' } : { externalIPs: [address] }),
        selector: labels,
        ports: [{ name: 'web', port: 80, targetPort: 8000 }],
      },
    },
  ]
  return JSON.stringify({ apiVersion: 'v1', kind: 'List', items })
}
