/** The simulated environment of encrypted disks: virtual time, machines, their LUKS2 headers, and cluster membership. */
import { AsyncLocalStorage } from 'node:async_hooks'
import { setImmediate } from 'node:timers/promises'
import type { DepartedMember } from '../../src/core/plan/plan.ts'
import type { EncryptedDisk } from '../../src/features/disk-encryption/encrypted-disk.ts'
import { encryptedDiskPaths } from '../../src/host/os/encrypted-layout/paths.ts'
import { createQueue } from '../engine/queue.ts'
import type { Random } from '../engine/random.ts'

export const DISK_PATHS = encryptedDiskPaths('/simulated')
export const TANG = 'http://tang.invalid'

/** The part of the plan that disk encryption reads. The main simulator tests how machines agree on it. */
export interface Membership {
  readonly members: readonly { readonly id: string }[]
  readonly departed: readonly { readonly id: string; readonly why: DepartedMember['why'] }[]
  readonly act: { readonly kind: 'remove'; readonly node: string } | null
}

export interface Token {
  readonly type: string
  readonly keyslots: readonly string[]
  readonly passphrase?: string
  readonly jwe?: string
}

/** A symbolic JWE. Only `server` can decrypt it, and only while that server has `secret`. */
export interface Sealed {
  readonly server: string
  readonly secret: string
  readonly passphrase: string
}

/** The machine on which the calling production code runs. */
export const running = new AsyncLocalStorage<Machine>()

export class Machine {
  readonly world: World
  readonly id: string
  readonly lan: number
  /** The passphrase of each LUKS2 key slot. */
  readonly slots = new Map<string, string>()
  readonly tokens = new Map<number, Token>()
  readonly directories = new Map<string, Map<string, string>>()
  readonly faults = new Set<'lan' | 'mesh' | 'hung-rpc' | 'full-disk' | 'full-header' | 'broken-config'>()
  isOn = false
  /** Null while the machine is off or locked. */
  daemon: EncryptedDisk | null = null
  /** The membership that this machine knows, which may be outdated. */
  plan: Membership = { members: [], departed: [], act: null }
  hasEverLeft = false
  usesTang = false
  writesUntilPowerCut = Number.POSITIVE_INFINITY
  wallOffset = 0
  monotonicOffset = 0
  #boot = 0

  constructor(world: World, id: string, lan: number) {
    this.world = world
    this.id = id
    this.lan = lan
  }

  directory(path: string): Map<string, string> {
    const files = this.directories.get(path) ?? new Map<string, string>()
    this.directories.set(path, files)
    return files
  }

  hasSecret(secret: string): boolean {
    return [...this.directory(DISK_PATHS.tang).values()].includes(secret)
  }

  /** Whether an unlock server is reachable. A member serves its keys even while its own disk is locked. */
  reaches(server: string): boolean {
    if (this.faults.has('lan')) return false
    if (server === TANG) return this.world.isTangUp
    const other = this.world.machine(server)
    return other.isOn && other.lan === this.lan && !other.faults.has('lan')
  }

  canDecrypt({ server, secret }: Sealed): boolean {
    return this.reaches(server) && (server === TANG || this.world.machine(server).hasSecret(secret))
  }

  get isConnected(): boolean {
    return this.daemon !== null && !this.faults.has('mesh')
  }

  powerOff(): void {
    this.world.log(this.id, 'power cut')
    this.isOn = false
    this.daemon = null
    this.#boot += 1
  }

  /** Resolves early on abort. Never resolves after a power cut, which is how the machine's code stops. */
  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    const boot = this.#boot
    return new Promise((resolve) => {
      const wake = (): void => {
        signal?.removeEventListener('abort', wake)
        if (this.isOn && boot === this.#boot) resolve()
      }
      signal?.addEventListener('abort', wake)
      this.world.after(signal?.aborted ? 0 : ms, wake)
    })
  }
}

export class World {
  now = 0
  plan: Membership = { members: [], departed: [], act: null }
  isTangUp = true
  /** The response time of the unencrypted member, which prolongs every check. */
  slowResponseMs = 0
  /** Counts key rotations of the external Tang server, which keeps its old keys. */
  tangKey = 0
  violation: string | null = null
  readonly machines: Machine[] = []
  readonly random: Random
  readonly trace: string[] = []
  readonly events = new Set<string>()
  readonly #queue = createQueue()

  constructor(random: Random) {
    this.random = random
  }

  machine(id: string): Machine {
    const found = this.machines.find((machine) => machine.id === id)
    if (found === undefined) throw new Error(`unknown machine ${id}`)
    return found
  }

  get members(): Machine[] {
    return this.machines.filter(({ id }) => this.plan.members.some((member) => member.id === id))
  }

  whyLeft(id: string): DepartedMember['why'] | undefined {
    return this.plan.departed.find((left) => left.id === id)?.why
  }

  log(id: string, event: string, detail = ''): void {
    this.events.add(event)
    if (this.violation === null) this.trace.push(`${(this.now / 1_000).toFixed(1)} ${id} ${event} ${detail}`)
  }

  require(holds: boolean, otherwise: string): void {
    if (!holds) this.violation ??= otherwise
  }

  after(ms: number, run: () => void): void {
    this.#queue.add(this.now + ms, run)
  }

  async run(ms: number): Promise<void> {
    const end = this.now + ms
    // Each turn of the event loop settles all promises that the previous event resolved.
    for (await setImmediate(); this.violation === null && this.#queue.nextAt() <= end; await setImmediate()) {
      this.now = this.#queue.nextAt()
      this.#queue.take()?.()
    }
    this.now = end
  }
}
