/**
 * Lets pods resolve the machines' names, by CoreDNS. The leader writes them through its own k3s or k0s. Where
 * names are switched off, a server removes its own, and the leader those of former servers.
 *
 * k3s' Corefile imports the ConfigMap `coredns-custom`, where muster has its own key. k0s' imports nothing,
 * so muster appends a block, and again whenever k0s rewrites it.
 */
import * as z from 'zod'
import { errorText } from '../../../core/base/error-text.ts'
import type { MeshName } from '../../../core/mesh-order.ts'
import { ControllerLoop } from '../../base/controller-loop.ts'
import type { WriteLog } from '../../base/log/log.ts'
import { type LocalControlPlane, leadsControlPlane, runsControlPlane, withOwnApi } from '../control-plane.ts'
import type { KubernetesApi } from '../kubernetes/api.ts'
import { readObject } from '../kubernetes/objects.ts'
import { corefileBlock, hasOtherBlock, withBlock, withoutBlock, writerIn } from './corefile.ts'

export interface PodNamesOptions extends LocalControlPlane {
  readonly isOn: boolean
  /** Null before they are known. An empty list removes ours. */
  names(): readonly MeshName[] | null
  readonly log: WriteLog
}

/** kubelet and CoreDNS take another minute. */
const LOOK_MS = 10_000
/** For a Corefile that another program rewrote. */
const AGAIN_MS = 60_000

export function startPodNames(options: PodNamesOptions): { stop(): Promise<void> } {
  let written: readonly MeshName[] | null = null
  let again = 0
  let last = ''
  const loop = new ControllerLoop({
    isCoalesced: true,
    async reconcile() {
      const names = options.names()
      const isDue = names !== written || performance.now() >= again
      if (names === null || !isDue || !(options.isOn ? leadsControlPlane : runsControlPlane)(options))
        return LOOK_MS
      const problem = await withOwnApi(options, (api) => tell(api, options, names)).catch(errorText)
      if (problem !== null && problem !== last) options.log('warn', 'names.pods', { message: problem })
      last = problem ?? ''
      written = names
      again = performance.now() + AGAIN_MS
      return LOOK_MS
    },
  })
  return { stop: () => loop.stop() }
}

async function tell(
  api: KubernetesApi,
  options: PodNamesOptions,
  names: readonly MeshName[],
): Promise<string | null> {
  const { self, nodes } = options.status()
  if (options.isOn) return await updateCoreDns(api, names, self.name)
  const others = nodes.filter(({ id, role }) => role === 'server' && id !== self.id).map(({ name }) => name)
  const mayTake = (writer: string): boolean =>
    writer === self.name || (leadsControlPlane(options) && !others.includes(writer))
  await clearCoreDns(api, mayTake)
  return null
}

const PATH = '/api/v1/namespaces/kube-system/configmaps'
const CUSTOM = 'coredns-custom'
const KEY = 'muster.server'
const IMPORT = /^\s*import\s+\/etc\/coredns\/custom\/\*\.server\s*$/m

const configMapSchema = z.object({
  metadata: z.object({ resourceVersion: z.string() }),
  data: z.record(z.string(), z.string()).default({}),
})
type ConfigMap = z.output<typeof configMapSchema>

/** @returns why names are missing; null also without a CoreDNS of this kind */
export async function updateCoreDns(
  api: KubernetesApi,
  names: readonly MeshName[],
  writer: string,
): Promise<string | null> {
  const main = await read(api, 'coredns')
  const { Corefile: corefile } = main?.data ?? {}
  if (main === null || corefile === undefined) return null
  const hasImport = IMPORT.test(corefile)
  const custom = hasImport ? await read(api, CUSTOM) : null
  const { [KEY]: own = '', ...others } = custom?.data ?? {}
  const taken = hasOtherBlock(names, [withoutBlock(corefile), ...Object.values(others)])
  const block = taken ? '' : corefileBlock(names, writer)

  const wanted = withBlock(corefile, hasImport ? '' : block)
  if (wanted !== corefile) await write(api, 'coredns', main, { Corefile: wanted })
  if (custom !== null && own !== block)
    await write(api, CUSTOM, custom, { [KEY]: block === '' ? null : block })
  if (hasImport && custom === null && block !== '') {
    const metadata = { name: CUSTOM, namespace: 'kube-system' }
    await api.request('POST', PATH, { apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { [KEY]: block } })
  }
  return taken
    ? 'CoreDNS already has settings for the domain of the machines’ names, and muster leaves them alone'
    : null
}

export async function clearCoreDns(api: KubernetesApi, mayTake: (writer: string) => boolean): Promise<void> {
  const texts = [(await read(api, 'coredns'))?.data.Corefile, (await read(api, CUSTOM))?.data[KEY]]
  const writers = texts.flatMap((text) => writerIn(text ?? '') ?? [])
  if (writers.length > 0 && writers.every(mayTake)) await updateCoreDns(api, [], '')
}

const read = (api: KubernetesApi, name: string): Promise<ConfigMap | null> =>
  readObject(api, `${PATH}/${name}`, configMapSchema)

/** Fails if another program was faster: the caller reads again. */
async function write(
  api: KubernetesApi,
  name: string,
  { metadata: { resourceVersion } }: ConfigMap,
  data: Readonly<Record<string, string | null>>,
): Promise<void> {
  await api.request('PATCH', `${PATH}/${name}`, { metadata: { resourceVersion }, data })
}
