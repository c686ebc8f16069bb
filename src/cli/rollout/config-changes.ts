/** Previews how `muster upgrade --with-config` changes each machine's cloud-config. */
import { describeOutlineChanges, summarizeMachineConfig } from '../../config/machine/outline.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { limitConcurrency } from '../../host/base/limit-concurrency.ts'
import { UsageError } from '../framework/errors.ts'
import { describeForeignCluster } from '../framework/foreign-token.ts'
import type { ImageWithConfig } from '../image/with-config.ts'
import { sanitizeText } from '../terminal/sanitize.ts'

export interface ConfigChanges {
  readonly machines: readonly string[]
  /** False if the machines' current cloud-config is unknown, in which case all new settings are listed as changes. */
  readonly isKnown: boolean
  readonly changes: readonly string[]
}

const SINGLE_MACHINE_WARNING =
  'A single machine rolls back a broken network configuration only if a check in its os.health fails.'
const REQUEST_TIMEOUT_MS = 30_000
const PARALLEL_REQUESTS_MAX = 4

export async function previewConfigChanges(
  files: readonly ImageWithConfig[],
  client: DaemonClient,
): Promise<ConfigChanges[]> {
  const { cluster, nodes } = await client.status()
  for (const file of files) {
    const foreignClusterName = describeForeignCluster(file, cluster)
    if (foreignClusterName !== null) {
      throw new UsageError(
        `${file.name} contains the accounts and network settings of ${foreignClusterName}, but this cluster’s network is ${cluster.network}`,
        'build an image from this cluster’s cloud-config, or omit --with-config',
      )
    }
  }

  const [newOutline = [], ...otherOutlines] = files.map(({ config }) => summarizeMachineConfig(config))
  if (otherOutlines.some((other) => describeOutlineChanges(other, newOutline).length > 0)) {
    throw new UsageError(
      'the specified images were built from different cloud-configs',
      'build all images from the same cloud-config',
    )
  }

  const runLimited = limitConcurrency(PARALLEL_REQUESTS_MAX)

  const fetchOutline = async (node: string) =>
    Array.fromAsync(await client.machineFile({ node }, AbortSignal.timeout(REQUEST_TIMEOUT_MS)))

  const pendingOutlines = nodes
    .filter(({ role }) => role !== 'pending')
    .map(async ({ id, name, alive }) => ({
      name,
      before: alive ? await runLimited(() => fetchOutline(id)).catch(() => null) : null,
    }))

  const groups = new Map<string, ConfigChanges>()
  for (const { name, before: currentOutline } of await Promise.all(pendingOutlines)) {
    const diff = {
      isKnown: currentOutline !== null,
      changes: describeOutlineChanges(currentOutline ?? [], newOutline),
    }
    const groupKey = JSON.stringify(diff)
    groups.set(groupKey, { machines: [...(groups.get(groupKey)?.machines ?? []), name], ...diff })
  }
  return [...groups.values()]
}

export const configChangesLines = (groups: readonly ConfigChanges[]): string[] => [
  'The image’s accounts, keys, time settings, files, commands and network settings replace those in each /oem/90_custom.yaml, including local edits.',
  ...groups.flatMap(({ machines, isKnown, changes }) => {
    const names = sanitizeText(joinNames(machines))
    const heading = isKnown
      ? `On ${names} the upgrade`
      : `The current file of ${names} is unknown. There the upgrade removes all such settings, and`
    if (changes.length === 0) return [`${heading} ${isKnown ? 'changes' : 'adds'} nothing.`]

    const isAtRisk =
      groups.length === 1 && machines.length === 1 && changes.some((change) => / network\./.test(change))
    return [
      heading,
      ...changes.map((change) => `  ${sanitizeText(change)}`),
      ...(isAtRisk ? [SINGLE_MACHINE_WARNING] : []),
    ]
  }),
]
