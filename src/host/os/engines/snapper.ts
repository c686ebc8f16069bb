/**
 * Upgrades MicroOS and SLE Micro with transactional-update (transactional-update: man; snapper: cmd-list.cc;
 * health-checker). An update creates a btrfs snapshot that boots next. health-checker then confirms or rolls back the
 * snapshot, based on plugins such as config/boot-check.sh.
 */
import * as z from 'zod'
import { compareText } from '../../../core/base/ids.ts'
import type { ImageOrigin } from '../../../core/plan/os.ts'
import { sha256Hex } from '../../base/files/checksum.ts'
import { runOrThrow, type Shell, STAGE_TIMEOUT_MS, toolError } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import { refusePendingChange, selectingNextBoot } from './pending-change.ts'
import type { ArmedSlot, FallbackCause, ObservedToolState, SlotTool } from './tool.ts'
import { parseToolOutput } from './tool-output.ts'

const listSchema = z.record(
  z.string(),
  z.array(
    z.object({
      number: z.number().int(),
      default: z.boolean(),
      active: z.boolean(),
      description: z.string().nullish(),
    }),
  ),
)
const REPOSITORY_ELEMENT = /<repo\b[^>]*? alias="([^"/]+)"[^>]*>\s*(?:<url>([^<]*))?/g
const ZYPPER_ERROR = /<message type="error">([^<]*)/g
const QUOTED_LENGTH_MAX = 400
/** Matches the URLs of local zypper repositories, whose metadata differs between machines even for equal packages. */
const LOCAL_REPOSITORY_URL = /^(?:dir|file|iso|cd|dvd|hd):/
/** zypper's cache of repository indexes, which all snapshots share. */
const INDEX_CACHE = '/var/cache/zypp/raw'
/** The transactional-update commands that install the newest packages from the repositories. */
const PACKAGE_COMMANDS: ReadonlySet<string> = new Set(['dup', 'up', 'patch'])
/** transactional-update prints no progress when a service runs it, but always writes this log. */
const LOG_FILE = '/var/log/transactional-update.log'
const NO_UPDATES_MESSAGE = 'zypper: nothing to update'
/** The first major version of transactional-update that has `apply-oci`. */
const IMAGE_SUPPORT_VERSION = 5
const SLOTS_MAX = 16
const shortHash = (parts: readonly string[]): string => sha256Hex(JSON.stringify(parts)).slice(0, 12)
const HEALTH_CHECKER = '/usr/sbin/health-checker'
const HEALTH_CHECKER_STATE = '/var/lib/misc/health-check.state'
/**
 * A shell script that records the default btrfs snapshot as the last working snapshot in the state file of openSUSE's
 * health-checker. Otherwise health-checker could later roll back to a snapshot that muster has rejected.
 */
const MARK_WORKING_SCRIPT = `
[ -e "$0" ] || exit 0
set -- $(btrfs subvolume get-default /)
printf 'LAST_WORKING_BTRFS_ID=%s\\nLAST_WORKING_SNAPSHOT=%s\\n' "$2" "$9" >"$0.new" && mv "$0.new" "$0"
`

export class SnapperTool implements SlotTool {
  readonly name = 'transactional-update'
  readonly traits: EngineTraits
  readonly #shell: Shell
  readonly #arch: string
  /** The digest of the target for which transactional-update last found no package to update. */
  #upToDateDigest: string | null = null

  private constructor(shell: Shell, confirmsItself: boolean, arch: string) {
    this.#shell = shell
    this.#arch = arch
    this.traits = { ...NO_TRAITS, stageArms: true, confirmsItself }
  }

  static async start(shell: Shell, arch: string = process.arch): Promise<SnapperTool> {
    return new SnapperTool(shell, await shell.has(HEALTH_CHECKER), arch)
  }

  async observe(): Promise<ObservedToolState> {
    // To report the used space, snapper would rescan the btrfs quotas at every call.
    const text = await runOrThrow(this.#shell, 'snapper', ['--jsonout', 'list', '--disable-used-space'])
    const { root = [] } = parseToolOutput('snapper', text, listSchema)

    // Skip snapshot 0, which is snapper's placeholder for the running system.
    const snapshots = root.filter(({ number }) => number > 0)
    const isInUse = (snapshot: (typeof snapshots)[number]): boolean => snapshot.active || snapshot.default
    const inUseLast = [...snapshots.filter((snapshot) => !isInUse(snapshot)), ...snapshots.filter(isInUse)]

    return {
      booted: snapshots.find(({ active }) => active)?.number.toString() ?? null,
      next: { slot: snapshots.find((snapshot) => snapshot.default)?.number.toString() ?? null, once: false },
      slots: inUseLast.slice(-SLOTS_MAX).map(({ number }) => ({
        slot: String(number),
        digest: null,
        version: null,
        state: 'unknown',
      })),
    }
  }

  async prefetch(target: StageTarget): Promise<void> {
    const ref = toImageReference(target)
    const { booted, next } = await this.observe()
    if (next.slot !== null && next.slot !== booted) {
      const discardCommand = 'transactional-update rollback'
      await refusePendingChange(this.#shell, { slot: next.slot, noun: 'snapshot', discardCommand })
    }

    await (PACKAGE_COMMANDS.has(ref) ? this.#refreshRepositories(ref) : this.#requireImageSupport())
  }

  async stage(target: StageTarget): Promise<string | null> {
    await this.prefetch(target)
    const ref = toImageReference(target)
    const args = ['--non-interactive', ...(PACKAGE_COMMANDS.has(ref) ? [ref] : ['apply-oci', '--image', ref])]

    return await selectingNextBoot(this.#shell, this, async () => {
      const before = await this.observe()
      const oldLog = (await this.#shell.read(LOG_FILE)) ?? ''
      const result = await this.#shell.run('transactional-update', args, { timeoutMs: STAGE_TIMEOUT_MS })
      if (result.exitCode !== 0) throw toolError('transactional-update', args, result)

      const { booted, next } = await this.observe()
      if (next.slot !== before.next.slot) return next.slot

      // transactional-update also exits with 0 if it has discarded the snapshot because it could not close it.
      const log = ((await this.#shell.read(LOG_FILE)) ?? '').slice(oldLog.length)
      if (!log.includes(NO_UPDATES_MESSAGE)) throw snapshotDiscarded(result.stderr)
      // An earlier attempt may have left another snapshot as the default.
      if (next.slot !== booted) await this.#makeDefault(booted)
      this.#upToDateDigest = target.digest
      return null
    })
  }

  async isRunning({ digest }: StageTarget): Promise<boolean> {
    return this.#upToDateDigest === digest
  }

  /**
   * Downloads the index of every repository. `up` and `patch` skip an unreachable repository and succeed, and all
   * commands trust an index that is a few minutes old.
   */
  async #refreshRepositories(command: string): Promise<void> {
    const args = ['--xmlout', '--non-interactive', '--no-cd', 'refresh']
    const { exitCode, stdout } = await this.#shell.run('zypper', args, { timeoutMs: STAGE_TIMEOUT_MS })
    if (exitCode === 0) return
    // A new signing key can be imported only into a snapshot. `dup` does so if configured to, and fails otherwise.
    const hasNewKey = stdout.includes('<gpgkey-info>')
    if (hasNewKey && command === 'dup') return

    const errors = Array.from(stdout.matchAll(ZYPPER_ERROR), ([, text = '']) =>
      text.replaceAll('&apos;', "'"),
    )
    throw new SlotError(
      'MUSTER_E_SLOT_SOURCE',
      `zypper cannot refresh the package repositories: ${oneLine(errors.join(' ')).slice(0, QUOTED_LENGTH_MAX)}`,
      hasNewKey
        ? 'accept the new signing key with `transactional-update run zypper refresh`, and reboot this machine'
        : 'run `zypper refresh` on this machine, and repair or disable the repository that fails',
    )
  }

  async #requireImageSupport(): Promise<void> {
    const version = oneLine(await runOrThrow(this.#shell, 'transactional-update', ['--version']))
    if (Number(/\d+/.exec(version)?.[0]) < IMAGE_SUPPORT_VERSION) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        `${version} cannot install a container image, which requires version ${IMAGE_SUPPORT_VERSION}.0`,
        'upgrade from the package repositories instead, with `muster upgrade ref:dup` or `ref:up`',
      )
    }

    if (!(await this.#shell.has('podman'))) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'transactional-update needs podman to install a container image',
        'run `transactional-update pkg install podman`, and reboot this machine',
      )
    }
  }

  async rootOf(slot: string): Promise<string> {
    return `/.snapshots/${slot}/snapshot`
  }

  async origin({ ref }: StageTarget): Promise<ImageOrigin | null> {
    if (ref === null || !PACKAGE_COMMANDS.has(ref)) return null
    const { exitCode, stdout } = await this.#shell.run('zypper', ['--xmlout', 'repos', '--show-enabled-only'])
    if (exitCode !== 0) return null

    const repositories = Array.from(stdout.matchAll(REPOSITORY_ELEMENT), ([, alias = '', url = '']) => ({
      alias,
      url,
    }))
      .filter(({ url }) => !LOCAL_REPOSITORY_URL.test(url))
      .sort((a, b) => compareText(a.alias, b.alias))

    const indexes: string[] = []
    for (const { alias } of repositories) {
      const index = await this.#shell.read(`${INDEX_CACHE}/${alias}/repodata/repomd.xml`)
      // Without the cached index (repomd.xml) of every zypper repository, the repositories cannot be fingerprinted.
      if (index === null) return null
      indexes.push(index)
    }

    if (repositories.length === 0) return null
    const names = repositories.flatMap(({ alias, url }) => [alias, url])
    return { repositories: shortHash([this.#arch, ...names]), contentFingerprint: shortHash(indexes) }
  }

  async confirm(): Promise<void> {
    // The boot does not have to be confirmed, because the booted btrfs snapshot is already the default.
  }

  async fallbackCause({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    // If openSUSE's health-checker is installed (`confirmsItself`), assume that it rolled back the upgrade. muster
    // cannot verify this, because health-checker 1.13 with systemd-boot clears its state after the next healthy boot.
    if (!this.traits.confirmsItself) return null

    const { booted } = await this.observe()
    return {
      reason: 'died',
      evidence: `health-checker went back from ${slot} to ${booted}; its journal says why`,
    }
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    // Skip the rollback if the previous btrfs snapshot is already the default, because snapper treats that as an error
    // (snapper: cmd-rollback.cc).
    if (from === null || (await this.observe()).next.slot !== from) {
      await selectingNextBoot(this.#shell, this, () => this.#makeDefault(from))
    }
    if (this.traits.confirmsItself) {
      await runOrThrow(this.#shell, 'sh', ['-c', MARK_WORKING_SCRIPT, HEALTH_CHECKER_STATE])
    }
  }

  async #makeDefault(slot: string | null): Promise<void> {
    await runOrThrow(this.#shell, 'transactional-update', ['rollback', slot ?? 'last'], {
      timeoutMs: STAGE_TIMEOUT_MS,
    })
  }
}

function toImageReference({ ref }: StageTarget): string {
  if (ref !== null) return ref
  throw new SlotError(
    'MUSTER_E_SLOT_UNSUPPORTED',
    'transactional-update requires an upgrade target: dup, up, patch or an image',
    'for example, run `muster upgrade ref:dup`',
  )
}

const oneLine = (text: string): string => text.trim().replace(/\s+/g, ' ')

const snapshotDiscarded = (stderr: string): SlotError =>
  new SlotError(
    'MUSTER_E_SLOT_ADAPTER',
    `transactional-update reported success, but kept no new snapshot: ${oneLine(stderr).slice(-QUOTED_LENGTH_MAX)}`,
    `see ${LOG_FILE} on this machine; the running system is unchanged`,
  )
