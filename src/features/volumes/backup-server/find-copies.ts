/** Asks a machine for its set-aside and unclaimed volume directories. */

import { basename, dirname } from 'node:path'
import * as z from 'zod'
import { jsonOrNull } from '../../../host/base/files/json.ts'
import { readObject } from '../../../host/distribution/kubernetes/objects.ts'
import { stringMap } from '../../../host/distribution/kubernetes/schemas.ts'
import {
  claimOfDirectoryName,
  type Directory,
  isHarmless,
  isSameDirectory,
  QUARANTINE_SUFFIX,
  UNKNOWN_ORIGIN,
  type VolumeCopy,
} from '../core/copies.ts'
import { type Machine, machineNamed } from '../core/record.ts'
import type { ClaimedDirectory } from '../core/targets.ts'
import { VolumeError } from '../errors.ts'
import { readInventory } from '../kubernetes/inventory.ts'
import { CONFIG_MAPS } from '../kubernetes/records.ts'
import { type BackupServer, requireAliveMachine } from './backup-server.ts'

export interface MachineCopies {
  readonly copies: VolumeCopy[]
  readonly unclaimed: VolumeCopy[]
}
export type ListMachineCopies = (
  machine: Machine,
  isBrief: boolean,
  signal: AbortSignal,
) => Promise<MachineCopies>

const localPathConfigSchema = z.object({ nodePathMap: z.array(z.object({ paths: z.array(z.string()) })) })

/** Returns the directories in which k3s' local-path provisioner creates volumes. */
async function provisionerRoots({ api }: BackupServer): Promise<string[]> {
  const configMap = await readObject(api, `${CONFIG_MAPS}/local-path-config`, z.object({ data: stringMap }))
  const config = localPathConfigSchema.safeParse(jsonOrNull(configMap?.data['config.json'] ?? '')).data
  return config?.nodePathMap.flatMap(({ paths }) => paths.filter((path) => path.startsWith('/'))) ?? []
}

export const pathsOn = (name: string, directories: readonly ClaimedDirectory[]): string[] =>
  directories.flatMap(({ machine, path }) => ((machine ?? name) === name ? path : []))

/** Reads what the cluster knows about volume directories, and returns a function that lists one machine's copies. */
export async function copyLister(server: BackupServer): Promise<ListMachineCopies> {
  const { directories: claimed } = await readInventory(server.api)
  const known = [...(await server.placements.local()).values()].flatMap((placement) =>
    [placement, ...placement.former].map(({ machine, path }) => ({ machine, path, claim: placement.claim })),
  )
  const provisioned = known.filter(({ path }) => claimOfDirectoryName(basename(path)) !== null)
  const roots = [
    ...new Set([...(await provisionerRoots(server)), ...provisioned.map(({ path }) => dirname(path))]),
  ]

  const claimOf = ({ machine, path }: Directory): string | undefined =>
    known.find((directory) =>
      isSameDirectory(directory, { machine, path: path.replace(QUARANTINE_SUFFIX, '') }),
    )?.claim ??
    claimOfDirectoryName(basename(path)) ??
    undefined

  return async (peer, isBrief, signal) => {
    const request = { roots, paths: pathsOn(peer.name, known), claimed: pathsOn(peer.name, claimed), isBrief }
    const { setAside, unclaimed } = await server.call(peer, 'directories', request, signal)

    const describe = (found: Omit<VolumeCopy, 'machine'>): VolumeCopy => {
      const copy = { machine: peer.name, ...found }
      return { ...copy, claim: claimOf(copy) }
    }
    const copies = setAside.map(({ origin = UNKNOWN_ORIGIN, ...found }) =>
      describe({ ...found, origin, isHarmless: isHarmless(origin) }),
    )
    return { copies, unclaimed: unclaimed.map(describe) }
  }
}

/** Throws unless the directory is set aside or unclaimed, so that a request cannot read other files of a machine. */
export async function requireCopy(
  server: BackupServer,
  directory: Directory,
  signal: AbortSignal,
): Promise<VolumeCopy> {
  const { machine, path } = directory
  if (machineNamed(server.view(), machine) === null) {
    throw new VolumeError(`no machine is called ${machine}`, 'see `muster node list`')
  }

  const listCopies = await copyLister(server)
  const { copies, unclaimed } = await listCopies(requireAliveMachine(server, machine), true, signal)
  const copy = [...copies, ...unclaimed].find((candidate) => candidate.path === path)
  if (copy !== undefined) return copy

  throw new VolumeError(
    `${path} on ${machine} is neither a set-aside copy nor an unclaimed volume directory`,
    'choose a directory from `muster volume list --set-aside`',
  )
}

/** Warns if a copy has the data of another claim than the one that the operator named. */
export const otherClaimWarnings = (copy: VolumeCopy, claim: string): string[] =>
  copy.claim === undefined || copy.claim === claim
    ? []
    : [`this directory belonged to ${copy.claim}, not to ${claim}`]
