/**
 * A lab that needs no root: every host is a loopback address. Without mesh interface and multicast, hosts
 * find each other as static peers, and the network cannot be partitioned.
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type HostAccess, LabHost } from './host.ts'
import { signal } from './lab-machine.ts'
import { onExit } from './on-exit.ts'
import { installProgram, type MusterProgram } from './program.ts'
import {
  identifyProcess,
  makeLabDirectory,
  processesMatching,
  removeLabDirectory,
  writeLabRecord,
} from './registry.ts'
import { until } from './until.ts'

export interface LoopbackLab {
  readonly directory: string
  readonly hosts: readonly LabHost[]
  killAll(host: LabHost): Promise<void>
  /** Command line that shows the host's status. */
  enter(host: LabHost): string
  keep(): void
  destroy(): Promise<void>
}

/** Returns a host's loopback address. `index` must be between 1 and 254. */
export const loopbackAddress = (index: number): string => `127.77.0.${index}`

export function createLoopbackLab(options: {
  readonly name: string
  readonly hosts: number
  readonly config: string
  readonly program: MusterProgram
}): LoopbackLab {
  const directory = makeLabDirectory(options.name)
  const config = join(directory, 'muster.yaml')
  writeFileSync(config, options.config, { mode: 0o600 })
  const program = installProgram(options.program, directory, directory)
  let over = false

  const makeHost = (index: number): LabHost => {
    const home = join(directory, `host-${index}`)
    mkdirSync(home)
    const place: HostAccess = {
      name: `node-${index}`,
      index,
      address: () => loopbackAddress(index),
      logFile: join(home, 'daemon.log'),
      stateDirectory: join(home, 'state'),
      upArguments: [
        ...['--config', config, '--state', join(home, 'state'), '--socket', join(home, 'muster.sock')],
        ...['--listen', loopbackAddress(index)],
      ],
      wrapped: false,
      inside: ([file, ...args]) => {
        if (file === undefined) throw new Error('no command')
        return [file, ...args]
      },
      socket: () => join(home, 'muster.sock'),
      outer: (inside) => [...inside],
      bytes: () => null,
    }
    return new LabHost(place, program)
  }
  const hosts = Array.from({ length: options.hosts }, (_, i) => makeHost(i + 1))

  const destroyNow = (): void => {
    if (over) return
    over = true
    killAllNow(`${directory}/`)
    removeLabDirectory(directory)
  }
  const forget = onExit(destroyNow)
  const note = (kept: boolean): void => {
    const owner = identifyProcess(process.pid)
    if (owner === null) throw new Error('/proc is not mounted')
    // A later clean-up finds processes by the lab's directory in their command lines.
    writeLabRecord(directory, { name: options.name, owner, processes: [], kept })
  }
  note(false)

  return {
    directory,
    hosts,
    killAll,
    enter: (host) => `${directory}/muster status --socket ${host.access.socket()}`,
    keep: () => {
      note(true)
      forget()
      over = true
    },
    destroy: async () => {
      if (over) return
      await Promise.all(hosts.map(killAll))
      killAllNow(`${directory}/`)
      removeLabDirectory(directory)
      // Set this last, so that destroyNow finishes an interrupted clean-up.
      over = true
      forget()
    },
  }
}

/** Kills the processes whose command line contains `path`, and returns their number. */
function killProcesses(path: string): number {
  const pids = processesMatching(path)
  for (const pid of pids) signal(pid, 'SIGKILL')
  return pids.length
}

/** Kills matching processes synchronously, for exit handlers. It repeats, because a process may have just forked. */
function killAllNow(path: string): void {
  for (let round = 0; round < 100; round++) {
    if (killProcesses(path) === 0) return
  }
}

/** Kills the daemon and its children, which it finds by the state directory in their command lines. */
async function killAll(host: LabHost): Promise<void> {
  const isOver = (): boolean => killProcesses(host.access.stateDirectory) === 0
  await until(`the end of ${host.name}'s processes`, isOver, { everyMs: 20 })
  await host.kill9()
}
