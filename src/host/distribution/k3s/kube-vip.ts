/**
 * Writes the manifest for kube-vip, which moves a virtual LAN IP between the servers. If kube-vip is disabled, muster
 * removes the manifest, but the objects that k3s has applied remain until an operator deletes them.
 */
import { join } from 'node:path'
import { stringify } from 'yaml'
import type { KubernetesSettings } from '../../../core/kubernetes/settings.ts'
import { readIfExists, removeManagedFile, writeManagedFile } from '../kubernetes/managed-files.ts'
import { API_PORT } from '../kubernetes/paths.ts'
import { K3S_CONFIG_HEADER } from './arguments.ts'
import { ownerK3sSettings } from './drop-ins.ts'
import type { K3sPaths } from './paths.ts'

type Kubevip = NonNullable<KubernetesSettings['kubevip']>

const KUBE_VIP_FILE = 'muster-kube-vip.yaml'

export async function writeKubeVip(
  settings: KubernetesSettings,
  paths: K3sPaths,
  lanInterface: string | null,
): Promise<void> {
  const { kubevip } = settings
  const files = {
    manifest: join(paths.server, 'manifests', KUBE_VIP_FILE),
    'static-pod': join(paths.agent, 'pod-manifests', KUBE_VIP_FILE),
  }
  const kubeconfig =
    ownerK3sSettings(settings, 'server', paths.config).value('write-kubeconfig') ?? paths.kubeconfig

  for (const mode of ['manifest', 'static-pod'] as const) {
    // The kubelet would run a copy in its directory as another pod.
    const options = mode === 'static-pod' ? { copyDirectory: paths.agent } : {}
    if (kubevip?.mode === mode) {
      await writeManagedFile(files[mode], renderManifest(kubevip, kubeconfig, lanInterface), options)
    } else if ((await readIfExists(files[mode]))?.includes(K3S_CONFIG_HEADER) === true) {
      await removeManagedFile(files[mode], '', options)
    }
  }
}

function renderManifest(kubevip: Kubevip, kubeconfig: string, lanInterface: string | null): string {
  const documents =
    kubevip.mode === 'manifest' ? daemonSet(kubevip) : [staticPod(kubevip, kubeconfig, lanInterface)]
  return `${K3S_CONFIG_HEADER}\n${documents.map((document) => stringify(document)).join('---\n')}`
}

const NAME = 'kube-vip'
const METADATA = { name: NAME, namespace: 'kube-system' } as const

/** Builds the kube-vip container. If no interface is given, kube-vip uses the interface of the default route. */
function kubeVipContainer(kubevip: Kubevip, networkInterface: string | null): object {
  const env = {
    vip_arp: 'true',
    port: String(API_PORT),
    ...(networkInterface === null ? {} : { vip_interface: networkInterface }),
    vip_cidr: kubevip.eip.includes(':') ? '128' : '32',
    cp_enable: 'true',
    cp_namespace: 'kube-system',
    svc_enable: 'false',
    vip_leaderelection: 'true',
    vip_leaseduration: '5',
    vip_renewdeadline: '3',
    vip_retryperiod: '1',
    address: kubevip.eip,
  }
  return {
    name: NAME,
    image: `${kubevip.image}:${kubevip.version}`,
    imagePullPolicy: 'IfNotPresent',
    args: ['manager'],
    env: [
      ...Object.entries(env).map(([name, value]) => ({ name, value })),
      // Give kube-vip the Node name as its leader election identity. The default is the host name, so servers that are
      // all called `localhost` would each act as the leader.
      { name: 'vip_nodename', valueFrom: { fieldRef: { fieldPath: 'spec.nodeName' } } },
    ],
    securityContext: { capabilities: { add: ['NET_ADMIN', 'NET_RAW'] } },
  }
}

function staticPod(kubevip: Kubevip, kubeconfig: string, lanInterface: string | null): object {
  const mountPath = '/etc/kubernetes/admin.conf'
  return {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: METADATA,
    spec: {
      hostNetwork: true,
      hostAliases: [{ hostnames: ['kubernetes'], ip: '127.0.0.1' }],
      containers: [
        {
          ...kubeVipContainer(kubevip, kubevip.interface ?? lanInterface),
          volumeMounts: [{ mountPath, name: 'kubeconfig' }],
        },
      ],
      volumes: [{ name: 'kubeconfig', hostPath: { path: kubeconfig } }],
    },
  }
}

function daemonSet(kubevip: Kubevip): object[] {
  const labels = { 'app.kubernetes.io/name': NAME }

  const hasRoleTerm = (role: string): object => ({
    matchExpressions: [{ key: `node-role.kubernetes.io/${role}`, operator: 'Exists' }],
  })

  return [
    { apiVersion: 'v1', kind: 'ServiceAccount', metadata: METADATA },
    {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'ClusterRole',
      metadata: { name: 'system:kube-vip-role' },
      rules: [
        { apiGroups: [''], resources: ['services/status'], verbs: ['update'] },
        {
          apiGroups: [''],
          resources: ['services', 'endpoints'],
          verbs: ['list', 'get', 'watch', 'update'],
        },
        { apiGroups: [''], resources: ['nodes'], verbs: ['list', 'get', 'watch', 'update', 'patch'] },
        {
          apiGroups: ['coordination.k8s.io'],
          resources: ['leases'],
          verbs: ['list', 'get', 'watch', 'update', 'create'],
        },
        {
          apiGroups: ['discovery.k8s.io'],
          resources: ['endpointslices'],
          verbs: ['list', 'get', 'watch', 'update'],
        },
      ],
    },
    {
      apiVersion: 'rbac.authorization.k8s.io/v1',
      kind: 'ClusterRoleBinding',
      metadata: { name: 'system:kube-vip-binding' },
      roleRef: { apiGroup: 'rbac.authorization.k8s.io', kind: 'ClusterRole', name: 'system:kube-vip-role' },
      subjects: [{ kind: 'ServiceAccount', name: NAME, namespace: 'kube-system' }],
    },
    {
      apiVersion: 'apps/v1',
      kind: 'DaemonSet',
      metadata: { ...METADATA, labels },
      spec: {
        selector: { matchLabels: labels },
        template: {
          metadata: { labels },
          spec: {
            serviceAccountName: NAME,
            hostNetwork: true,
            affinity: {
              nodeAffinity: {
                requiredDuringSchedulingIgnoredDuringExecution: {
                  nodeSelectorTerms: [hasRoleTerm('control-plane'), hasRoleTerm('master')],
                },
              },
            },
            tolerations: [
              { effect: 'NoSchedule', operator: 'Exists' },
              { effect: 'NoExecute', operator: 'Exists' },
            ],
            containers: [kubeVipContainer(kubevip, kubevip.interface)],
          },
        },
      },
    },
  ]
}
