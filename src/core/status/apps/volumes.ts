/** Kubernetes' volumes, and what commands do to them, for the person who is about to confirm one. */
import * as z from 'zod'
import type { Inferred } from '../../base/inferred.ts'

export const volumeSchema = z.object({
  name: z.string().max(253),
  /** As `namespace/name`. Null if no claim uses it. */
  claim: z.string().max(512).nullable(),
  /** The one machine that has its data. Null if several reach it. */
  machine: z.string().max(253).nullable(),
  path: z.string().max(4_096).nullable(),
  /** In milliseconds since 1970. */
  createdAt: z.number(),
})
export type Volume = Inferred<typeof volumeSchema>

export const VOLUMES_MAX = 10_000
const LISTED_MAX = 20

export type Departure = 'remove' | 'replace' | 'reset' | 'erase'

const FATES: Readonly<Record<Departure, string>> = {
  remove: 'Their apps are down until you restore them on another machine (docs/volumes.md)',
  replace: 'Their apps expect them on the new machine, which has them only if it has the old disk',
  reset: 'Their apps are down until it has joined again under this name',
  erase: 'They are erased with it',
}

/** Returns no lines if the machine has no volumes. */
export function departureLines(volumes: readonly Volume[], machine: string, how: Departure): string[] {
  const own = volumes.filter((volume) => volume.machine === machine)
  return listed(
    `Only ${machine} has these volumes, which muster does not back up. ${FATES[how]}:`,
    own,
    false,
  )
}

export function restoreLines(volumes: readonly Volume[], backupAt: number): string[] {
  const older = volumes.filter(({ createdAt }) => createdAt <= backupAt)
  const newer = volumes.filter(({ createdAt }) => createdAt > backupAt)
  return [
    ...listed('The backup has no data of volumes. These keep what they have now:', older, true),
    ...listed(
      'These volumes are newer than the backup. Their data stays, but no app will have it:',
      newer,
      true,
    ),
    'A volume that was deleted since the backup comes back without its data.',
  ]
}

function listed(heading: string, volumes: readonly Volume[], withMachine: boolean): string[] {
  if (volumes.length === 0) return []
  const lines = volumes.slice(0, LISTED_MAX).map(({ name, claim, machine, path }) => {
    const on = withMachine && machine !== null ? ` on ${machine}` : ''
    return `  ${claim ?? name}${on}${path === null ? '' : `: ${path}`}`
  })
  const rest = volumes.length - lines.length
  return [heading, ...lines, ...(rest === 0 ? [] : [`  and ${rest} more: see \`kubectl get pv\``])]
}
