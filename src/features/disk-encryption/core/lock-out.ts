/**
 * Determines which machines cannot unlock their disks, either now or after another machine leaves. A reachable unlock
 * server may leave only if each machine that depends on it has another one (rule 22 of docs/protocol.md).
 */

import * as z from 'zod'
import { joinNames } from '../../../core/base/join-names.ts'
import type { HostProblem } from '../../../core/base/problem.ts'
import type { Veto } from '../../../core/membership/vetoes.ts'
import { isTang } from './unlock-servers.ts'

const textSchema = z.string().max(1_024)

export const diskReportSchema = z.object({
  /** Whether the disk's key is stored unencrypted on the disk, which then unlocks itself. */
  hasClearKey: z.boolean(),
  /** Whether the key slot of the recovery key passed its last test. */
  takesRecoveryKey: z.boolean(),
  /** The disk's current and configured unlock servers. `opens` is true if the server passed its last unlock test. */
  keepers: z.array(z.object({ id: textSchema, name: textSchema, opens: z.boolean() })).max(64),
  /** The error from the last attempt to bind to an unlock server. */
  fault: textSchema.nullable(),
})
export type DiskReport = z.infer<typeof diskReportSchema>

export const CHECK_UNLOCK_SERVERS_HINT =
  'keep the machine powered on until one of its unlock servers is back, because a reboot would require the recovery key. To test the unlock servers, run `muster disk check` on the machine'

/**
 * Lists a disk's encryption problems. While another unlock server works, an unreachable member is not listed as
 * failing, because it is reported separately. A failing Tang server is always listed.
 */
export function diskProblems(name: string, report: DiskReport, aliveIds: ReadonlySet<string>): HostProblem[] {
  const recoverySlotProblem: HostProblem = {
    code: `disk.recovery-fails.${name}`,
    message: `the recovery key slot on the disk of ${name} failed its test, so the encrypted data may be lost if the servers that unlock the disk at boot fail`,
    hint: 'back up the machine’s volumes, then remove and reinstall the machine; replace the disk if `dmesg` shows errors',
  }
  return [
    ...unlockServerProblems(name, report, aliveIds),
    ...(report.takesRecoveryKey ? [] : [recoverySlotProblem]),
  ]
}

function unlockServerProblems(
  name: string,
  report: DiskReport,
  aliveIds: ReadonlySet<string>,
): HostProblem[] {
  const { hasClearKey, keepers: unlockServers, fault: bindError } = report
  const errorSuffix = bindError === null ? '' : ` (${bindError})`
  const names = (servers: typeof unlockServers): string => joinNames(servers.map((server) => server.name))

  if (hasClearKey) {
    return [
      {
        code: `disk.unprotected.${name}`,
        message: `the disk of ${name} is not yet protected: its key is stored on the disk until it is bound to an unlock server${errorSuffix}`,
        hint: 'check that a Tang server in `disk_encryption.tang` is reachable. If none is configured, add another encrypted machine on the same LAN to act as the unlock server',
      },
    ]
  }

  if (!unlockServers.some(({ opens }) => opens)) {
    const message = `${name} could not unlock its disk if it rebooted now: it needs one of ${names(unlockServers) || 'its unlock servers'}${errorSuffix}`
    return [{ code: `disk.locked-out.${name}`, message, hint: CHECK_UNLOCK_SERVERS_HINT }]
  }

  const failing = unlockServers.filter(
    (server) => !server.opens && (isTang(server) || aliveIds.has(server.id)),
  )
  if (failing.length === 0) return []
  return [
    {
      code: `disk.keeper-fails.${name}`,
      message: `the disk of ${name} cannot be unlocked by ${names(failing)}${errorSuffix}`,
      hint: 'other servers can still unlock the encrypted disk at boot. Check that the failing server is running, and that cluster members share a LAN with port 7945 open',
    },
  ]
}

export interface MemberDisk {
  readonly id: string
  readonly name: string
  /** The machine's disk encryption state. Null if the machine is unreachable, unencrypted or still starting. */
  readonly report: DiskReport | null
  /** The IDs of the machines that this machine holds a Tang key for, or null if this machine did not respond. */
  readonly keeps: readonly string[] | null
}

/**
 * Refuses a machine's removal if another member could then no longer unlock its encrypted disk. Each member that
 * depends on the machine must report another working unlock server. A server that merely stores a key is not enough.
 */
export function lockOutRefusal(departing: MemberDisk, remaining: readonly MemberDisk[]): Veto | null {
  // A member may be able to unlock a disk if it holds a key for it, and passed the disk's last test. If the disk has
  // not reported its tests, the key alone counts.
  const mayUnlock = (server: MemberDisk, { id, report }: MemberDisk): boolean =>
    server.keeps?.includes(id) === true &&
    (report?.keepers.some((unlockServer) => unlockServer.id === server.id && unlockServer.opens) ?? true)

  const hasAlternative = (disk: MemberDisk): boolean =>
    disk.report?.keepers.some((unlockServer) => isTang(unlockServer) && unlockServer.opens) ||
    remaining.some((server) => mayUnlock(server, disk))

  // At risk: the departing member holds a key for the disk, and no other unlock server is confirmed to work. Stranded:
  // the disk also has no clear key, and the departing member is the only one that may unlock it.
  const atRisk = remaining.filter(
    (disk) => departing.keeps?.includes(disk.id) && (disk.report === null || !hasAlternative(disk)),
  )
  const stranded = atRisk.filter(
    (disk) => !disk.report?.hasClearKey && mayUnlock(departing, disk) && !hasAlternative(disk),
  )
  const names = (disks: readonly MemberDisk[]): string => joinNames(disks.map(({ name }) => name))

  if (stranded.length > 0) {
    return {
      message: `without ${departing.name}, no reachable server could unlock the disk of ${names(stranded)} at boot`,
      hint: 'first bring back or add another encrypted machine, or configure an unlock server in `disk_encryption.tang`',
    }
  }

  if (atRisk.length === 0) return null
  return {
    isUnknown: true,
    message: `muster cannot confirm that the disk of ${names(atRisk)} can be unlocked without ${departing.name}`,
    hint: `first bring ${names(atRisk)} back online or remove them from the cluster, and fix the disk encryption problems that \`muster status\` shows`,
  }
}

export type DiskState = DiskReport | 'unencrypted' | 'unknown'

/** Whether the disk is known to be encrypted. Only an encrypted disk has a report. */
const isEncrypted = (disk: DiskState): disk is DiskReport => typeof disk === 'object'

/**
 * Warns if removing machines would leave an encrypted disk without an unlock server. muster would then store the disk's
 * key unencrypted on the disk, so that its machine can still boot.
 * @param remaining the members that stay in the cluster
 * @param localDisk this machine's disk, which shows whether the cluster uses encryption if no other machine responds
 */
export function departureWarnings(
  remaining: readonly { readonly id: string; readonly name: string; readonly disk: DiskState }[],
  localDisk: DiskState,
): string[] {
  const namesWhere = (matches: (disk: DiskState) => boolean): string =>
    joinNames(remaining.filter(({ disk }) => matches(disk)).map(({ name }) => name))

  // Whether an unlock server stays usable after the machines are removed. A member must remain in the cluster. An
  // external Tang server must have passed an unlock test, which proves that the disk is already bound to it.
  const staysUsable = (server: DiskReport['keepers'][number]): boolean =>
    isTang(server) ? server.opens : remaining.some(({ id }) => id === server.id)

  const exposed = namesWhere(
    (disk) => isEncrypted(disk) && !disk.keepers.every(isTang) && !disk.keepers.some(staysUsable),
  )
  const unknown = namesWhere((disk) => disk === 'unknown')
  const usesEncryption = localDisk !== 'unencrypted' || remaining.some(({ disk }) => isEncrypted(disk))

  const warnings: string[] = []
  if (exposed !== '') {
    warnings.push(
      `This leaves the disk of ${exposed} UNPROTECTED: its last unlock server leaves, so muster stores the key on the disk, and anyone who takes the machine can read it. To protect it, add another encrypted machine or a server in \`disk_encryption.tang\`.`,
    )
  }
  if (unknown !== '' && usesEncryption) {
    warnings.push(
      `The disk of ${unknown} could not be checked. If its last unlock server leaves, it needs the recovery key or becomes unprotected.`,
    )
  }
  return warnings
}
