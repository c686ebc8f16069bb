/**
 * A lab runs several machines on one host, which differ only in name and address. It cleans up when the process exits,
 * and several labs can run concurrently.
 */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Limits } from './cgroups.ts'
import { Disk } from './disk.ts'
import { type HostAccess, type InterfaceBytes, LabHost } from './host.ts'
import {
  bootMachine,
  DISK_PATH,
  type LabMachine,
  NSENTER_FLAGS,
  outerPids,
  SHARED_PATH,
} from './lab-machine.ts'
import { createLan, type Topology } from './network.ts'
import { onExit } from './on-exit.ts'
import { installProgram, type MusterProgram } from './program.ts'
import {
  identifyProcess,
  makeLabDirectory,
  type ProcessIdentity,
  removeLabDirectory,
  writeLabRecord,
} from './registry.ts'

export interface LabOptions {
  /** A short label for directory names. */
  readonly name: string
  readonly hosts: number
  /** The configuration that all hosts share. */
  readonly config: string
  readonly program: MusterProgram
  /** Returns a machine's host name. The default is `node-<index>`. */
  readonly hostName?: (index: number) => string
  readonly ownDirectories?: readonly string[]
  /** The size of each machine's disk, such as `8G`. */
  readonly diskSize?: string
  /** Runs on each machine after its first boot, and again after the boot that follows a wipe. */
  readonly provision?: ((host: LabHost) => Promise<void>) | undefined
  /** The network, which is destroyed with the lab. The default is a single switch. */
  readonly topology?: Topology
}

export interface Lab {
  readonly name: string
  readonly directory: string
  readonly hosts: readonly LabHost[]
  /** Adds a powered-on host without starting its daemon. */
  addHost(): Promise<LabHost>
  /** Shares a file with all hosts, and returns its path on them. */
  share(fileName: string, text: string): string
  /** Partitions the network, so that hosts in different groups cannot reach each other. */
  cut(...groups: readonly (readonly LabHost[])[]): Promise<void>
  cutOneWay(from: LabHost, to: LabHost): Promise<void>
  /** Limits the bandwidth of these hosts in both directions until they are powered off. */
  slow(hosts: readonly LabHost[], megabits: number): Promise<void>
  heal(): Promise<void>
  /** Gives the host CPU priority until it is powered off. */
  boostCpu(host: LabHost): void
  /** Limits the host's CPU time and memory until it is powered off. */
  limit(host: LabHost, limits: Limits): void
  /** Whether a power cut loses unsynced data. Without loop devices, it only kills the processes. */
  readonly losesUnsynced: boolean
  /** Cuts the power. The host loses its memory, /run and all unsynced writes. */
  powerOff(host: LabHost): Promise<void>
  /** Kills all remaining processes without losing unsynced writes, as at the end of a clean shutdown. */
  halt(host: LabHost): Promise<void>
  /**
   * Flushes the disk, so that the files that a test has written survive a power cut. The lab also flushes at power-on,
   * and before it starts the first daemon of each boot.
   */
  sync(host: LabHost): Promise<void>
  /** Blocks all disk writes for this long, and resolves when they resume. */
  stallDisk(host: LabHost, seconds: number): Promise<void>
  /** Powers the host on with a new boot ID, without starting its daemon. */
  powerOn(host: LabHost): Promise<void>
  /** Erases the disk of a powered-off host, except for the lab's own files. */
  wipe(host: LabHost): void
  /** Returns the command that opens a shell on the host. */
  enter(host: LabHost): string
  /** Keeps the lab running after this process exits. {@link cleanStale} with `alsoKept` removes it. */
  keep(): void
  /** Removes the machines, the network and the lab's directory. Calling it again has no effect. */
  destroy(): Promise<void>
}

/** The path of the configuration file on every host. */
export const CONFIG_PATH = `${SHARED_PATH}/muster.yaml`
export const STATE_PATH = `${DISK_PATH}/state`
const UP_ARGUMENTS: readonly string[] = ['--config', CONFIG_PATH, '--state', STATE_PATH]

export async function createLab(options: LabOptions): Promise<Lab> {
  const directory = makeLabDirectory(options.name)
  const shared = join(directory, 'shared')
  mkdirSync(shared)
  const program = installProgram(options.program, shared, SHARED_PATH)
  const hosts: LabHost[] = []
  const machines = new Map<number, LabMachine>()
  const disks = new Map<number, Disk | null>()
  const wiped = new Set<LabHost>()
  const hadDaemon = new WeakSet<LabMachine>()
  let topology: Topology | null = options.topology ?? null
  let over = false
  let added = options.hosts

  const destroyNow = (): void => {
    if (over) return
    over = true
    for (const machine of machines.values()) machine.killNow()
    topology?.unplugNow()
    removeLabDirectory(directory)
  }
  const forget = onExit(destroyNow)
  const destroy = async (): Promise<void> => {
    if (over) return
    await Promise.all([...machines.values()].map((machine) => machine.kill()))
    await topology?.unplugAll()
    removeLabDirectory(directory)
    // Set this last, so that destroyNow finishes an interrupted clean-up.
    over = true
    forget()
  }
  const note = (kept: boolean): void => {
    const pids = [...machines.values()].map((machine) => machine.pid)
    pids.push(...(topology?.pids() ?? []))
    const owner = identifyProcess(process.pid)
    if (owner === null) throw new Error('/proc is not mounted')
    const processes = pids.map(identifyProcess).filter((mark): mark is ProcessIdentity => mark !== null)
    writeLabRecord(directory, { name: options.name, owner, processes, kept })
  }

  const network = (): Topology => {
    if (topology === null) throw new Error('the lab has no network')
    return topology
  }
  const machineOf = (host: LabHost): LabMachine => {
    const machine = machines.get(host.index)
    if (machine === undefined) throw new Error(`${host.name} is powered off`)
    return machine
  }
  const boot = async (index: number, name: string): Promise<void> => {
    const machine = await bootMachine({
      hostName: name,
      directory: join(directory, `host-${index}`),
      shared,
      ownDirectories: options.ownDirectories ?? [],
    })
    machines.set(index, machine)
    await Promise.all([network().plug(index, machine.pid), sync({ index })])
    note(false)
  }
  const sync = async ({ index }: Pick<LabHost, 'index'>): Promise<void> => disks.get(index)?.sync()
  const halt = async (host: LabHost): Promise<void> => {
    const machine = machineOf(host)
    await network().unplug(host.index)
    await machine.kill()
    machines.delete(host.index)
    await host.kill9()
  }
  const share = (fileName: string, text: string): string => {
    writeFileSync(join(shared, fileName), text, { mode: 0o600 })
    return `${SHARED_PATH}/${fileName}`
  }
  const add = async (index: number): Promise<LabHost> => {
    const name = options.hostName?.(index) ?? `node-${index}`
    const home = join(directory, `host-${index}`)
    mkdirSync(home)
    disks.set(index, await Disk.create(home, options.diskSize))
    const place: HostAccess = {
      name,
      index,
      address: () => network().addressOf(index),
      logFile: `${home}.log`,
      stateDirectory: join(home, 'disk/state'),
      upArguments: UP_ARGUMENTS,
      wrapped: true,
      inside: (argv) => machineOf(host).inside(argv),
      beforeDaemon: async () => {
        if (!hadDaemon.has(machineOf(host))) await sync(host)
        hadDaemon.add(machineOf(host))
      },
      socket: () => machineOf(host).outside('/run/muster.sock'),
      outer: (inside) => outerPids(machineOf(host).pid, inside),
      bytes: () => interfaceBytes(machineOf(host).pid),
    }
    const host = new LabHost(place, program)
    await boot(index, name)
    await options.provision?.(host)
    return host
  }

  try {
    topology ??= await createLan()
    note(false)
    share('muster.yaml', options.config)
    const indices = Array.from({ length: options.hosts }, (_, i) => i + 1)
    const adding = indices.map(add)
    // If one machine fails, the others must finish booting before the lab can be removed.
    await Promise.allSettled(adding)
    hosts.push(...(await Promise.all(adding)))
  } catch (error) {
    await destroy()
    throw error
  }

  return {
    name: options.name,
    directory,
    hosts,
    share,
    destroy,
    addHost: async () => {
      added += 1
      const host = await add(added)
      hosts.push(host)
      hosts.sort((a, b) => a.index - b.index)
      return host
    },
    cut: (...groups) => network().cut(groups.map((group) => group.map((host) => host.index))),
    cutOneWay: (from, to) => network().cutOneWay(from.index, to.index),
    slow: async (slowed, megabits) => {
      for (const host of slowed) await network().slow(host.index, machineOf(host).pid, megabits)
    },
    heal: () => network().heal(),
    losesUnsynced: ![...disks.values()].includes(null),
    powerOff: async (host) => {
      const disk = disks.get(host.index)
      machineOf(host).freeze()
      // Stop the disk first. Killing the machine unmounts its overlays, which would sync the disk.
      await disk?.stop()
      await halt(host)
      await disk?.recover()
    },
    halt,
    sync,
    stallDisk: async (host, seconds) => {
      const disk = disks.get(host.index)
      if (!disk) throw new Error(`${host.name} has no disk of its own`)
      await disk.stall(seconds)
    },
    powerOn: async (host) => {
      await boot(host.index, host.name)
      if (wiped.delete(host)) await options.provision?.(host)
    },
    boostCpu: (host) => machineOf(host).boostCpu(),
    limit: (host, limits) => machineOf(host).limit(limits),
    wipe: (host) => {
      if (machines.has(host.index)) throw new Error(`${host.name} is powered on`)
      wiped.add(host)
      for (const part of ['disk', 'own']) {
        rmSync(join(directory, `host-${host.index}`, part), { recursive: true, force: true })
      }
    },
    enter: (host) => {
      const target = `--target ${machineOf(host).pid} ${NSENTER_FLAGS.join(' ')} --wd=/`
      return `nsenter ${target} -- env PATH=${SHARED_PATH}:$PATH bash`
    },
    keep: () => {
      forget()
      over = true
      for (const machine of machines.values()) machine.keep()
      network().keep()
      note(true)
    },
  }
}

/** Reads the byte counters of eth0 in the network namespace of `pid`. */
function interfaceBytes(pid: number): InterfaceBytes {
  const line = readFileSync(`/proc/${pid}/net/dev`, 'utf8')
    .split('\n')
    .find((text) => text.trim().startsWith('eth0:'))
  const fields = line?.split(':')[1]?.trim().split(/\s+/).map(Number) ?? []
  return { received: fields[0] ?? 0, sent: fields[8] ?? 0 }
}
