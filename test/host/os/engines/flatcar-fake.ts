/**
 * A fake of Flatcar, based on the sources of update_engine (flatcar-postinst, flatcar-setgoodroot), init
 * (flatcar-update) and locksmith. It can use a real disk.
 */

import { FlatcarTool } from '../../../../src/host/os/engines/flatcar.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { by, FakeOs, failedWith, isActive, type ToolFake } from './fake.ts'
import { type Disk, FakeDisk, PARTITIONS, partitionOn } from './flatcar-disk.ts'

type Label = (typeof PARTITIONS)[number]['label']

export class FlatcarFake extends FakeOs {
  readonly #disk: Disk
  readonly #versions = new Map<Label, string>([['USR-A', 'v1']])
  #booted: Label = 'USR-A'
  #operation = 'UPDATE_STATUS_IDLE'
  /** Whether locksmithd runs, as it does on a default installation. */
  rebootsAutomatically = false
  /** Whether the agent of the Flatcar Linux Update Operator runs in a pod on this machine. */
  hasOperator = false
  /** Whether update_engine rejects the update as corrupt. */
  isDamaged = false
  /** The TCP ports that other programs use. */
  taken: readonly number[] = []

  constructor(disk: Disk = new FakeDisk()) {
    super()
    this.#disk = disk
    this.files.set('/proc/1/comm', 'systemd\n')
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    rootdev: () => `${this.#device(this.#booted)}\n`,
    systemctl: isActive(() => (this.rebootsAutomatically ? ['locksmithd.service'] : [])),
    readlink: ([, path = '']) => `${this.#resolved(path)}\n`,
    pgrep: () => (this.hasOperator ? '4711\n' : failedWith('')),
    ss: () =>
      `State  Recv-Q Send-Q Local Address:Port Peer Address:Port\n${this.taken
        .map((port) => `LISTEN 0      4096         *:${port}        *:*\n`)
        .join('')}`,
    'flatcar-update': (args) => {
      const ports = [1, 2].map((n) =>
        args.includes(`--listen-port-${n}`)
          ? Number(args[args.indexOf(`--listen-port-${n}`) + 1])
          : 9_089 + n,
      )
      const taken = ports.find((port) => this.taken.includes(port))
      if (taken !== undefined) return failedWith(`Error: some process is using port ${taken}`)
      if (this.#operation === 'UPDATE_STATUS_UPDATED_NEED_REBOOT') {
        return failedWith("Error: a previously downloaded update wasn't applied yet")
      }
      const isLast = args.includes('--disable-afterwards')
      this.files.set('/etc/flatcar/update.conf', isLast ? 'SERVER=disabled\n' : '')
      return this.isDamaged ? failedWith('Error: update failed\n') : this.update(args[1] ?? '')
    },
    update_engine_client: ([option]) => {
      if (option !== '-reset_status') {
        return `LAST_CHECKED_TIME=0\nPROGRESS=0.000000\nCURRENT_OP=${this.#operation}\nNEW_VERSION=0.0.0.0\nNEW_SIZE=0\n`
      }
      this.#operation = 'UPDATE_STATUS_IDLE'
      return { stderr: 'ResetStatus succeeded; to undo partition table changes run: …' }
    },
    'flatcar-setgoodroot': () => {
      this.#mark(this.#booted, '-S1', '-T0')
      return ''
    },
    cgpt: (args) => this.#disk.cgpt(args.map((word) => this.#resolved(word))),
  }

  /** Installs an update, as triggered by flatcar-update or by update_engine itself. */
  update(version: string): string {
    const other = this.#booted === 'USR-A' ? 'USR-B' : 'USR-A'
    this.#versions.set(other, version)
    this.#operation = 'UPDATE_STATUS_UPDATED_NEED_REBOOT'
    this.#mark(other, '-S0', '-T1')
    if (this.rebootsAutomatically) this.start()
    return ''
  }

  target(version: Version): StageTarget {
    return by(version, version)
  }

  override async remove(): Promise<void> {
    this.#disk.remove()
    await super.remove()
  }

  protected start(): string {
    for (;;) {
      const uuid = this.#cgpt('next', this.#disk.device).trim()
      const chosen = PARTITIONS.find((each) => each.uuid === uuid)
      const version = chosen === undefined ? undefined : this.#versions.get(chosen.label)
      if (chosen === undefined || version === undefined) throw new Error(`nothing to boot in ${uuid}`)
      if (version === 'dies') continue
      this.#booted = chosen.label
      this.#operation = 'UPDATE_STATUS_IDLE'
      this.files.set('/etc/os-release', `VERSION=${version}\n`)
      // Minutes after the boot, update_engine finds the newest release.
      if (this.files.get('/etc/flatcar/update.conf') === '') this.update('newest')
      return version
    }
  }

  protected tool(shell: Shell): SlotTool {
    return new FlatcarTool(shell)
  }

  #mark(label: Label, ...attributes: readonly string[]): void {
    const device = this.#device(label)
    this.#cgpt('repair', device)
    this.#cgpt('add', ...attributes, device)
    this.#cgpt('prioritize', device)
  }

  #cgpt(...args: readonly string[]): string {
    const output = this.#disk.cgpt(args)
    const { exitCode = 0, stdout = '', stderr } = typeof output === 'string' ? { stdout: output } : output
    if (exitCode !== 0) throw new Error(`cgpt ${args.join(' ')}: ${stderr}`)
    return stdout
  }

  /** Follows udev's symlink. */
  #resolved(path: string): string {
    const linked = PARTITIONS.find(({ label }) => path === `/dev/disk/by-partlabel/${label}`)
    return linked === undefined ? path : this.#device(linked.label)
  }

  #device(label: Label): string {
    const { number } = PARTITIONS.find((each) => each.label === label) ?? PARTITIONS[0]
    return partitionOn(this.#disk, number)
  }
}
