/**
 * Upgrades Ubuntu Core's kernel snap (snapd: boot/boot.go, overlord/snapstate). `snap refresh` installs the snap and
 * reboots a minute later (daemon/daemon.go), so staging only records the revision and the refresh acts as the reboot.
 * snapd confirms a boot as soon as it starts, so muster must revert an unhealthy system. Automatic refreshes must be
 * disabled with `snap refresh --hold`.
 * Boot loader variables select the kernel. With GRUB on Ubuntu Core 20 and later, they hold only the trial status, and
 * two symlinks select the kernels (bootloader/grub.go).
 */

import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, toolError, unexpectedOutput } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'

const SNAP_REFERENCE = /^([a-z0-9-]+)=(\d+)$/
const KERNEL_LINK_DIRECTORY = '/boot/grub'
const STAGED_MARKER = 'snap-staged'
/** Matches the errors that `snap` prints while snapd is shutting down for the reboot. */
const SNAPD_STOPPED = /cannot communicate with server|connection refused/

export class SnapTool implements SlotTool {
  readonly name = 'snap'
  readonly traits = {
    ...NO_TRAITS,
    confirmsItself: true,
    armReboots: true,
    rollbackReboots: true,
  }
  readonly #shell: Shell

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async observe(): Promise<ObservedToolState> {
    const rows = parseSnapList(await runOrThrow(this.#shell, 'snap', ['list', '--all']))
    const kernels = rows.filter(({ notes }) => notes.includes('kernel'))

    const toSlot = (slot: string, version: string | null) =>
      ({ slot, digest: slot, version, state: 'unknown' }) as const

    const installedSlots = kernels.map(({ name, version, revision }) =>
      toSlot(`${name}=${revision}`, version),
    )
    const stagedSlot = await this.#shell.readMarker(STAGED_MARKER)
    const isStagedUnlisted = stagedSlot !== null && !installedSlots.some(({ slot }) => slot === stagedSlot)
    const slots = isStagedUnlisted ? [...installedSlots, toSlot(stagedSlot, null)] : installedSlots

    const bootVariables = await runOrThrow(this.#shell, 'snap', ['debug', 'boot-vars'])
    const bootVariable = (name: string) => new RegExp(`^${name}=(.+)$`, 'm').exec(bootVariables)?.[1]

    const slotOfFile = (file: string | null) =>
      slots.find(({ slot }) => file?.startsWith(`${slot.replace('=', '_')}.snap`) === true)?.slot ?? null

    const kernel = slotOfFile(bootVariable('snap_kernel') ?? (await this.#readLink('kernel.efi')))
    const trialKernel = slotOfFile(
      bootVariable('snap_try_kernel') ?? (await this.#readLink('try-kernel.efi')),
    )
    if (kernel === null) throw unexpectedOutput('snap', `which kernel boots: ${bootVariables}`)

    // A new kernel's status is `try` until the reboot, and then `trying` until snapd confirms the boot.
    const status = bootVariable('kernel_status') ?? bootVariable('snap_mode')
    const isTrialNext = status === 'try' && trialKernel !== null
    return {
      booted: status === 'trying' ? (trialKernel ?? kernel) : kernel,
      next: { slot: isTrialNext ? trialKernel : kernel, once: isTrialNext },
      slots,
    }
  }

  async stage({ ref }: StageTarget): Promise<string | null> {
    const [, name, revision] = SNAP_REFERENCE.exec(ref ?? '') ?? []
    if (name === undefined || revision === undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'snapd requires a snap name and revision for an upgrade',
        'for example: pc-kernel=1234',
      )
    }

    const slot = `${name}=${revision}`
    const { booted } = await this.observe()
    if (booted === slot) return null

    // Only the kernel's revision shows what has booted, so the upgrade of another snap would look like a fallback.
    const kernel = snapNameOf(booted ?? '')
    if (name !== kernel) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        `muster upgrades only the kernel snap, which is ${kernel} on this machine, not ${name}`,
        `use ref:${kernel}=REVISION, and upgrade other snaps with \`snap refresh\``,
      )
    }

    await this.#shell.writeMarker(STAGED_MARKER, slot)
    return slot
  }

  async arm({ slot }: ArmedSlot): Promise<void> {
    const [, name = '', revision = ''] = SNAP_REFERENCE.exec(slot) ?? []
    await this.#runAndReboot('refresh', `--revision=${revision}`, name)
  }

  async confirm(): Promise<void> {
    // There is nothing to do, because snapd marks the boot as successful when it starts.
  }

  async fallbackCause({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    const changes = await runOrThrow(this.#shell, 'snap', ['changes'])
    const failedChange = changes
      .split('\n')
      .findLast((line) => /\sError\s/.test(line) && line.includes(snapNameOf(slot)))
    const changeId = failedChange?.trim().split(/\s+/)[0]
    if (changeId === undefined) return null

    const log = await runOrThrow(this.#shell, 'snap', ['change', changeId])
    const logLine = log.split('\n').find((line) => line.includes('rollback across reboot'))
    return logLine === undefined ? null : { reason: 'died', evidence: logLine.trim().slice(0, 1_024) }
  }

  async rollback({ slot }: ArmedSlot): Promise<void> {
    await this.#runAndReboot('revert', snapNameOf(slot))
  }

  async #runAndReboot(...args: readonly string[]): Promise<void> {
    const result = await this.#shell.run('snap', args, { timeoutMs: STAGE_TIMEOUT_MS })
    if (result.exitCode !== 0 && !SNAPD_STOPPED.test(result.stderr)) throw toolError('snap', args, result)
  }

  async #readLink(name: string): Promise<string | null> {
    const { exitCode, stdout } = await this.#shell.run('readlink', [`${KERNEL_LINK_DIRECTORY}/${name}`])
    return exitCode === 0 ? stdout : null
  }
}

const snapNameOf = (slot: string): string => slot.replace(/=.*$/, '')

interface SnapListRow {
  readonly name: string
  readonly version: string
  readonly revision: string
  readonly notes: string
}

/** Parses the output of `snap list`, whose columns are Name, Version, Rev, Tracking, Publisher and Notes. */
function parseSnapList(text: string): SnapListRow[] {
  return text
    .split('\n')
    .slice(1)
    .flatMap((line) => {
      const [name, version, revision, , , notes = ''] = line.trim().split(/\s+/)
      return name === undefined || version === undefined || revision === undefined
        ? []
        : [{ name, version, revision, notes }]
    })
}
