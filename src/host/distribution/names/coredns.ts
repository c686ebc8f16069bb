/**
 * Configures CoreDNS so that pods can resolve machine names. The leader writes the names through its local API server.
 * If the feature is off, each server removes the names that it wrote, and the leader removes those of former servers.
 *
 * k3s' Corefile imports the ConfigMap `coredns-custom`, in which muster owns one key. k0s' Corefile has no import, so
 * muster appends a server block, and appends it again whenever k0s rewrites the Corefile.
 */
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { MeshName } from '../../../core/mesh-spec.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import {
  type LocalControlPlane,
  leadsControlPlane,
  runsControlPlane,
  withLocalApi,
} from '../control-plane.ts'
import type { KubernetesApi } from '../kubernetes/api.ts'
import { readObject } from '../kubernetes/objects.ts'
import { corefileBlock, hasOtherBlock, parseWriter, withBlock, withoutBlock } from './corefile.ts'

export interface PodNamesOptions extends LocalControlPlane {
  readonly isOn: boolean
  /** Returns the machine names, or null until they are known. An empty list removes muster's entries from CoreDNS. */
  names(): readonly MeshName[] | null
  readonly log: WriteLog
}

/**
 * How often to check whether the machines' DNS names have changed. Faster polling would gain little, because an updated
 * ConfigMap takes about a minute to reach CoreDNS.
 */
const POLL_INTERVAL_MS = 10_000
/** How often to rewrite the machines' DNS names to CoreDNS even if unchanged, in case its Corefile was overwritten. */
const REAPPLY_INTERVAL_MS = 60_000

export function startPodNames(options: PodNamesOptions): { stop(): Promise<void> } {
  let writtenNames: readonly MeshName[] | null = null
  let reapplyAt = 0
  let lastProblem = ''

  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      const names = options.names()
      const isDue = names !== writtenNames || performance.now() >= reapplyAt
      if (names === null || !isDue || !(options.isOn ? leadsControlPlane : runsControlPlane)(options)) {
        return POLL_INTERVAL_MS
      }

      const problem = await withLocalApi(options, (api) => syncNames(api, options, names)).catch(errorText)
      if (problem !== null && problem !== lastProblem) options.log('warn', 'names.pods', { message: problem })

      lastProblem = problem ?? ''
      writtenNames = names
      reapplyAt = performance.now() + REAPPLY_INTERVAL_MS
      return POLL_INTERVAL_MS
    },
  })
  return { stop: () => loop.stop() }
}

async function syncNames(
  api: KubernetesApi,
  options: PodNamesOptions,
  names: readonly MeshName[],
): Promise<string | null> {
  const { self, nodes } = options.status()
  if (options.isOn) return await updateCoreDns(api, names, self.name)

  const otherServers = nodes
    .filter(({ id, role }) => role === 'server' && id !== self.id)
    .map(({ name }) => name)

  const mayRemove = (writer: string): boolean =>
    writer === self.name || (leadsControlPlane(options) && !otherServers.includes(writer))

  await clearCoreDns(api, mayRemove)
  return null
}

const CONFIG_MAPS_PATH = '/api/v1/namespaces/kube-system/configmaps'
const CUSTOM_CONFIG_MAP = 'coredns-custom'
const CUSTOM_KEY = 'muster.server'
const IMPORT_PATTERN = /^\s*import\s+\/etc\/coredns\/custom\/\*\.server\s*$/m

const configMapSchema = z.object({
  metadata: z.object({ resourceVersion: z.string() }),
  data: z.record(z.string(), z.string()).default({}),
})
type ConfigMap = z.output<typeof configMapSchema>

/** Writes the names to CoreDNS' ConfigMaps. Returns a warning on a conflict, or null on success or without CoreDNS. */
export async function updateCoreDns(
  api: KubernetesApi,
  names: readonly MeshName[],
  writer: string,
): Promise<string | null> {
  const mainConfigMap = await readConfigMap(api, 'coredns')
  const { Corefile: corefile } = mainConfigMap?.data ?? {}
  if (mainConfigMap === null || corefile === undefined) return null

  const hasImport = IMPORT_PATTERN.test(corefile)
  const customConfigMap = hasImport ? await readConfigMap(api, CUSTOM_CONFIG_MAP) : null
  const { [CUSTOM_KEY]: currentBlock = '', ...otherBlocks } = customConfigMap?.data ?? {}
  const isDomainTaken = hasOtherBlock(names, [withoutBlock(corefile), ...Object.values(otherBlocks)])
  const block = isDomainTaken ? '' : corefileBlock(names, writer)

  const desiredCorefile = withBlock(corefile, hasImport ? '' : block)
  if (desiredCorefile !== corefile) {
    await patchConfigMap(api, 'coredns', mainConfigMap, { Corefile: desiredCorefile })
  }
  if (customConfigMap !== null && currentBlock !== block) {
    await patchConfigMap(api, CUSTOM_CONFIG_MAP, customConfigMap, {
      [CUSTOM_KEY]: block === '' ? null : block,
    })
  }
  if (hasImport && customConfigMap === null && block !== '') {
    const metadata = { name: CUSTOM_CONFIG_MAP, namespace: 'kube-system' }
    await api.request('POST', CONFIG_MAPS_PATH, {
      apiVersion: 'v1',
      kind: 'ConfigMap',
      metadata,
      data: { [CUSTOM_KEY]: block },
    })
  }

  return isDomainTaken
    ? 'CoreDNS already has a configuration for the machines’ DNS domain, so muster does not add the machine names'
    : null
}

/** Removes the machine names from CoreDNS, if `mayRemove` accepts every server that is recorded as their writer. */
export async function clearCoreDns(
  api: KubernetesApi,
  mayRemove: (writer: string) => boolean,
): Promise<void> {
  const texts = [
    (await readConfigMap(api, 'coredns'))?.data.Corefile,
    (await readConfigMap(api, CUSTOM_CONFIG_MAP))?.data[CUSTOM_KEY],
  ]
  const writers = texts.flatMap((text) => parseWriter(text ?? '') ?? [])
  if (writers.length > 0 && writers.every(mayRemove)) await updateCoreDns(api, [], '')
}

const readConfigMap = (api: KubernetesApi, name: string): Promise<ConfigMap | null> =>
  readObject(api, `${CONFIG_MAPS_PATH}/${name}`, configMapSchema)

/** Patches a ConfigMap. It fails if the ConfigMap has changed since it was read, and a later pass retries. */
async function patchConfigMap(
  api: KubernetesApi,
  name: string,
  { metadata: { resourceVersion } }: ConfigMap,
  data: Readonly<Record<string, string | null>>,
): Promise<void> {
  await api.request('PATCH', `${CONFIG_MAPS_PATH}/${name}`, { metadata: { resourceVersion }, data })
}
