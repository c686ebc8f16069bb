/**
 * A fake of Kairos with unified kernel images. It simulates what kairos-agent writes to the EFI partition
 * (kairos-agent: pkg/uki/upgrade.go). It also simulates systemd-boot, which selects a boot entry and counts failed
 * boots in the entry's file name.
 */

import { KairosAgentTool } from '../../../../src/host/os/engines/kairos-agent.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { by, FakeOs, failedWith, type ToolFake } from './fake.ts'

const ROLES = ['active', 'passive', 'recovery']
const ENTRY_OF: Readonly<Record<string, string>> = { cos: 'active', fallback: 'passive' }

export class KairosUkiFake extends FakeOs {
  /** The values that `kairos-agent config get` prints, by key, such as `upgrade.reboot`. */
  readonly config: Record<string, string> = {}
  /** The OS version of each image file. */
  readonly #images = new Map([
    ['/efi/EFI/kairos/active.efi', 'v1'],
    ['/efi/EFI/kairos/passive.efi', 'v0'],
    ['/efi/EFI/kairos/recovery.efi', 'factory'],
  ])
  #entries = ROLES.map((role) => `${role}.conf`)
  #isWritable = false
  /** The EFI variables that hold the one-time boot entry's name and the default entry's glob pattern. */
  #once = ''
  #default = ''
  #running = { role: 'active', version: 'v1' }

  constructor() {
    super()
    this.files.set('/proc/cmdline', 'console=tty1 rd.immucore.uki')
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    'kairos-agent': ([subcommand, ...args]) => {
      switch (subcommand) {
        case 'state':
          return args[1] === 'boot' ? `${this.#running.role}_boot` : `${this.#running.version}\n`
        case 'config':
          return this.config[args[1] ?? ''] ?? ''
        case 'upgrade':
          return this.#upgrade(args[1]?.split(':').at(-1) ?? '')
        case 'grubedit':
          return ''
        case 'bootentry':
          this.#once = this.#entryOf(ENTRY_OF[args[1] ?? ''] ?? '')
          return ''
        default:
          return failedWith('unknown')
      }
    },
    bootctl: ([, pattern = '']) => {
      this.#default = pattern
      return ''
    },
    mount: ([, options]) => {
      this.#isWritable = options === 'remount,rw'
      return ''
    },
    sync: () => '',
    ls: ([directory]) => {
      const images = [...this.#images.keys()].map((path) => path.replace('/efi/EFI/kairos/', ''))
      return `${(directory === '/efi/loader/entries' ? this.#entries : images).join('\n')}\n`
    },
    cp: ([from = '', to = '']) => {
      if (!this.#isWritable) return failedWith('Read-only file system')
      this.#images.set(to, this.#images.get(from) ?? '')
      return ''
    },
    mv: ([from = '', to = '']) => {
      if (!this.#isWritable) return failedWith('Read-only file system')
      this.#rename(from.replace('/efi/loader/entries/', ''), to.replace('/efi/loader/entries/', ''))
      return ''
    },
  }

  target(version: Version): StageTarget {
    return by(`oci:quay.io/kairos/os:${version}`, version)
  }

  protected start(): string {
    for (let tries = 0; tries < 9; tries++) {
      const entry = this.#chosen()
      this.#once = ''
      const [, role = '', left, done = '0'] = /^(\w+)(?:\+(\d+)(?:-(\d+))?)?\.conf$/.exec(entry) ?? []
      const version = this.#images.get(`/efi/EFI/kairos/${role}.efi`) ?? ''
      if (version !== 'dies') {
        // Mark the boot as good, as systemd-bless-boot does.
        this.#rename(entry, `${role}.conf`)
        this.#running = { role, version }
        return version
      }
      if (left !== undefined) {
        this.#rename(entry, `${role}+${Math.max(0, Number(left) - 1)}-${Number(done) + 1}.conf`)
      }
    }
    throw new Error('it boots for ever what dies')
  }

  protected tool(shell: Shell): Promise<SlotTool> {
    return KairosAgentTool.start(shell)
  }

  /** Selects the boot entry. Entries with no tries left sort last. */
  #chosen(): string {
    const isSpent = (entry: string) => entry.includes('+0')
    const sorted = [...this.#entries].sort(
      (a, b) => Number(isSpent(a)) - Number(isSpent(b)) || a.localeCompare(b),
    )
    const matching = (pattern: string) =>
      sorted.find((entry) => new RegExp(`^${pattern.replaceAll('*', '.*')}$`).test(entry))
    // Match the exact name, because systemd-boot 256 treats the boot counter as part of the entry's name.
    const once = sorted.find((entry) => entry === this.#once)
    return once ?? matching(this.#default) ?? sorted[0] ?? ''
  }

  /** Moves active to passive together with its boot counter, regardless of the running slot. */
  #upgrade(version: string): string {
    const active = this.#entryOf('active')
    this.#images.set('/efi/EFI/kairos/passive.efi', this.#images.get('/efi/EFI/kairos/active.efi') ?? '')
    this.#images.set('/efi/EFI/kairos/active.efi', version)
    const entries = [active.replace('active', 'passive'), 'active.conf', this.#entryOf('recovery')]
    this.#entries = entries.map((entry) => (entry.includes('+') ? entry : entry.replace('.conf', '+3.conf')))
    this.#once = this.#entryOf('active')
    this.#isWritable = false
    return ''
  }

  #entryOf(role: string): string {
    return this.#entries.find((entry) => entry.startsWith(role)) ?? ''
  }

  #rename(from: string, to: string): void {
    this.#entries = this.#entries.map((entry) => (entry === from ? to : entry))
  }
}
