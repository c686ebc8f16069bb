/**
 * Keeps k3s from starting with configuration files that muster has not checked.
 *
 * systemd and OpenRC restart k3s without muster. muster therefore lists the checksums of the files that it has approved,
 * and the unit waits until all files are on that list. A conflict with which the machine already ran under an earlier
 * release stays approved, and is reported as a warning.
 */

import { hash } from 'node:crypto'
import { join } from 'node:path'
import * as z from 'zod'
import type { HostProblem } from '../../../core/base/problem.ts'
import { shellQuotedIfNeeded } from '../../../core/base/shell-quoted.ts'
import {
  argumentConflicts,
  dropInConflicts,
  type K3sConflict,
} from '../../../core/kubernetes/k3s-conflicts.ts'
import type { KubernetesSpec } from '../../../core/plan/specs.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { sealState } from '../../base/files/owner-text.ts'
import { DatastoreError } from '../datastore-problems.ts'
import type { MachineNetwork } from '../kubernetes/machine/machine-network.ts'
import { readIfExists, writeIfChanged } from '../kubernetes/managed-files.ts'
import { readLastStart } from '../kubernetes/start/last-start.ts'
import { type DropIns, lastDropInPath, readDropIns } from './drop-ins.ts'
import type { K3sPaths } from './paths.ts'
import { ownConfigProblems, refusal, toleratedConflict, unreadableProblems } from './setting-problems.ts'

type GuardedSpec = Pick<KubernetesSpec, 'role' | 'settings' | 'action'>
type GuardedMachine = Pick<MachineNetwork, 'interface' | 'isTunnel'>
type GuardedPaths = Pick<K3sPaths, 'config' | 'state' | 'run'>

/** Throws if k3s must not start with the machine's files. */
export function checkConfigFiles(spec: GuardedSpec, machine: GuardedMachine, paths: GuardedPaths): void {
  // The file may have appeared after the preflight checks.
  const ownProblems =
    spec.action === 'initialise' ? ownConfigProblems(paths.config, spec.settings, spec.role) : []
  const [problem] = [
    ...ownProblems.filter(({ severity }) => severity !== 'warning'),
    ...review(spec, machine, paths).refusals,
  ]
  if (problem !== undefined) throw new DatastoreError(problem)
}

/** Approves the files if k3s may start with them, and returns the warnings for the status. */
export async function approveConfigFiles(
  spec: GuardedSpec,
  machine: GuardedMachine,
  paths: GuardedPaths,
): Promise<HostProblem[]> {
  const { dropIns, isApproved, refusals, tolerated, toleratedIds } = review(spec, machine, paths)
  const ownTexts = await Promise.all([paths.config, lastDropInPath(paths.config)].map(readIfExists))
  const approved = [
    ...ownTexts.flatMap((text) => (text !== null && sealState(text) === 'intact' ? [text] : [])),
    ...(isApproved ? dropIns.files.map(({ bytes }) => bytes) : []),
  ]

  // A full disk must not stop the machine. The next pass tries again.
  await Promise.allSettled([
    writeIfChanged(approvedPath(paths), approved.map((text) => `${hash('sha256', text)}\n`).join('')),
    writeIfChanged(toleratedPath(paths), JSON.stringify({ version: 1, conflicts: toleratedIds })),
  ])

  return [
    ...refusals.map(
      (problem): HostProblem => ({
        ...problem,
        severity: 'warning',
        message: `${problem.message}. k3s does not start again until this is corrected`,
      }),
    ),
    ...[...tolerated, ...argumentConflicts(spec.settings, spec.role)]
      .filter(({ kind }) => kind !== 'reserved')
      .map((conflict) => toleratedConflict(conflict, spec.role)),
  ]
}

/** Returns the shell script with which a unit waits until muster has approved all files that k3s reads. */
export function awaitApprovalScript(paths: GuardedPaths): string {
  const config = shellQuotedIfNeeded(paths.config)
  const dropIns = ['*.[yY][aA][mM][lL]', '*.[yY][mM][lL]'].flatMap((name) => [name, `.${name}`])
  const files = [config, ...dropIns.map((name) => `${config}.d/${name}`)].join(' ')
  return `while sha256sum ${files} 2>/dev/null | grep -qvFf ${shellQuotedIfNeeded(approvedPath(paths))}; do sleep 1; done\n`
}

interface Review {
  readonly dropIns: DropIns
  readonly isApproved: boolean
  readonly refusals: readonly HostProblem[]
  readonly tolerated: readonly K3sConflict[]
  /** Also has the conflicts that are gone, so that an owner can put back a file that the cluster needs. */
  readonly toleratedIds: readonly string[]
}

function review(
  { role, settings, action }: GuardedSpec,
  machine: GuardedMachine,
  paths: GuardedPaths,
): Review {
  const dropIns = readDropIns(paths.config)
  // While the node's address is on no interface, as early in a boot, no interface counts as the mesh.
  const meshInterface = machine.isTunnel || machine.interface === null ? (machine.interface ?? '') : null
  const conflicts = dropInConflicts(dropIns.files, { settings, role, meshInterface })

  const recordedIds = readJsonFile(toleratedPath(paths), toleratedSchema)?.conflicts
  const ranUnderEarlierRelease = recordedIds === undefined && readLastStart(paths.state) !== null
  const isTolerated = (conflict: K3sConflict): boolean =>
    conflict.kind !== 'reserved' &&
    (ranUnderEarlierRelease ||
      recordedIds?.includes(conflictId(conflict)) === true ||
      (role === 'server' && action === 'join' && COMPARED_AT_JOIN.includes(conflict.flag)))

  const tolerated = conflicts.filter(isTolerated)
  const unapproved = conflicts.filter((conflict) => !isTolerated(conflict))
  // Without the node's interface, flannel-iface cannot be judged yet, and k3s does not start anyway.
  const refused = unapproved.filter(({ flag }) => machine.interface !== null || flag !== 'flannel-iface')

  return {
    dropIns,
    isApproved: unapproved.length === 0 && dropIns.unreadable.length === 0,
    refusals: [...unreadableProblems(dropIns), ...refused.map((conflict) => refusal(conflict, role))],
    tolerated,
    toleratedIds: [...new Set([...(recordedIds ?? []), ...tolerated.map(conflictId)])],
  }
}

/**
 * k3s lets a server join only if it agrees with the others on these flags. In a cluster whose servers have them in a
 * drop-in, a new server therefore needs the same drop-in.
 */
const COMPARED_AT_JOIN = [
  'cluster-cidr',
  'service-cidr',
  'secrets-encryption',
  'flannel-backend',
  'flannel-external-ip',
  'embedded-registry',
]

/** The value is hashed, because it may be a secret. */
const conflictId = ({ flag, value }: K3sConflict): string => `${flag} ${hash('sha256', value)}`

const toleratedSchema = z.object({ version: z.literal(1), conflicts: z.array(z.string()) })
const toleratedPath = ({ state }: GuardedPaths): string => join(state, 'tolerated-settings.json')
const approvedPath = ({ run }: GuardedPaths): string => join(run, 'approved-files')
