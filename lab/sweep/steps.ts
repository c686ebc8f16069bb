/** The operator actions that power cuts interrupt, and the checks that they took effect. */
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { DISABLE_ADD_ONS } from '../k3s/without-kubelet.ts'
import { type LabHost, pathOn } from '../machines/host.ts'
import { nodesOf } from './checks.ts'
import type { StepName } from './plan.ts'
import { api, BUSYBOX, DEFAULT, type Site } from './site.ts'

export interface Step {
  /** The arguments of the `muster` command, which runs on a server. */
  readonly command?: readonly string[]
  /** Whether the step has taken effect. This must remain true for the rest of the run. */
  hasEffect?(): Promise<boolean>
  /** Whether writes through this server will persist. It is false while a pending restore would still undo them. */
  keepsWrites?(server: LabHost): Promise<boolean>
}

const SAVE = ['snapshot', 'save', 'sweep']
/** A boot empties /run, so this file shows that the app's pod has started since. */
const OPEN = '/run/till/open'

const configSet = (values: Readonly<Record<string, string | object>>): string[] => [
  ...['config', 'set', '--yes', '--accept-downtime'],
  ...Object.entries(values).flatMap(([key, value]) => [
    `distribution.${key}`,
    typeof value === 'string' ? value : JSON.stringify(value),
  ]),
]

const hasConfigMap = async (server: LabHost, name: string): Promise<boolean> =>
  (await api(server, 'GET', `${DEFAULT}/configmaps/${name}`)) !== null

export const PREPARE: Readonly<Record<StepName, (site: Site) => Promise<Step>>> = {
  form: async () => ({}),

  async app({ lab, server, hosts, real, archives }) {
    const [image = ''] = archives.keys()
    const metadata = { name: 'till', namespace: 'default' }
    const map = { apiVersion: 'v1', kind: 'ConfigMap', metadata }
    const daemonSet = { apiVersion: 'apps/v1', kind: 'DaemonSet', metadata, spec: tillSpec(image) }
    // The fake has no controller for DaemonSets.
    const manifest = (real === null ? [map] : [map, daemonSet])
      .map((object) => stringify(object))
      .join('---\n')
    const isOpen = () => real === null || hosts.every((host) => existsSync(pathOn(host, OPEN)))
    return {
      command: ['app', 'apply', lab.share('till.yaml', manifest), '--yes'],
      hasEffect: async () => isOpen() && (await hasConfigMap(server, 'till')),
    }
  },

  async image(site) {
    const images = await site.publishImage()
    const archive = `/var/lib/rancher/k3s/agent/images/*payload-${images.length}.tar`
    return {
      command: configSet({ images }),
      hasEffect: async () => (await site.server.exec(['sh', '-c', `ls ${archive}`])).exitCode === 0,
    }
  },

  async settings(site) {
    const value = 'event-ttl=2h'
    return {
      command: configSet({ args: [DISABLE_ADD_ONS, `--kube-apiserver-arg=${value}`] }),
      async hasEffect() {
        const nodeArgs = (await nodesOf(site)).map(({ metadata }) => metadata.annotations['k3s.io/node-args'])
        return nodeArgs.filter((args) => args?.includes(value)).length === site.servers.size
      },
    }
  },

  async upgrade(site) {
    const next = await site.publishK3s('next')
    return {
      command: configSet(next),
      hasEffect: async () =>
        (await nodesOf(site)).every(({ status }) => status.nodeInfo.kubeletVersion === next.version),
    }
  },

  async backup(site) {
    site.backedUp = site.confirmed.length
    const file = join(site.server.access.stateDirectory, 'backups/sweep.backup')
    return { command: SAVE, hasEffect: async () => existsSync(file) }
  },

  /** Restores the backup that a power cut interrupted, if it exists, to prove that it is intact. */
  async restore(site) {
    const { server } = site
    if (site.backedUp === null) await type(server, SAVE)
    else site.confirmed.length = site.backedUp
    await api(server, 'POST', `${DEFAULT}/configmaps`, { metadata: { name: 'mistake' } })
    const isRestored = async (host: LabHost) => !(await hasConfigMap(host, 'mistake'))
    return {
      command: ['snapshot', 'restore', 'sweep', '--yes'],
      hasEffect: async () => (await Promise.all([...site.servers].map(isRestored))).every(Boolean),
      keepsWrites: isRestored,
    }
  },

  shutdown: async () => ({ command: ['shutdown', '--yes', '--timeout', '1m'] }),
}

/** @throws unless muster confirms the command */
export async function type(server: LabHost, command: readonly string[]): Promise<void> {
  const { exitCode, stderr } = await server.muster(command)
  if (exitCode !== 0) throw new Error(`muster ${command.slice(0, 2).join(' ')} was not confirmed: ${stderr}`)
}

function tillSpec(image: string): object {
  const labels = { app: 'till' }
  const command = [BUSYBOX, 'sh', '-c', `: >${OPEN}; exec ${BUSYBOX} sleep 2147483647`]
  const volumeMounts = [{ name: 'run', mountPath: '/run/till' }]
  const spec = {
    volumes: [{ name: 'run', hostPath: { path: '/run/till', type: 'DirectoryOrCreate' } }],
    containers: [{ name: 'till', image, imagePullPolicy: 'Never', command, volumeMounts }],
  }
  return { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } }
}
