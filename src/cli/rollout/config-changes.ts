/** Previews how `muster upgrade --with-config` changes each machine's cloud-config. */
import { changesBetween, outlineOf } from '../../config/machine/outline.ts'
import { joinNames } from '../../core/base/join-names.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { limitConcurrency } from '../../host/base/limit-concurrency.ts'
import { UsageError } from '../framework/errors.ts'
import { foreignCluster } from '../framework/foreign-token.ts'
import type { WithConfig } from '../image/with-config.ts'
import { plain } from '../terminal/plain.ts'

export interface ConfigChanges {
  readonly machines: readonly string[]
  /** False if the machines' current cloud-config is unknown, in which case all new settings are listed as changes. */
  readonly isKnown: boolean
  readonly changes: readonly string[]
}

const SINGLE_MACHINE_WARNING =
  'A single machine rolls back a broken network configuration only if a check in its os.health fails.'
const ANSWER_MS = 30_000
const CONCURRENCY = 4

export async function configChanges(
  files: readonly WithConfig[],
  client: DaemonClient,
): Promise<ConfigChanges[]> {
  const { cluster, nodes } = await client.status()
  for (const file of files) {
    const foreign = foreignCluster(file, cluster)
    if (foreign !== null) {
      throw new UsageError(
        `${file.name} contains the accounts and network settings of ${foreign}, but this cluster’s network is ${cluster.network}`,
        'build an image from this cluster’s cloud-config, or omit --with-config',
      )
    }
  }
  const [after = [], ...others] = files.map(({ config }) => outlineOf(config))
  if (others.some((other) => changesBetween(other, after).length > 0)) {
    throw new UsageError(
      'the specified images were built from different cloud-configs',
      'build all images from the same cloud-config',
    )
  }
  const limited = limitConcurrency(CONCURRENCY)

  const ask = async (node: string) =>
    Array.fromAsync(await client.machineFile({ node }, AbortSignal.timeout(ANSWER_MS)))

  const answers = nodes
    .filter(({ role }) => role !== 'pending')
    .map(async ({ id, name, alive }) => ({
      name,
      before: alive ? await limited(() => ask(id)).catch(() => null) : null,
    }))
  const groups = new Map<string, ConfigChanges>()
  for (const { name, before } of await Promise.all(answers)) {
    const found = { isKnown: before !== null, changes: changesBetween(before ?? [], after) }
    const key = JSON.stringify(found)
    groups.set(key, { machines: [...(groups.get(key)?.machines ?? []), name], ...found })
  }
  return [...groups.values()]
}

export const configChangesLines = (all: readonly ConfigChanges[]): string[] => [
  'The image’s accounts, keys, time settings, files, commands and network settings replace those in each /oem/90_custom.yaml, including local edits.',
  ...all.flatMap(({ machines, isKnown, changes }) => {
    const names = plain(joinNames(machines))
    const head = isKnown
      ? `On ${names} the upgrade`
      : `The current file of ${names} is unknown. There the upgrade removes all such settings, and`
    if (changes.length === 0) return [`${head} ${isKnown ? 'changes' : 'adds'} nothing.`]
    const isAtRisk =
      all.length === 1 && machines.length === 1 && changes.some((change) => / network\./.test(change))
    return [
      head,
      ...changes.map((change) => `  ${plain(change)}`),
      ...(isAtRisk ? [SINGLE_MACHINE_WARNING] : []),
    ]
  }),
]
