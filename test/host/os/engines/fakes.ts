/**
 * A fake for each update tool, based on the documentation that its engine cites. The OSTree fakes are in
 * deployments.ts.
 */

import { KairosAgentTool } from '../../../../src/host/os/engines/kairos-agent.ts'
import { RaucTool } from '../../../../src/host/os/engines/rauc.ts'
import { RosTool } from '../../../../src/host/os/engines/ros.ts'
import { SnapTool } from '../../../../src/host/os/engines/snap.ts'
import { TalosTool } from '../../../../src/host/os/engines/talos.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { by, FakeOs, failedWith, named, type ToolFake } from './fake.ts'

export class RaucFake extends FakeOs {
  readonly #slots = [
    { name: 'rootfs.0', bootname: 'A', version: 'v1', status: 'good', installed: '2026-01-01T00:00:00Z' },
    { name: 'rootfs.1', bootname: 'B', version: 'v0', status: 'good', installed: '2025-01-01T00:00:00Z' },
  ]
  #booted = 'rootfs.0'
  #primary = 'rootfs.0'
  #clock = 0
  readonly #isArming: boolean

  constructor(isArming: boolean) {
    super()
    this.#isArming = isArming
    this.files.set('/etc/rauc/system.conf', isArming ? '[system]\n' : '[system]\nactivate-installed=false\n')
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    rauc: ([subcommand, ...args]) => {
      if (subcommand === 'install') return this.#install(args.at(-1) ?? '')
      if (args.at(-2) === 'mark-active') return this.#mark(args.at(-1) ?? '')
      if (args.at(-1) === 'mark-good') return this.#set(this.#booted, 'good')
      return JSON.stringify({
        booted: this.#of(this.#booted).bootname,
        boot_primary: this.#primary,
        slots: [
          ...this.#slots.map(({ name, bootname, version, status, installed }) => ({
            [name]: {
              bootname,
              state: name === this.#booted ? 'booted' : 'inactive',
              boot_status: status,
              slot_status: {
                bundle: { version },
                checksum: { sha256: named(version) },
                installed: { timestamp: installed },
              },
            },
          })),
          { 'appfs.0': { bootname: null, state: 'inactive', boot_status: null, slot_status: null } },
        ],
      })
    },
  }

  target(version: Version): StageTarget {
    return by(null, version, `/bundles/${version}.raucb`)
  }

  protected start(): string {
    const primary = this.#of(this.#primary)
    if (primary.status !== 'bad' && primary.version !== 'dies') {
      this.#booted = primary.name
      return primary.version
    }
    primary.status = 'bad'
    const other = this.#slots.find(({ name }) => name !== primary.name)
    this.#booted = other?.name ?? ''
    return other?.version ?? ''
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return RaucTool.start(shell)
  }

  #of(name: string) {
    const slot = this.#slots.find((each) => each.name === name)
    if (slot === undefined) throw new Error(`no slot ${name}`)
    return slot
  }

  #set(name: string, status: string): string {
    this.#of(name).status = status
    return ''
  }

  #mark(name: string): string {
    this.#primary =
      name === 'other' ? (this.#slots.find((each) => each.name !== this.#booted)?.name ?? '') : name
    return this.#set(this.#primary, 'good')
  }

  #install(bundle: string): string {
    const slot = this.#slots.find(({ name }) => name !== this.#booted)
    if (slot === undefined) throw new Error('one slot')
    this.#clock += 1
    slot.version = /(\w+)\.raucb$/.exec(bundle)?.[1] ?? ''
    slot.installed = `2026-02-01T00:00:0${this.#clock}Z`
    slot.status = 'bad'
    return this.#isArming ? this.#mark(slot.name) : ''
  }
}

export class SnapFake extends FakeOs {
  /** The installed snap revisions, of which the last is enabled. */
  #revisions = [1]
  /** The default revision. */
  #kernel = 1
  #trying: number | null = null
  #status: '' | 'try' | 'trying' = ''
  #isFailed = false
  /** After a refresh or revert, snapd stops responding and reboots a minute later (snapd: HandleRestart, doReboot). */
  isGoingDown = false
  get isUnresponsive(): boolean {
    return this.isGoingDown
  }
  readonly #hasLinks: boolean

  /**
   * @param hasLinks whether symlinks select the kernel, as with GRUB since Ubuntu Core 20, instead of boot variables
   */
  constructor(hasLinks: boolean) {
    super()
    this.#hasLinks = hasLinks
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    snap: ([subcommand, ...args]) => {
      if (this.isGoingDown)
        return failedWith(`error: cannot ${subcommand}: cannot communicate with server: timeout`)
      switch (subcommand) {
        case 'list': {
          const rows = this.#revisions.map(
            (each) =>
              `pc-kernel  ${VERSIONS[each]}  ${each}  22/stable  canonical  kernel${each === this.#revisions.at(-1) ? '' : ',disabled'}`,
          )
          return `Name  Version  Rev  Tracking  Publisher  Notes\n${rows.join('\n')}\ncore22  2024  1  latest/stable  canonical  base\n`
        }
        case 'debug': {
          const output = this.#hasLinks
            ? `snapd_recovery_mode=\nsnap_kernel=\nsnap_try_kernel=\nkernel_status=${this.#status}\nsnapd_full_cmdline_args=\n`
            : `snap_mode=${this.#status}\nsnap_core=\nsnap_try_core=\nsnap_kernel=${fileOf(this.#kernel)}\nsnap_try_kernel=${fileOf(this.#trying)}\n`
          this.#mark()
          return output
        }
        case 'refresh':
          this.isGoingDown = true
          return this.#try(Number(/=(\d+)$/.exec(args[0] ?? '')?.[1]))
        case 'revert':
          this.isGoingDown = true
          return this.#try(this.#revisions.at(-2) ?? 1)
        case 'changes': {
          // The failed kernel refresh is not necessarily the latest failed change.
          const failures = [
            '2    Error   today at 19:50 UTC  today at 19:50 UTC  Refresh "pc-kernel" snap',
            '3    Error   today at 19:51 UTC  today at 19:51 UTC  Change configuration of "core" snap',
          ]
          const shown = this.#isFailed ? failures : []
          return `ID   Status  Spawn               Ready               Summary\n1    Done    today at 19:40 UTC  today at 19:41 UTC  Refresh "pc-kernel" snap\n${shown.join('\n')}\n\n`
        }
        case 'change':
          return `Status  Spawn               Ready               Summary\nError   today at 19:50 UTC  today at 19:50 UTC  Automatically connect\n\n${'.'.repeat(70)}\nAutomatically connect\n\n2026-12-20T19:50:44Z ERROR ${args[0] === '2' ? 'cannot finish pc-kernel installation, there was a rollback across reboot' : 'run hook "configure": no state entry for key'}\n\n`
        default:
          return failedWith('unknown')
      }
    },
    readlink: ([path]) => {
      const links: Record<string, number | null> = {
        '/boot/grub/kernel.efi': this.#kernel,
        '/boot/grub/try-kernel.efi': this.#trying,
      }
      const revision = links[path ?? ''] ?? null
      return this.#hasLinks && revision !== null ? `${fileOf(revision)}/kernel.efi\n` : failedWith('')
    },
  }

  target(version: Version): StageTarget {
    return by(`pc-kernel=${VERSIONS.indexOf(version)}`, version)
  }

  protected start(): string {
    this.isGoingDown = false
    this.#mark()
    const trying = this.#status === 'try' ? this.#trying : null
    if (trying === null) return VERSIONS[this.#kernel] ?? ''
    if (VERSIONS[trying] !== 'dies') {
      this.#status = 'trying'
      return VERSIONS[trying] ?? ''
    }
    this.#isFailed = true
    this.#revisions = this.#revisions.filter((each) => each !== trying)
    this.#status = ''
    this.#trying = null
    return VERSIONS[this.#kernel] ?? ''
  }

  protected tool(shell: Shell): SlotTool {
    return new SnapTool(shell)
  }

  #try(revision: number): string {
    this.#revisions = [...this.#revisions.filter((each) => each !== revision), revision]
    this.#trying = revision
    this.#status = 'try'
    return ''
  }

  /** Marks the boot as successful. This happens with a delay, so an early query still sees the trial. */
  #mark(): void {
    if (this.#status !== 'trying') return
    this.#kernel = this.#trying ?? this.#kernel
    this.#status = ''
    this.#trying = null
  }
}

const fileOf = (revision: number | null): string => (revision === null ? '' : `pc-kernel_${revision}.snap`)
const VERSIONS: readonly string[] = ['', 'v1', 'v2', 'v3', 'dies']

export class KairosAgentFake extends FakeOs {
  /** The values that `kairos-agent config get` prints, by key, such as `upgrade.reboot`. */
  readonly config: Record<string, string> = {}
  #active = 'v1'
  #passive = 'v0'
  #mode: 'active' | 'passive' = 'active'
  #saved = 'cos'
  #next: string | null = null

  readonly programs: Readonly<Record<string, ToolFake>> = {
    'kairos-agent': ([subcommand, ...args]) => {
      switch (subcommand) {
        case 'state':
          return args[1] === 'boot'
            ? `${this.#mode}_boot`
            : `${this.#mode === 'active' ? this.#running : this.#passive}\n`
        case 'config':
          return this.config[args[1] ?? ''] ?? ''
        case 'upgrade':
          if (this.#mode === 'active') this.#passive = this.#active
          this.#active = args[1]?.split(':').at(-1) ?? ''
          this.#next = 'cos'
          return ''
        case 'grubedit':
          this.#saved = args[1]?.split('=')[1] ?? ''
          return ''
        case 'bootentry': {
          const [, entry = ''] = args
          if (!['cos', 'fallback'].includes(entry))
            return { exitCode: 1, stdout: `ERR entry ${entry} does not exist\n` }
          this.#next = entry
          return ''
        }
        default:
          return failedWith('unknown')
      }
    },
  }
  #running = 'v1'

  target(version: Version): StageTarget {
    return by(`oci:quay.io/kairos/os:${version}`, version)
  }

  protected start(): string {
    const entry = this.#next ?? this.#saved
    this.#next = null
    this.files.delete('/run/cos/upgrade_failure')
    this.#mode = entry === 'fallback' ? 'passive' : 'active'
    if (this.#mode === 'active' && this.#active === 'dies') {
      this.#mode = 'passive'
      this.files.set('/run/cos/upgrade_failure', '')
    }
    this.#running = this.#mode === 'active' ? this.#active : this.#passive
    return this.#running
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return KairosAgentTool.start(shell)
  }
}

export class RosFake extends FakeOs {
  #running = 'v1'
  #chosen = 'v1'
  /** The log of an installer that fails, or null if the installer works. ros exits with 0 either way. */
  failedLog: string | null = null

  readonly programs: Readonly<Record<string, ToolFake>> = {
    ros: ([, subcommand, , image = '', ...flags]) => {
      if (subcommand === 'version') return `${this.#running}\n`
      if (!flags.includes('--force') || !flags.includes('--no-reboot')) return failedWith('Continue [y/N]')
      if (this.failedLog === null) this.#chosen = image.split(':').at(-1) ?? ''
      return `Upgrading to ${image}\n${this.failedLog ?? `os-upgrade_1 | Installing from ${image}\n`}`
    },
  }

  target(version: Version): StageTarget {
    return by(`rancher/os:${version === 'dies' ? 'v9-dies' : version}`, version)
  }

  protected start(): string {
    this.#running = this.#chosen
    return this.#running
  }

  protected tool(shell: Shell): SlotTool {
    return new RosTool(shell)
  }
}

export class TalosFake extends FakeOs {
  readonly #release: string
  #running = 'v1'
  #previous = 'v0'
  #pending: string | null = null
  /** Whether a reboot has begun. Before Talos 1.13, an upgrade always reboots (talosctl: upgrade.go, upgradeLegacy). */
  isGoingDown = false
  /** Whether talosctl is 1.13.7 or later. */
  hasNoReboot = true

  /** @param release the Talos release in the images */
  constructor(release = 'v1.13.2') {
    super()
    this.#release = release
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    talosctl: ([, , subcommand, ...args]) => {
      const usage = `Flags:\n  -i, --image string\n${this.hasNoReboot ? '      --no-reboot\n' : ''}`
      if (args.includes('--help')) return usage
      if (args.includes('--no-reboot') && !this.hasNoReboot)
        return failedWith(`unknown flag: --no-reboot\n${usage}`)
      if (subcommand === 'upgrade') {
        const isOld = /^v1\.(\d|1[0-2])\./.test(this.#release)
        // Before Talos 1.13, an upgrade without --preserve wipes the machine's data.
        if (isOld && !args.includes('--preserve')) return failedWith('its data is gone')
        this.isGoingDown = isOld || !args.includes('--no-reboot')
        this.#pending = args[1]?.split('-').at(-1) ?? ''
      }
      if (subcommand === 'rollback') this.#pending = this.#previous
      return subcommand === 'version'
        ? JSON.stringify({ version: { tag: this.#tag(this.#running), sha: 'abc' } })
        : ''
    },
  }

  target(version: Version): StageTarget {
    return by(`ghcr.io/siderolabs/installer:${this.#tag(version)}`, version)
  }

  protected start(): string {
    if (this.#pending !== null && this.#pending !== 'dies') {
      this.#previous = this.#running
      this.#running = this.#pending
    }
    this.#pending = null
    return this.#running
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return TalosTool.start(shell, '10.0.0.2')
  }

  #tag(version: string): string {
    return `${this.#release}-${version}`
  }
}
