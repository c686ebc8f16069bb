/** Names the volumes that a command affects. The command goes on whether or not anybody can tell. */

import { joinNames } from '../../core/base/join-names.ts'
import { lastReplicasOn, type Volume } from '../../core/status/apps/volumes.ts'
import { hasKubernetes, type StatusDocument } from '../../core/status/status.ts'
import type { DaemonClient } from '../../host/api/client.ts'
import { DaemonApiError, NoDaemonError } from '../../host/api/errors.ts'
import type { Context } from './context.ts'
import { CliError } from './errors.ts'

export const VOLUMES_UNKNOWN = 'Kubernetes cannot be asked, so it is not known which volumes this affects.'

export function nullIfUnanswered(error: unknown): null {
  if (error instanceof DaemonApiError || error instanceof NoDaemonError) return null
  throw error
}

export async function volumeLines(
  client: Pick<DaemonClient, 'volumes'>,
  status: StatusDocument,
  describe: (volumes: readonly Volume[]) => string[],
): Promise<string[]> {
  if (!hasKubernetes(status)) return []
  const volumes = await client.volumes().catch(nullIfUnanswered)
  return volumes === null ? [VOLUMES_UNKNOWN] : describe(volumes)
}

/** A dead machine may go: nothing could be copied from it. */
export function refuseLastReplicas(
  volumes: readonly Volume[],
  machine: string,
  { nodes }: StatusDocument,
): void {
  const alive = nodes.flatMap(({ name, alive, role }) => (alive && role !== 'pending' ? name : []))
  const last = lastReplicasOn(volumes, machine, alive)
  if (last.length === 0) return
  throw new CliError(
    'MUSTER_E_REFUSED',
    `${machine} has the last good replica of ${joinNames(last.map(({ claim, name }) => claim ?? name))}; nothing was changed`,
    `wait until Longhorn has rebuilt another, or have it move them: \`kubectl -n longhorn-system patch nodes.longhorn.io ${machine} --type merge -p '{"spec":{"allowScheduling":false,"evictionRequested":true}}'\`; delete a claim that you no longer need`,
  )
}

/** For a script, which gets no question. */
export function warnOfVolumes(lines: readonly string[], { remark }: Context): void {
  for (const line of lines) if (line !== VOLUMES_UNKNOWN) remark(line)
}
