/** Who could not start now, or after a machine has left. */

import * as z from 'zod'
import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { Veto } from '../../../core/membership/vetoes.ts'
import { isTang } from './unlock-servers.ts'

const text = z.string().max(1_024)

export const diskReportSchema = z.object({
  hasClearKey: z.boolean(),
  takesRecoveryKey: z.boolean(),
  /** Those that it is bound to, and named servers that it is not. */
  keepers: z.array(z.object({ id: text, name: text, opens: z.boolean() })).max(64),
  /** Why the last attempt to bind has failed. */
  fault: text.nullable(),
})
export type DiskReport = z.infer<typeof diskReportSchema>

export const CHECK_UNLOCK_SERVERS =
  'bring one of its keepers back, and do not switch it off meanwhile, or it needs the recovery key; `muster disk check` there tries them'

/** @param alive the IDs of machines. Of a silent keeper the status tells already. */
export function diskProblems(name: string, report: DiskReport, alive: ReadonlySet<string>): HostProblem[] {
  const damaged: HostProblem = {
    code: `disk.recovery-fails.${name}`,
    severity: 'error',
    message: `the recovery key’s slot on the disk of ${name} fails its trial, so only its present keepers surely open it`,
    hint: 'back up its volumes, remove the machine, and install it again, on another disk if `dmesg` shows errors',
  }
  return [...unlockServerProblems(name, report, alive), ...(report.takesRecoveryKey ? [] : [damaged])]
}

function unlockServerProblems(name: string, report: DiskReport, alive: ReadonlySet<string>): HostProblem[] {
  const { hasClearKey, keepers, fault } = report
  const why = fault === null ? '' : ` (${fault})`
  const names = (some: typeof keepers): string => joinNames(some.map((keeper) => keeper.name))
  if (hasClearKey)
    return [
      {
        code: `disk.unprotected.${name}`,
        severity: 'warning',
        message: `the disk of ${name} is not yet protected: it opens by itself until it is bound to a keeper${why}`,
        hint: 'it needs a server of `disk_encryption.tang`, or without those another encrypted machine on its LAN',
      },
    ]
  if (!keepers.some(({ opens }) => opens)) {
    const message = `${name} could not start now: its disk needs one of ${names(keepers) || 'its keepers'}${why}`
    return [{ code: `disk.locked-out.${name}`, severity: 'error', message, hint: CHECK_UNLOCK_SERVERS }]
  }
  const failing = keepers.filter((keeper) => !keeper.opens && (isTang(keeper) || alive.has(keeper.id)))
  if (failing.length === 0) return []
  return [
    {
      code: `disk.keeper-fails.${name}`,
      severity: 'warning',
      message: `the disk of ${name} is not opened by ${names(failing)}${why}`,
      hint: 'other keepers still open it. Check that server, or that both machines are on one LAN with port 7945 open',
    },
  ]
}

export interface AskedMachine {
  readonly id: string
  readonly name: string
  /** Null if it is silent, is not encrypted, or has only just started. */
  readonly report: DiskReport | null
  /** The machines that it has a key for. Null if it has not answered. */
  readonly keeps: readonly string[] | null
}

/** Only if the step makes it worse: a machine that is dead can always be removed. @param rest those that stay */
export function lockOutRefusal(leaver: AskedMachine, rest: readonly AskedMachine[]): Veto | null {
  const needsLeaver = ({ id, report }: AskedMachine): boolean => {
    const opens = (keeper: AskedMachine): boolean =>
      keeper.keeps?.includes(id) === true &&
      (report?.keepers.some((one) => one.id === keeper.id && one.opens) ?? true)
    const opensAnyway = report?.hasClearKey || report?.keepers.some((one) => isTang(one) && one.opens)
    return !opensAnyway && opens(leaver) && !rest.some(opens)
  }
  const stranded = rest.filter(needsLeaver).map(({ name }) => name)
  if (stranded.length === 0) return null
  return {
    message: `without ${leaver.name}, nothing that answers now would open the disk of ${joinNames(stranded)}`,
    hint: 'first bring back or add another encrypted machine, or name a server in `disk_encryption.tang`',
  }
}

export type DiskState = DiskReport | 'unencrypted' | 'unknown'

/**
 * Warns about disks whose last unlock server leaves, because `settle` then stores a clear key on them.
 * @param remaining the members that stay
 * @param ownDisk shows whether the cluster uses encryption, even if no other machine answers
 */
export function departureWarnings(
  remaining: readonly { readonly id: string; readonly name: string; readonly disk: DiskState }[],
  ownDisk: DiskState,
): string[] {
  const namesWhere = (matches: (disk: DiskState) => boolean): string =>
    joinNames(remaining.filter(({ disk }) => matches(disk)).map(({ name }) => name))
  // A report also lists tang servers that the disk is not bound to, so only a working server counts.
  const stays = (keeper: DiskReport['keepers'][number]): boolean =>
    isTang(keeper) ? keeper.opens : remaining.some(({ id }) => id === keeper.id)
  const exposed = namesWhere(
    (disk) => typeof disk === 'object' && !disk.keepers.every(isTang) && !disk.keepers.some(stays),
  )
  const unknown = namesWhere((disk) => disk === 'unknown')
  const usesEncryption = ownDisk !== 'unencrypted' || remaining.some(({ disk }) => typeof disk === 'object')
  const warnings: string[] = []
  if (exposed !== '')
    warnings.push(
      `This leaves the disk of ${exposed} UNPROTECTED: its last unlock server leaves, so muster stores the key on the disk, and anyone who takes the machine can read it. To protect it, add another encrypted machine or a server in \`disk_encryption.tang\`.`,
    )
  if (unknown !== '' && usesEncryption)
    warnings.push(
      `The disk of ${unknown} could not be checked. If its last unlock server leaves, it needs the recovery key or becomes unprotected.`,
    )
  return warnings
}
