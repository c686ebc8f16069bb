/** The hosts of a nemesis run. An unexpected daemon exit always fails the run. */
import { existsSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import type { LabHost } from '../machines/host.ts'
import { type Lab, STATE_PATH } from '../machines/lab.ts'
import { DISK_PATH } from '../machines/lab-machine.ts'
import type { Clock } from './clock.ts'

/** Just enough space for two preallocated segments of etcd's WAL and its database. */
const SMALL_DISK_BYTES = 384 * 1024 * 1024
const IMAGE = 'state.img'
const DISK_FULL_AT_START = /cannot (create|use) the state directory [^:]*: ENOSPC/

export interface NemesisHostsOptions {
  readonly lab: Lab
  /** The host whose state is on a separate file system, which can be filled without affecting other disks. */
  readonly smallDisk: LabHost
  /** Null if clocks cannot be changed. */
  readonly clock: Clock | null
}

export class NemesisHosts {
  readonly lab: Lab
  readonly smallDisk: LabHost
  readonly clock: Clock | null
  readonly #shouldRun = new Set<LabHost>()
  readonly #ended: string[] = []

  constructor({ lab, smallDisk, clock }: NemesisHostsOptions) {
    this.lab = lab
    this.smallDisk = smallDisk
    this.clock = clock
  }

  get hosts(): readonly LabHost[] {
    return this.lab.hosts
  }

  /** The hosts whose daemon exited unexpectedly. */
  get ended(): readonly string[] {
    return this.#ended
  }

  async start(host: LabHost): Promise<void> {
    if (host === this.smallDisk) await this.#mount()
    await host.startDaemon(host === this.clock?.host ? { env: this.clock.env } : {})
    this.#shouldRun.add(host)
  }

  async kill(host: LabHost): Promise<void> {
    this.#shouldRun.delete(host)
    await host.kill9()
  }

  async powerOff(host: LabHost): Promise<void> {
    this.#shouldRun.delete(host)
    await this.lab.powerOff(host)
  }

  async powerOn(host: LabHost): Promise<void> {
    await this.lab.powerOn(host)
    await this.start(host)
  }

  /** Erases the state of a powered-off host. */
  wipe(host: LabHost): void {
    rmSync(host.access.stateDirectory, { recursive: true, force: true })
    if (host === this.smallDisk) rmSync(this.#image(), { force: true })
  }

  /**
   * Restarts daemons that exited by themselves, which fails the run. One exit is allowed: a new node cannot
   * start on a full disk, and its service manager retries until there is space.
   */
  async restartExited(): Promise<void> {
    for (const host of [...this.#shouldRun]) {
      if (host.running) continue
      const logTail = host.log().trimEnd().split('\n').slice(-3).join(' ⏎ ')
      if (!DISK_FULL_AT_START.test(logTail)) this.#ended.push(`${host.name}: ${logTail}`)
      await this.start(host)
    }
  }

  async #mount(): Promise<void> {
    const host = this.smallDisk
    const inside = `${DISK_PATH}/${IMAGE}`
    if (!existsSync(this.#image())) {
      await run(host, ['truncate', `--size=${SMALL_DISK_BYTES}`, inside])
      await run(host, ['mkfs.ext4', '-q', '-F', '-m', '0', inside])
    }
    const { exitCode } = await host.exec(['mountpoint', '--quiet', STATE_PATH])
    if (exitCode === 0) return
    await run(host, ['mkdir', '--parents', STATE_PATH])
    await run(host, ['mount', '-o', 'loop', inside, STATE_PATH])
  }

  #image(): string {
    return join(this.smallDisk.access.stateDirectory, '..', IMAGE)
  }
}

/** @throws with the command's stderr */
export async function run(host: LabHost, argv: readonly string[]): Promise<string> {
  const { stdout, stderr, exitCode } = await host.exec(argv)
  if (exitCode !== 0) throw new Error(`${argv.join(' ')} on ${host.name}: ${stderr.trim()}`)
  return stdout
}
