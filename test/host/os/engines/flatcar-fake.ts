/**
 * A fake of Flatcar, based on the sources of update_engine (flatcar-postinst, flatcar-setgoodroot), init
 * (flatcar-update) and locksmith. It can use a real disk.
 */

import { hash } from 'node:crypto'
import { dirname } from 'node:path'
import { FlatcarTool } from '../../../../src/host/os/engines/flatcar.ts'
import type { SlotTool } from '../../../../src/host/os/engines/tool.ts'
import type { Shell } from '../../../../src/host/os/shell.ts'
import type { StageTarget } from '../../../../src/host/os/slot-engine.ts'
import type { Version } from '../slot-engine.ts'
import { FakeOs, failedWith, isActive, type ToolFake } from './fake.ts'
import {
  type FlatcarMachine,
  flatcarSettings,
  OWNERS_CONFIG,
  RELEASES,
  releaseName,
  releaseTarget,
} from './flatcar-cases.ts'
import { type Disk, FakeDisk, PARTITIONS, partitionOn } from './flatcar-disk.ts'

type Label = (typeof PARTITIONS)[number]['label']

const CONFIG = '/etc/flatcar/update.conf'
const PAYLOAD = '/var/tmp/flatcar-update/flatcar_production_update.gz'
const REBOOT_REQUIRED = '/run/reboot-required'
const IDLE = 'UPDATE_STATUS_IDLE'
const NEEDS_REBOOT = 'UPDATE_STATUS_UPDATED_NEED_REBOOT'

export class FlatcarFake extends FakeOs implements FlatcarMachine {
  readonly #disk: Disk
  readonly #versions = new Map<Label, string>([['USR-A', RELEASES.v1]])
  #booted: Label = 'USR-A'
  #isMasked = false
  #isEngineActive = true
  #isConnected = true
  /** The state that `update_engine_client -status` prints. */
  operation = IDLE
  /** Whether locksmithd runs, as it does on a default installation. */
  rebootsAutomatically = false
  /** Whether the agent of the Flatcar Linux Update Operator runs in a pod on this machine. */
  hasOperator = false
  /** The TCP ports that other programs use. */
  taken: readonly number[] = []

  constructor(disk: Disk = new FakeDisk()) {
    super()
    this.#disk = disk
    this.files.set('/proc/1/comm', 'systemd\n')
    this.files.set(CONFIG, OWNERS_CONFIG)
    this.files.set('/etc/os-release', `VERSION=${RELEASES.v1}\n`)
  }

  readonly programs: Readonly<Record<string, ToolFake>> = {
    rootdev: () => `${this.#device(this.#booted)}\n`,
    systemctl: (args) => {
      const [command] = args
      if (command === 'is-enabled') return this.#isMasked ? { exitCode: 1, stdout: 'masked\n' } : 'enabled\n'
      if (command === 'mask') this.#isMasked = true
      if (command === 'stop' || args.includes('--now')) this.#isEngineActive = false
      const locksmith = this.rebootsAutomatically ? ['locksmithd.service'] : []
      return isActive(() => [...locksmith, ...(this.#isEngineActive ? ['update-engine.service'] : [])])(args)
    },
    // Prints what sha256sum prints for a partition, whose content is the version that it holds.
    sh: ([, , device]) => {
      const version = this.#versions.get(device === this.#device('USR-A') ? 'USR-A' : 'USR-B')
      return `${hash('sha256', version ?? '')}  -\n`
    },
    touch: ([path = '']) => this.#write(path, ''),
    cp: ([, from = '', to = '']) => this.#write(to, this.files.get(from) ?? ''),
    dd: ([output = ''], input = '') => this.#write(output.replace('of=', ''), input),
    mv: ([from = '', to = '']) => this.#write(to, this.files.get(from) ?? '') + this.#remove(from),
    rm: ([, ...paths]) => paths.map((path) => this.#remove(path)).join(''),
    sed: ([, script = '', path = '']) => {
      const [, pattern = '', replacement = ''] = script.split(',')
      return this.#write(path, (this.files.get(path) ?? '').replace(new RegExp(pattern, 'm'), replacement))
    },
    sync: () => '',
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
      return this.#flatcarUpdate(args[1] ?? '', args.includes('--disable-afterwards'))
    },
    update_engine_client: ([option]) => {
      if (!this.#isEngineActive)
        throw new Error('update_engine_client would wait 30 s for the stopped service')
      if (option !== '-reset_status') {
        return `LAST_CHECKED_TIME=0\nPROGRESS=0.000000\nCURRENT_OP=${this.operation}\nNEW_VERSION=0.0.0\nNEW_SIZE=0\n`
      }
      this.operation = IDLE
      return { stderr: 'ResetStatus succeeded; to undo partition table changes run: …' }
    },
    'flatcar-setgoodroot': () => {
      this.#mark(this.#booted, '-S1', '-T0')
      return ''
    },
    cgpt: (args) => this.#disk.cgpt(args.map((word) => this.#resolved(word))),
  }

  target(version: Version): StageTarget {
    return releaseTarget(version)
  }

  async awaitBootMark(): Promise<void> {
    if (this.#isEngineActive) this.#mark(this.#booted, '-S1', '-T0')
  }

  async disconnect(): Promise<StageTarget> {
    this.#isConnected = false
    return releaseTarget('v2')
  }

  settings(): Promise<string> {
    return flatcarSettings(this.shell)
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
      if (version === RELEASES.dies) continue
      this.#booted = chosen.label
      this.operation = IDLE
      this.#isEngineActive = !this.#isMasked
      this.files.delete(REBOOT_REQUIRED)
      this.files.set('/etc/os-release', `VERSION=${version}\n`)
      return releaseName(version)
    }
  }

  protected tool(shell: Shell): SlotTool {
    return new FlatcarTool(shell, dirname(this.record))
  }

  #flatcarUpdate(version: string, isLast: boolean): ReturnType<ToolFake> {
    this.#isMasked = false
    this.#isEngineActive = true
    if (this.operation === NEEDS_REBOOT)
      return failedWith("Error: a previously downloaded update wasn't applied yet")

    const lines = (this.files.get(CONFIG) ?? '').split('\n').filter((line) => line !== '')
    const others = lines.filter((line) => !line.includes('SERVER='))
    const setServer = (...servers: string[]) => this.#write(CONFIG, `${[...others, ...servers].join('\n')}\n`)
    setServer('SERVER=http://localhost:9090/update')
    if (!this.#isConnected) return { exitCode: 7, stderr: 'curl: (7) Failed to connect\n' }
    if (version === RELEASES.missing)
      return { exitCode: 22, stderr: 'curl: (22) The requested URL returned error: 404\n' }
    this.files.set(PAYLOAD, version)
    setServer(...(isLast ? ['SERVER=disabled'] : lines.filter((line) => line.startsWith('SERVER='))))

    // update_engine marks the running system as good, and writes the payload before it checks the signature.
    const other = this.#booted === 'USR-A' ? 'USR-B' : 'USR-A'
    this.#mark(this.#booted, '-S1', '-T0')
    this.#versions.set(other, version)
    if (version === RELEASES.unsigned) return failedWith('Error: update failed\n')

    this.#mark(other, '-S0', '-T1')
    this.operation = NEEDS_REBOOT
    this.files.set(REBOOT_REQUIRED, '')
    this.files.delete(PAYLOAD)
    if (this.rebootsAutomatically) this.start()
    return ''
  }

  #write(path: string, text: string): string {
    this.files.set(path, text)
    return ''
  }

  #remove(path: string): string {
    for (const file of this.files.keys())
      if (file === path || file.startsWith(`${path}/`)) this.files.delete(file)
    return ''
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
