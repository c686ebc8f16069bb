/**
 * Upgrades Flatcar (update_engine; init: bin/flatcar-update; docs: manual rollbacks). Its two /usr partitions have
 * priority, tries and success flags in the GPT. A newly written partition gets one trial boot, which
 * flatcar-setgoodroot confirms 45 s after update_engine starts, unless that unit depends on muster's health check.
 * Partitions are found by label, because `cgpt find` prints /dev/nvme0n13 for /dev/nvme0n1p3 (seismograph:
 * cgpt_find.c).
 */

import { rejectAutoRebooters } from '../rebooters/rebooters.ts'
import { runOrThrow, type Shell, STAGE_MS, toolError, unexpectedOutput } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts, ToolSlot } from './tool.ts'

const LABELS = ['USR-A', 'USR-B'] as const
const NEEDS_REBOOT = 'UPDATE_STATUS_UPDATED_NEED_REBOOT'
/** Matches the update_engine states in which the inactive partition is being, or has been, overwritten. */
const WRITING = /^UPDATE_STATUS_(DOWNLOADING|VERIFYING|FINALIZING|UPDATED_NEED_REBOOT)$/
/** The candidates for the two local ports on which flatcar-update serves the payload to update_engine. */
const PORTS = Array.from({ length: 100 }, (_, i) => 9_090 + i)

interface Partition {
  readonly label: (typeof LABELS)[number]
  readonly device: string
  readonly priority: number
  readonly tries: number
  readonly successful: boolean
}

export class FlatcarTool implements SlotTool {
  readonly name = 'flatcar-update'
  readonly declares = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell

  constructor(shell: Shell) {
    this.#shell = shell
  }

  async facts(): Promise<ToolFacts> {
    const { booted, partitions } = await this.#partitions()
    const version =
      /^VERSION=["']?([^"'\n]+)/m.exec((await this.#shell.read('/etc/os-release')) ?? '')?.[1] ?? null
    const [first] = partitions.filter(isBootable).sort((a, b) => b.priority - a.priority)
    return {
      booted: booted?.label ?? null,
      next: { slot: first?.label ?? null, once: first?.successful === false },
      slots: partitions.map(
        (partition): ToolSlot => ({
          slot: partition.label,
          digest: null,
          version: partition === booted ? version : null,
          state: stateOf(partition),
        }),
      ),
    }
  }

  async prefetch(): Promise<void> {
    await this.#rejectOtherRebooters()
  }

  /** Writes a Flatcar release to the inactive partition. `ref` is its version, and `path` an optional payload file. */
  async stage({ ref, version, path }: StageTarget): Promise<string> {
    const to = ref ?? version
    if (to === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'flatcar-update requires a target version',
        'specify the version number of a Flatcar release',
      )
    }
    await this.#rejectOtherRebooters()
    // If Flatcar has installed an update by itself and is waiting for a reboot, reset that status. update_engine
    // accepts no other update until then.
    if ((await this.#operation().catch(() => undefined)) === NEEDS_REBOOT)
      await runOrThrow(this.#shell, 'update_engine_client', ['-reset_status'])
    const payload = path === null ? [] : ['--to-payload', path]
    const options = ['--to-version', to, ...payload, ...(await this.#ports())]
    // Disable automatic updates, because the next one would overwrite the fallback partition.
    const args = [...options, '--disable-afterwards']
    const ended = await this.#shell.run('flatcar-update', args, { timeoutMs: STAGE_MS })
    // flatcar-update prints only this generic error for a corrupt, unsigned or missing update.
    if (/^Error: update failed$/m.test(ended.stderr)) {
      throw new SlotError(
        'MUSTER_E_SLOT_ADAPTER',
        `update_engine failed to install Flatcar ${to}`,
        '`journalctl -u update-engine` on that machine shows the cause',
      )
    }
    if (ended.exitCode !== 0) throw toolError('flatcar-update', args, ended)
    return (await this.facts()).next.slot ?? 'no partition'
  }

  async confirm(): Promise<void> {
    await runOrThrow(this.#shell, 'flatcar-setgoodroot', [])
  }

  async why({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    const { partitions } = await this.#partitions()
    const tried = partitions.find(({ label }) => label === slot)
    if (tried === undefined || tried.tries > 0 || tried.successful) return null
    return { reason: 'died', evidence: `${slot} used up its boot attempts without a successful boot` }
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    const { booted, partitions } = await this.#partitions()
    const previous = partitions.find(({ label }) => label === from)
    if (previous === undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'cannot roll back: the previous OS version was not found',
        'install the earlier release with `muster upgrade ref:VERSION`',
      )
    }
    if (previous !== booted && WRITING.test((await this.#operation().catch(() => undefined)) ?? '')) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'cannot roll back: Flatcar’s update_engine has overwritten the previous system with another release',
        'install the required release explicitly: `muster upgrade ref:VERSION`',
      )
    }
    await runOrThrow(this.#shell, 'cgpt', ['prioritize', previous.device])
    if (!previous.successful) await runOrThrow(this.#shell, 'cgpt', ['add', '-T', '1', previous.device])
    // If the cancelled update has not booted yet, clear update_engine's "reboot needed" status. Otherwise update_engine
    // accepts no further update until the next reboot.
    if (previous === booted) await runOrThrow(this.#shell, 'update_engine_client', ['-reset_status'])
  }

  /** Throws if locksmithd or the Flatcar update operator would reboot the machine as soon as an update is staged. */
  async #rejectOtherRebooters(): Promise<void> {
    await rejectAutoRebooters(this.#shell)
    const { exitCode } = await this.#shell.run('pgrep', ['-x', 'update-agent'])
    if (exitCode !== 0) return
    throw new SlotError(
      'MUSTER_E_SLOT_LATER',
      'Flatcar’s update operator would reboot this machine as soon as an update is installed, before muster allows the reboot',
      'remove the update operator from the cluster: `muster status` on the leader shows the command',
    )
  }

  /**
   * Returns the flags that make flatcar-update listen on two free ports, because it exits if a port is in use. Returns
   * no flags if the default ports are free, because old Flatcar releases do not support these flags.
   */
  async #ports(): Promise<string[]> {
    const taken = await runOrThrow(this.#shell, 'ss', ['-tan'])
    const [first, second] = PORTS.filter((port) => !new RegExp(`LISTEN.*:${port}`).test(taken))
    if (first === PORTS[0] && second === PORTS[1]) return []
    return ['--listen-port-1', String(first), '--listen-port-2', String(second)]
  }

  async #operation(): Promise<string | undefined> {
    const status = await runOrThrow(this.#shell, 'update_engine_client', ['-status'])
    return /^CURRENT_OP=(.+)$/m.exec(status)?.[1]
  }

  async #partitions(): Promise<{ booted: Partition | null; partitions: Partition[] }> {
    const running = (await runOrThrow(this.#shell, 'rootdev', ['-s', '/usr'])).trim()
    const partitions: Partition[] = []
    for (const label of LABELS) {
      const path = `/dev/disk/by-partlabel/${label}`
      const device = (await runOrThrow(this.#shell, 'readlink', ['-f', path])).trim()
      partitions.push(partitionOf(await runOrThrow(this.#shell, 'cgpt', ['show', path]), label, device))
    }
    return { booted: partitions.find(({ device }) => device === running) ?? null, partitions }
  }
}

const isBootable = ({ priority, tries, successful }: Partition): boolean =>
  priority > 0 && (tries > 0 || successful)

/** Maps GPT flags to a slot state. Only a partition that never held an image has priority 0. */
function stateOf(partition: Partition): ToolSlot['state'] {
  if (partition.priority === 0) return 'empty'
  if (partition.successful) return 'good'
  return isBootable(partition) ? 'unknown' : 'bad'
}

function partitionOf(text: string, label: Partition['label'], device: string): Partition {
  const [, priority, tries, successful] = /priority=(\d+) tries=(\d+) successful=(\d)/.exec(text) ?? []
  if (priority === undefined) throw unexpectedOutput('cgpt', text)
  return { label, device, priority: Number(priority), tries: Number(tries), successful: successful === '1' }
}
