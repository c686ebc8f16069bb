/** A fake of MicroOS' update programs. microos.slow.test.ts runs the same tests on the real programs. */
import { SnapperTool } from '../../../../src/host/os/engines/snapper.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { TestMachine, Version } from '../slot-engine.ts'
import { by, FakeOs, failedWith, type ToolFake } from './fake.ts'
import { FakeSnapshots, type Snapshots } from './snapshots.ts'

export interface MicroOs extends TestMachine {
  readonly shell: Shell
  disconnect(): Promise<StageTarget>
  /** Returns a target that installs from repositories which offer nothing new. */
  withoutUpdates(): StageTarget
  /** Adds a tukit plugin that fails when a snapshot is closed. */
  failPluginOnClose(): Promise<void>
}

const LOG = '/var/log/transactional-update.log'
const UNREACHABLE = `<stream>
<message type="error">Repository &apos;os&apos; is invalid.
[os|http://127.0.0.1:8080/current] Failed to retrieve new repository metadata.
</message>
<message type="error">Skipping repository &apos;os&apos; because of the above error.</message>
<message type="error">Could not refresh the repositories because of errors.</message>
</stream>`

export class SnapperFake extends FakeOs implements MicroOs {
  readonly #snapshots: Snapshots
  /** The OS version for each snapshot number. */
  readonly #versions = new Map([[1, 'v1']])
  #active = 1
  #lastWorking = 1
  /** The last working snapshot, as in health-checker's state file. */
  #working = 1
  #chosen = 1
  #isConnected = true
  #hasUpdates = true
  #pluginFails = false
  version = '6.1.3'
  /** Whether a repository is signed with a key that zypper does not trust yet. */
  hasNewKey = false
  arch = 'x64'
  /** Whether a check of the health-checker service fails at every boot. */
  failsHealthCheck = false
  /** The URL of an additional package repository, or null if there is none. */
  own: string | null = null

  constructor(snapshots: Snapshots = new FakeSnapshots()) {
    super()
    this.#snapshots = snapshots
    this.offer('the first index')
    this.#noteWorking(1)
    this.files.set('podman', '')
  }

  /** Publishes new packages in the repository. */
  offer(index: string): void {
    this.files.set('/var/cache/zypp/raw/repo-oss/repodata/repomd.xml', index)
    this.files.set('/var/cache/zypp/raw/own/repodata/repomd.xml', 'the index of its own')
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    snapper: (args) => this.#snapshots.snapper(args),
    'transactional-update': ([first, ...args]) => {
      if (first === '--version') return `transactional-update ${this.version}\n`
      if (first !== 'rollback') return this.#update(args)
      return this.#rollback(args[0] === 'last' ? this.#lastWorking : Number(args[0] ?? this.#active))
    },
    '/usr/sbin/health-checker': () => '',
    sh: ([, , path]) => {
      if (path === '/var/lib/misc/health-check.state') this.#noteWorking(this.#chosen)
      return ''
    },
    zypper: (args) => {
      if (args.includes('refresh')) return this.#refresh()
      const repos = [
        ['repo-oss', 'http://download.opensuse.org/tumbleweed/repo/oss/'],
        ...(this.own === null ? [] : [['own', this.own]]),
      ].map(
        ([alias, url]) =>
          `<repo alias="${alias}" name="Main" type="rpm-md" priority="99" enabled="1">\n<url>${url}</url>\n</repo>`,
      )
      return `<stream>\n<repo-list>\n${repos.join('\n')}\n</repo-list>\n</stream>`
    },
  }

  target(version: Version): StageTarget {
    return by(`registry.opensuse.org/os:${version}`, version)
  }

  withoutUpdates(): StageTarget {
    this.#hasUpdates = false
    return by('dup', 'v2')
  }

  async disconnect(): Promise<StageTarget> {
    this.#isConnected = false
    return by('up', 'v2')
  }

  async failPluginOnClose(): Promise<void> {
    this.#pluginFails = true
  }

  override async remove(): Promise<void> {
    this.#snapshots.remove()
    await super.remove()
  }

  protected start(): string {
    this.#active = this.#snapshots.boot()
    const isHealthy = this.#versions.get(this.#active) !== 'dies' && !this.failsHealthCheck
    if (isHealthy) this.#noteWorking(this.#active)
    else if (this.#working !== this.#active) {
      this.#rollback(this.#working)
      this.#active = this.#snapshots.boot()
    }
    return this.#versions.get(this.#active) ?? ''
  }

  /** Records the working snapshot, as health-checker does after a healthy boot. The first number is the btrfs ID. */
  #noteWorking(number: number): void {
    this.#working = number
    this.files.set(
      '/var/lib/misc/health-check.state',
      `LAST_WORKING_BTRFS_ID=${257 + number}\nLAST_WORKING_SNAPSHOT=@/.snapshots/${number}/snapshot\n`,
    )
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return SnapperTool.start(shell, this.arch)
  }

  #refresh(): ReturnType<ToolFake> {
    if (this.hasNewKey) return { exitCode: 4, stdout: `<gpgkey-info></gpgkey-info>${UNREACHABLE}` }
    return this.#isConnected ? '' : { exitCode: 4, stdout: UNREACHABLE }
  }

  /** Creates a snapshot of the running system. When a service runs transactional-update, it prints only errors. */
  #update([command, ...args]: readonly string[]): ReturnType<ToolFake> {
    if (command === 'apply-oci' && !this.files.has('podman'))
      return failedWith('Syncing podman image failed.')
    if (command === 'dup' && !this.#isConnected) return failedWith('ERROR: zypper --no-cd dup failed')
    // `up` and `patch` skip an unreachable repository.
    if (!this.#isConnected || !this.#hasUpdates) {
      this.files.set(LOG, `${this.files.get(LOG) ?? ''}2026-12-20 10:00:00 zypper: nothing to update\n`)
      return ''
    }
    if (this.#pluginFails) return { exitCode: 0, stderr: 'no space for the initrd\n' }

    this.#lastWorking = this.#active
    const version = command === 'pkg' ? this.#versions.get(this.#active) : args.at(-1)?.split(':').at(-1)
    this.#versions.set(this.#snapshots.add(), version ?? 'v2')
    return ''
  }

  #rollback(number: number): ReturnType<ToolFake> {
    const output = this.#snapshots.snapper(['rollback', String(number)])
    const isDone = typeof output === 'string' || output.exitCode === 0
    if (isDone) this.#chosen = number
    return isDone ? '' : failedWith(`${output.stderr}ERROR: Rollback to snapshot ${number} failed!\n`)
  }
}
