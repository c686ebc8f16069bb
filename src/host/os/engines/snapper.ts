/**
 * Upgrades MicroOS and SLE Micro with transactional-update (transactional-update: man; snapper: cmd-list.cc;
 * health-checker). An update creates a btrfs snapshot that boots next. health-checker then confirms or rolls back the
 * snapshot, based on plugins such as muster's (/usr/local/libexec/health-checker).
 */
import * as z from 'zod'
import { compareText } from '../../../core/base/ids.ts'
import type { ImageOrigin } from '../../../core/plan/os.ts'
import { sha256Hex } from '../../base/files/checksum.ts'
import { runOrThrow, type Shell, STAGE_MS } from '../shell.ts'
import { type EngineTraits, NO_TRAITS, SlotError, type StageTarget } from '../slot-engine.ts'
import type { ArmedSlot, FallbackCause, SlotTool, ToolFacts } from './tool.ts'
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
const REPOSITORY = /<repo\b[^>]*? alias="([^"/]+)"[^>]*>\s*(?:<url>([^<]*))?/g
/** Matches the URLs of local zypper repositories, whose metadata differs between machines even for equal packages. */
const LOCAL = /^(?:dir|file|iso|cd|dvd|hd):/
/** zypper's cache of repository indexes, which all snapshots share. */
const INDEX_CACHE = '/var/cache/zypp/raw'
/** The transactional-update commands that install the newest packages from the repositories. */
const COMMANDS: ReadonlySet<string> = new Set(['dup', 'up', 'patch'])
const sumOf = (parts: readonly string[]): string => sha256Hex(JSON.stringify(parts)).slice(0, 12)
const HEALTH_CHECKER = '/usr/sbin/health-checker'
const STATE = '/var/lib/misc/health-check.state'
/**
 * A shell script that records the default btrfs snapshot as the last working snapshot in the state file of openSUSE's
 * health-checker. Otherwise health-checker could later roll back to a snapshot that muster has rejected.
 */
const MARK_WORKING = `
[ -e "$0" ] || exit 0
set -- $(btrfs subvolume get-default /)
printf 'LAST_WORKING_BTRFS_ID=%s\\nLAST_WORKING_SNAPSHOT=%s\\n' "$2" "$9" >"$0.new" && mv "$0.new" "$0"
`

export class SnapperTool implements SlotTool {
  readonly name = 'transactional-update'
  readonly declares: EngineTraits
  readonly #shell: Shell
  readonly #arch: string

  private constructor(shell: Shell, confirmsItself: boolean, arch: string) {
    this.#shell = shell
    this.#arch = arch
    this.declares = { ...NO_TRAITS, stageArms: true, confirmsItself }
  }

  static async start(shell: Shell, arch: string = process.arch): Promise<SnapperTool> {
    return new SnapperTool(shell, await shell.has(HEALTH_CHECKER), arch)
  }

  async facts(): Promise<ToolFacts> {
    const text = await runOrThrow(this.#shell, 'snapper', ['--jsonout', 'list'])
    const { root = [] } = parseToolOutput('snapper', text, listSchema)
    // Skip snapshot 0, which is snapper's placeholder for the running system.
    const snapshots = root.filter(({ number }) => number > 0)
    return {
      booted: snapshots.find(({ active }) => active)?.number.toString() ?? null,
      next: { slot: snapshots.find((each) => each.default)?.number.toString() ?? null, once: false },
      slots: snapshots.slice(-16).map(({ number }) => ({
        slot: String(number),
        digest: null,
        version: null,
        state: 'unknown',
      })),
    }
  }

  async stage({ ref }: StageTarget): Promise<string | null> {
    if (ref === null) {
      throw new SlotError(
        'MUSTER_E_SLOT_UNSUPPORTED',
        'transactional-update requires an upgrade target: dup, up, patch or an image',
        'for example, run `muster upgrade ref:dup`',
      )
    }
    const args = COMMANDS.has(ref) ? [ref] : ['apply-oci', '--image', ref]
    await runOrThrow(this.#shell, 'transactional-update', ['--non-interactive', ...args], {
      timeoutMs: STAGE_MS,
    })
    const { booted, next } = await this.facts()
    // If there were no package updates, transactional-update keeps the running snapshot as the default. Return null.
    return next.slot === booted ? null : next.slot
  }

  async rootOf(slot: string): Promise<string> {
    return `/.snapshots/${slot}/snapshot`
  }

  async origin({ ref }: StageTarget): Promise<ImageOrigin | null> {
    if (ref === null || !COMMANDS.has(ref)) return null
    const { exitCode, stdout } = await this.#shell.run('zypper', ['--xmlout', 'repos', '--show-enabled-only'])
    if (exitCode !== 0) return null
    const asked = Array.from(stdout.matchAll(REPOSITORY), ([, alias = '', url = '']) => ({ alias, url }))
      .filter(({ url }) => !LOCAL.test(url))
      .sort((a, b) => compareText(a.alias, b.alias))
    const indexes: string[] = []
    for (const { alias } of asked) {
      const index = await this.#shell.read(`${INDEX_CACHE}/${alias}/repodata/repomd.xml`)
      // Without the cached index (repomd.xml) of every zypper repository, the repositories cannot be fingerprinted.
      if (index === null) return null
      indexes.push(index)
    }
    if (asked.length === 0) return null
    const names = asked.flatMap(({ alias, url }) => [alias, url])
    return { repositories: sumOf([this.#arch, ...names]), offer: sumOf(indexes) }
  }

  async confirm(): Promise<void> {
    // The boot does not have to be confirmed, because the booted btrfs snapshot is already the default.
  }

  async why({ slot }: ArmedSlot): Promise<FallbackCause | null> {
    // If openSUSE's health-checker is installed (`confirmsItself`), assume that it rolled back the upgrade. muster
    // cannot verify this, because health-checker 1.13 with systemd-boot clears its state after the next healthy boot.
    if (!this.declares.confirmsItself) return null
    const { booted } = await this.facts()
    return {
      reason: 'died',
      evidence: `health-checker went back from ${slot} to ${booted}; its journal says why`,
    }
  }

  async rollback({ from }: ArmedSlot): Promise<void> {
    // Skip the rollback if the previous btrfs snapshot is already the default, because snapper treats that as an error
    // (snapper: cmd-rollback.cc).
    if (from === null || (await this.facts()).next.slot !== from)
      await runOrThrow(this.#shell, 'transactional-update', ['rollback', from ?? 'last'], {
        timeoutMs: STAGE_MS,
      })
    if (this.declares.confirmsItself) await runOrThrow(this.#shell, 'sh', ['-c', MARK_WORKING, STATE])
  }
}
