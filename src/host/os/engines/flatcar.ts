/**
 * Upgrades Flatcar (update_engine; init: bin/flatcar-update; docs: manual rollbacks). Its two /usr partitions have
 * priority, tries and success flags in the GPT. A newly written partition gets one trial boot, which
 * flatcar-setgoodroot confirms 45 s after update_engine starts, unless that unit depends on muster's health check.
 * Partitions are found by label, because `cgpt find` prints /dev/nvme0n13 for /dev/nvme0n1p3 (seismograph:
 * cgpt_find.c).
 */

import { join } from 'node:path'
import * as z from 'zod'
import { removeDurably, writeDurably } from '../../base/files/durable-file.ts'
import { readJsonFile } from '../../base/files/json.ts'
import { rejectAutoRebooters } from '../rebooters/rebooters.ts'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, toolError, unexpectedOutput } from '../shell.ts'
import { NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import {
  flatcarSettingsSchema,
  REBOOT_REQUIRED,
  readFlatcarSettings,
  restoreFlatcarSettings,
  UPDATE_ENGINE,
} from './flatcar-settings.ts'
import { refusePendingChange, selectingNextBoot } from './pending-change.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool, ToolSlot } from './tool.ts'

const PARTITION_LABELS = ['USR-A', 'USR-B'] as const
const RELEASE_NUMBER = /^\d+\.\d+\.\d+$/
const STATUS_IDLE = 'UPDATE_STATUS_IDLE'
const STATUS_NEEDS_REBOOT = 'UPDATE_STATUS_UPDATED_NEED_REBOOT'
/** Matches the update_engine states in which the inactive partition is being, or has been, overwritten. */
const STATUS_WRITING = /^UPDATE_STATUS_(DOWNLOADING|VERIFYING|FINALIZING|UPDATED_NEED_REBOOT)$/
/** The candidates for the two local ports on which flatcar-update serves the payload to update_engine. */
const CANDIDATE_PORTS = Array.from({ length: 100 }, (_, i) => 9_090 + i)

/** The state before an upgrade, which is kept until the upgrade is confirmed or undone. */
const savedStateSchema = z.object({
  settings: flatcarSettingsSchema,
  /** The inactive partition and a hash of its start. Null once an update has been written completely. */
  spare: z.object({ label: z.enum(PARTITION_LABELS), hash: z.string() }).nullable(),
})
type SavedState = z.infer<typeof savedStateSchema>

interface Partition {
  readonly label: (typeof PARTITION_LABELS)[number]
  readonly device: string
  readonly priority: number
  readonly tries: number
  readonly successful: boolean
}

export class FlatcarTool implements SlotTool {
  readonly name = 'flatcar-update'
  readonly traits = { ...NO_TRAITS, stageArms: true, confirmsItself: true }
  readonly #shell: Shell
  readonly #savedStatePath: string

  constructor(shell: Shell, stateDirectory: string) {
    this.#shell = shell
    this.#savedStatePath = join(stateDirectory, 'flatcar-before.json')
  }

  async observe(): Promise<ObservedToolState> {
    const { booted, partitions } = await this.#readPartitions()
    const version =
      /^VERSION=["']?([^"'\n]+)/m.exec((await this.#shell.read('/etc/os-release')) ?? '')?.[1] ?? null
    const [nextPartition] = partitions.filter(isBootable).sort((a, b) => b.priority - a.priority)

    return {
      booted: booted?.label ?? null,
      next: { slot: nextPartition?.label ?? null, once: nextPartition?.successful === false },
      slots: partitions.map(
        (partition): ToolSlot => ({
          slot: partition.label,
          digest: null,
          version: partition === booted ? version : null,
          state: buildSlotState(partition),
        }),
      ),
    }
  }

  /** A partition has no digest, but a release number that muster installed must be the version that it boots. */
  isOverwritten({ version }: ToolSlot, digest: string): boolean {
    return version !== null && RELEASE_NUMBER.test(digest) && version !== digest
  }

  async prefetch(): Promise<void> {
    await this.#rejectOtherRebooters()
    await this.#refuseOtherUpdate()
  }

  /** Writes a Flatcar release to the inactive partition. `ref` is its version, and `path` an optional payload file. */
  async stage({ ref, version, path }: StageTarget): Promise<string> {
    const targetVersion = ref ?? version
    if (targetVersion === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'flatcar-update requires a target version',
        'specify the version number of a Flatcar release',
      )
    }

    await this.#rejectOtherRebooters()
    await this.#refuseOtherUpdate()
    await this.#discardPendingUpdate()
    await this.undoStage()

    const settings = await readFlatcarSettings(this.#shell)
    await this.#saveState({ settings, spare: await this.#fingerprintSpare() })
    await selectingNextBoot(this.#shell, this, () => this.#runUpdate(targetVersion, path))
    await this.#saveState({ settings, spare: null })
    return (await this.observe()).next.slot ?? 'no partition'
  }

  async undoStage(): Promise<void> {
    const savedState = readJsonFile(this.#savedStatePath, savedStateSchema)
    if (savedState === null) return
    await restoreFlatcarSettings(this.#shell, savedState.settings)

    // update_engine verifies a payload only after writing it, and leaves the partition's flags unchanged if that fails.
    const spare = savedState.spare === null ? null : await this.#fingerprintSpare()
    const isChanged =
      spare !== null && spare.label === savedState.spare?.label && spare.hash !== savedState.spare.hash
    if (isChanged && (await this.observe()).next.slot !== spare.label) {
      // Clear the priority, the success flag and the tries, so that the partly written partition never boots.
      await runOrThrow(this.#shell, 'cgpt', ['add', '-P0', '-S0', '-T0', partitionPath(spare.label)])
    }

    await removeDurably(this.#savedStatePath)
  }

  async confirm(): Promise<void> {
    await runOrThrow(this.#shell, 'flatcar-setgoodroot', [])
    await removeDurably(this.#savedStatePath)
  }

  async fallbackCause({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    const { partitions } = await this.#readPartitions()
    const trialPartition = partitions.find(({ label }) => label === slot)
    if (trialPartition === undefined || trialPartition.tries > 0 || trialPartition.successful) return null
    return { reason: 'died', evidence: `${slot} used up its boot attempts without a successful boot` }
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    const { booted, partitions } = await this.#readPartitions()
    const previousPartition = partitions.find(({ label }) => label === from)
    if (previousPartition === undefined) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'cannot roll back: the previous OS version was not found',
        'install the earlier release with `muster upgrade ref:VERSION`',
      )
    }

    const operation = await this.#updateEngineOperation()
    if (previousPartition !== booted && STATUS_WRITING.test(operation)) {
      throw new SlotError(
        'MUSTER_E_SLOT_LAYOUT',
        'cannot roll back: Flatcar’s update_engine has overwritten the previous system with another release',
        'install the required release explicitly: `muster upgrade ref:VERSION`',
      )
    }

    // Stop update_engine until the reboot, because it gives the booted partition top priority 45 s after it starts.
    if (previousPartition !== booted) await runOrThrow(this.#shell, 'systemctl', ['stop', UPDATE_ENGINE])
    await selectingNextBoot(this.#shell, this, () =>
      runOrThrow(this.#shell, 'cgpt', ['prioritize', previousPartition.device]),
    )
    if (!previousPartition.successful) {
      await runOrThrow(this.#shell, 'cgpt', ['add', '-T', '1', previousPartition.device])
    }
    if (operation === STATUS_NEEDS_REBOOT) await this.#withdrawRebootRequest()
  }

  async #runUpdate(version: string, path: string | null): Promise<void> {
    const payload = path === null ? [] : ['--to-payload', path]
    // Disable automatic updates, because the next one would overwrite the fallback partition.
    const args = [
      '--to-version',
      version,
      ...payload,
      ...(await this.#listenPortFlags()),
      '--disable-afterwards',
    ]
    const result = await this.#shell.run('flatcar-update', args, { timeoutMs: STAGE_TIMEOUT_MS })
    if (result.exitCode === 0) return

    // flatcar-update prints only this generic error for a corrupt or wrongly signed payload.
    if (/^Error: update failed$/m.test(result.stderr)) {
      throw new SlotError(
        'MUSTER_E_SLOT_IMAGE',
        `update_engine failed to install Flatcar ${version}`,
        '`journalctl -u update-engine` on that machine shows the cause',
      )
    }
    if (/^curl: .* error: 404/m.test(result.stderr)) {
      throw new SlotError(
        'MUSTER_E_SLOT_IMAGE',
        `Flatcar’s release server does not have ${version}, or one of this machine’s extensions for it`,
        'check the release number',
      )
    }
    throw toolError('flatcar-update', args, result)
  }

  /** Throws if an update that muster has not installed waits for a reboot, because an upgrade would overwrite it. */
  async #refuseOtherUpdate(): Promise<void> {
    const { booted, partitions } = await this.#readPartitions()
    const spare = partitions.find((partition) => partition !== booted)
    if (
      booted === null ||
      spare === undefined ||
      (await this.#updateEngineOperation()) !== STATUS_NEEDS_REBOOT
    ) {
      return
    }
    await refusePendingChange(this.#shell, {
      slot: spare.label,
      noun: 'updated partition',
      discardCommand: `cgpt prioritize ${booted.device} && update_engine_client -reset_status`,
    })
  }

  /** Discards muster's own update that waits for a reboot, because update_engine accepts no other update until then. */
  async #discardPendingUpdate(): Promise<void> {
    const operation = await this.#updateEngineOperation()
    if (operation === STATUS_IDLE) return

    // flatcar-update would wait for the running update, and report that one as its own success.
    if (operation !== STATUS_NEEDS_REBOOT) {
      throw new SlotError(
        'MUSTER_E_SLOT_LATER',
        `update_engine is busy with another update (${operation})`,
        'muster retries automatically',
      )
    }

    const { booted } = await this.#readPartitions()
    if (booted !== null) await runOrThrow(this.#shell, 'cgpt', ['prioritize', booted.device])
    await this.#withdrawRebootRequest()
  }

  /** Withdraws the request for a reboot that a completed update has made. */
  async #withdrawRebootRequest(): Promise<void> {
    await runOrThrow(this.#shell, 'update_engine_client', ['-reset_status'])
    if (readJsonFile(this.#savedStatePath, savedStateSchema)?.settings.isRebootRequired !== true) {
      await runOrThrow(this.#shell, 'rm', ['-f', REBOOT_REQUIRED])
    }
  }

  async #fingerprintSpare(): Promise<SavedState['spare']> {
    const { booted, partitions } = await this.#readPartitions()
    const spare = booted === null ? undefined : partitions.find((partition) => partition !== booted)
    if (spare === undefined) return null

    const hash = await runOrThrow(this.#shell, 'sh', ['-c', 'head -c 1M "$0" | sha256sum', spare.device])
    return { label: spare.label, hash }
  }

  async #saveState(savedState: SavedState): Promise<void> {
    await writeDurably(this.#savedStatePath, JSON.stringify(savedState))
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
  async #listenPortFlags(): Promise<string[]> {
    const socketList = await runOrThrow(this.#shell, 'ss', ['-tan'])
    const [firstPort, secondPort] = CANDIDATE_PORTS.filter(
      (port) => !new RegExp(`LISTEN.*:${port}`).test(socketList),
    )
    if (firstPort === CANDIDATE_PORTS[0] && secondPort === CANDIDATE_PORTS[1]) return []
    return ['--listen-port-1', String(firstPort), '--listen-port-2', String(secondPort)]
  }

  /** Returns update_engine's state. The client is not asked while the service is stopped, as it would wait for 30 s. */
  async #updateEngineOperation(): Promise<string> {
    const unit = await this.#shell.run('systemctl', ['is-active', UPDATE_ENGINE])
    if (unit.stdout.trim() !== 'active') return STATUS_IDLE
    const { stdout } = await this.#shell.run('update_engine_client', ['-status'])
    return /^CURRENT_OP=(.+)$/m.exec(stdout)?.[1] ?? STATUS_IDLE
  }

  async #readPartitions(): Promise<{ booted: Partition | null; partitions: Partition[] }> {
    const bootedDevice = (await runOrThrow(this.#shell, 'rootdev', ['-s', '/usr'])).trim()
    const partitions: Partition[] = []
    for (const label of PARTITION_LABELS) {
      const path = partitionPath(label)
      const device = (await runOrThrow(this.#shell, 'readlink', ['-f', path])).trim()
      partitions.push(parsePartition(await runOrThrow(this.#shell, 'cgpt', ['show', path]), label, device))
    }

    return { booted: partitions.find(({ device }) => device === bootedDevice) ?? null, partitions }
  }
}

const partitionPath = (label: Partition['label']): string => `/dev/disk/by-partlabel/${label}`

const isBootable = ({ priority, tries, successful }: Partition): boolean =>
  priority > 0 && (tries > 0 || successful)

/** Maps GPT flags to a slot state. Priority 0 means that the partition holds no complete image. */
function buildSlotState(partition: Partition): ToolSlot['state'] {
  if (partition.priority === 0) return 'empty'
  if (partition.successful) return 'good'
  return isBootable(partition) ? 'unknown' : 'bad'
}

function parsePartition(text: string, label: Partition['label'], device: string): Partition {
  const [, priority, tries, successful] = /priority=(\d+) tries=(\d+) successful=(\d)/.exec(text) ?? []
  if (priority === undefined) throw unexpectedOutput('cgpt', text)
  return { label, device, priority: Number(priority), tries: Number(tries), successful: successful === '1' }
}
