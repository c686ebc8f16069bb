/**
 * Upgrades Ubuntu Core's kernel snap (snapd: boot/boot.go, overlord/snapstate). `snap refresh` installs the snap and
 * reboots a minute later (daemon/daemon.go), so staging only records the revision and the refresh acts as the reboot.
 * snapd confirms a boot as soon as it starts, so muster must revert an unhealthy system. Automatic refreshes must be
 * disabled with `snap refresh --hold`.
 * Boot loader variables select the kernel. With GRUB on Ubuntu Core 20 and later, they hold only the trial status, and
 * two symlinks select the kernels (bootloader/grub.go).
 */

import { runOrThrow, type Shell, STAGE_MS, toolError, unexpectedOutput } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'

const REFERENCE = /^([a-z0-9-]+)=(\d+)$/
const LINKS = '/boot/grub'
const STAGED = 'snap-staged'
/** Matches the errors that `snap` prints while snapd is shutting down for the reboot. */
const SNAPD_STOPPED = /cannot communicate with server|connection refused/

export class SnapTool implements SlotTool {
  readonly name = 'snap'
  readonly declares = {
    ...NO_TRAITS,
    confirmsItself: true,
    armReboots: true,
    rollbackReboots: true,
  }
  readonly #shell: Shell

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async facts(): Promise<ToolFacts> {
    const rows = table(await runOrThrow(this.#shell, 'snap', ['list', '--all']))
    const kernels = rows.filter(({ notes }) => notes.includes('kernel'))

    const slotFor = (slot: string, version: string | null) =>
      ({ slot, digest: slot, version, state: 'unknown' }) as const

    const present = kernels.map(({ name, version, revision }) => slotFor(`${name}=${revision}`, version))
    const staged = await this.#shell.noted(STAGED)
    const isAbsent = staged !== null && !present.some(({ slot }) => slot === staged)
    const slots = isAbsent ? [...present, slotFor(staged, null)] : present
    const variables = await runOrThrow(this.#shell, 'snap', ['debug', 'boot-vars'])
    const variable = (name: string) => new RegExp(`^${name}=(.+)$`, 'm').exec(variables)?.[1]

    const slotOf = (file: string | null) =>
      slots.find(({ slot }) => file?.startsWith(`${slot.replace('=', '_')}.snap`) === true)?.slot ?? null

    const kernel = slotOf(variable('snap_kernel') ?? (await this.#link('kernel.efi')))
    const tried = slotOf(variable('snap_try_kernel') ?? (await this.#link('try-kernel.efi')))
    if (kernel === null) throw unexpectedOutput('snap', `which kernel boots: ${variables}`)
    // A new kernel's status is `try` until the reboot, and then `trying` until snapd confirms the boot.
    const status = variable('kernel_status') ?? variable('snap_mode')
    const isNext = status === 'try' && tried !== null
    return {
      booted: status === 'trying' ? (tried ?? kernel) : kernel,
      next: { slot: isNext ? tried : kernel, once: isNext },
      slots,
    }
  }

  async stage({ ref }: StageTarget): Promise<string | null> {
    const [, name, revision] = REFERENCE.exec(ref ?? '') ?? []
    if (name === undefined || revision === undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'snapd requires a snap name and revision for an upgrade',
        'for example: pc-kernel=1234',
      )
    }
    const slot = `${name}=${revision}`
    const { booted } = await this.facts()
    if (booted === slot) return null
    // Only the kernel's revision shows what has booted, so the upgrade of another snap would look like a fallback.
    const kernel = nameIn(booted ?? '')
    if (name !== kernel) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        `muster upgrades only the kernel snap, which is ${kernel} on this machine, not ${name}`,
        `use ref:${kernel}=REVISION, and upgrade other snaps with \`snap refresh\``,
      )
    }
    await this.#shell.note(STAGED, slot)
    return slot
  }

  async arm({ slot }: ArmedSlot): Promise<void> {
    const [, name = '', revision = ''] = REFERENCE.exec(slot) ?? []
    await this.#runAndReboot('refresh', `--revision=${revision}`, name)
  }

  async confirm(): Promise<void> {
    // There is nothing to do, because snapd marks the boot as successful when it starts.
  }

  async why({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    const changes = await runOrThrow(this.#shell, 'snap', ['changes'])
    const failed = changes
      .split('\n')
      .findLast((line) => /\sError\s/.test(line) && line.includes(nameIn(slot)))
    const id = failed?.trim().split(/\s+/)[0]
    if (id === undefined) return null
    const log = await runOrThrow(this.#shell, 'snap', ['change', id])
    const logLine = log.split('\n').find((line) => line.includes('rollback across reboot'))
    return logLine === undefined ? null : { reason: 'died', evidence: logLine.trim().slice(0, 1_024) }
  }

  async rollback({ slot }: ArmedSlot): Promise<void> {
    await this.#runAndReboot('revert', nameIn(slot))
  }

  async #runAndReboot(...args: readonly string[]): Promise<void> {
    const ended = await this.#shell.run('snap', args, { timeoutMs: STAGE_MS })
    if (ended.exitCode !== 0 && !SNAPD_STOPPED.test(ended.stderr)) throw toolError('snap', args, ended)
  }

  async #link(name: string): Promise<string | null> {
    const { exitCode, stdout } = await this.#shell.run('readlink', [`${LINKS}/${name}`])
    return exitCode === 0 ? stdout : null
  }
}

const nameIn = (slot: string): string => slot.replace(/=.*$/, '')

interface Row {
  readonly name: string
  readonly version: string
  readonly revision: string
  readonly notes: string
}

/** Parses the output of `snap list`, whose columns are Name, Version, Rev, Tracking, Publisher and Notes. */
function table(text: string): Row[] {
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
