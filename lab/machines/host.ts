/** One host of a lab: a namespace or a loopback address. */
import { type ChildProcess, spawn } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { execa } from 'execa'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { getJson } from './api.ts'
import { childrenOf, signal } from './lab-machine.ts'
import type { MusterProgram } from './program.ts'
import { until } from './until.ts'

/** The operations that differ between namespace and loopback labs. */
export interface HostAccess {
  readonly name: string
  /** The host's number, starting at 1. */
  readonly index: number
  /** The host's current address on the lab's network. */
  address(): string
  /** The file on the test host that receives the daemon's stdout and stderr. */
  readonly logFile: string
  /** The path of the state directory on the test host. */
  readonly stateDirectory: string
  readonly upArguments: readonly string[]
  /** Wraps a command line to run on the host. */
  inside(argv: readonly string[]): readonly [string, ...string[]]
  /** Whether `inside` runs the command as the child of a wrapper process. */
  readonly wrapped: boolean
  beforeDaemon?(): Promise<void>
  /** The path of the daemon's API socket on the test host. */
  socket(): string
  /** Translates PIDs in the machine's namespace to PIDs on the test host. */
  outer(inside: ReadonlySet<number>): number[]
  /** Returns the traffic counters, or null if the host has no network interface of its own. */
  bytes(): InterfaceBytes | null
}

export interface InterfaceBytes {
  readonly received: number
  readonly sent: number
}

export interface ExecResult {
  readonly stdout: string
  readonly stderr: string
  /** -1 if killed by a signal, 124 after a timeout. */
  readonly exitCode: number
}

/** @throws with the command's output if it fails */
export async function succeeded(running: Promise<ExecResult>): Promise<ExecResult> {
  const result = await running
  if (result.exitCode !== 0)
    throw new Error(`exit code ${result.exitCode}: ${result.stdout}\n${result.stderr}`)
  return result
}

export const outputOf = async (running: Promise<ExecResult>): Promise<string> =>
  (await succeeded(running)).stdout.trim()

export interface ExecOptions {
  readonly input?: string
  readonly env?: Readonly<Record<string, string>>
  readonly timeoutMs?: number
}

export interface StartOptions {
  /** Replaces the default arguments of `muster up`. */
  readonly upArguments?: readonly string[]
  readonly env?: Readonly<Record<string, string>>
}

interface RunningDaemon {
  readonly process: ChildProcess
  /** The PID on the test host. */
  readonly pid: number
  readonly ended: Promise<number>
}

/** The complete environment of daemons and commands, which inherit nothing from the test process. */
const ENVIRONMENT: Readonly<Record<string, string>> = {
  PATH: '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin',
  HOME: '/root',
  // Without this override, a daemon in a loopback lab could power off the test host.
  MUSTER_POWEROFF: '/bin/false',
  // Earlier releases and the sources have no packaged code cache.
  ...(process.env.NODE_COMPILE_CACHE === undefined
    ? {}
    : { NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE }),
}

export class LabHost {
  readonly name: string
  readonly index: number
  readonly access: HostAccess
  #program: MusterProgram
  #daemon: RunningDaemon | null = null

  constructor(place: HostAccess, program: MusterProgram) {
    this.name = place.name
    this.index = place.index
    this.access = place
    this.#program = program
  }

  get address(): string {
    return this.access.address()
  }

  /** Runs a command on the host. A non-zero exit code is returned instead of thrown. */
  async exec(argv: readonly string[], options: ExecOptions = {}): Promise<ExecResult> {
    // Enforce the timeout inside the machine, because killing `nsenter` would leave the command running.
    const limit = ['timeout', '--kill-after=2', String((options.timeoutMs ?? 120_000) / 1_000)]
    const [file, ...args] = this.access.inside([...limit, ...argv])
    const result = await execa(file, args, {
      reject: false,
      extendEnv: false,
      env: { ...ENVIRONMENT, ...options.env },
      ...(options.input === undefined ? { stdin: 'ignore' as const } : { input: options.input }),
    })
    return { stdout: result.stdout, stderr: result.stderr, exitCode: result.exitCode ?? -1 }
  }

  get program(): MusterProgram {
    return this.#program
  }

  /** Switches to another muster release for the next daemon and all later commands. */
  install(program: MusterProgram): void {
    this.#program = program
  }

  muster(args: readonly string[], options: ExecOptions = {}): Promise<ExecResult> {
    return this.exec([...this.#program.argv, ...args], options)
  }

  /** Starts a background process, which is killed with the machine at the latest. */
  spawn(argv: readonly string[]): ChildProcess {
    const [file, ...args] = this.access.inside(argv)
    return spawn(file, args, { stdio: 'ignore', detached: true, env: ENVIRONMENT })
  }

  /** Starts `muster up`, and returns as soon as the process exists, without waiting for readiness. */
  async startDaemon(options: StartOptions = {}): Promise<void> {
    await this.access.beforeDaemon?.()
    if (this.#daemon !== null) throw new Error(`the daemon of ${this.name} runs already`)
    const up = options.upArguments ?? this.access.upArguments
    const [file, ...args] = this.access.inside([...this.#program.argv, 'up', ...up])
    const log = openSync(this.access.logFile, 'a')
    const child = spawn(file, args, {
      stdio: ['ignore', log, log],
      detached: true,
      env: { ...ENVIRONMENT, NODE_ENV: 'production', ...options.env },
    })
    closeSync(log)
    const ended = new Promise<number>((resolve) => {
      child.once('error', () => resolve(-1))
      child.once('exit', (code) => resolve(code ?? -1))
    })
    const outer = child.pid
    if (outer === undefined) throw new Error(`cannot start the daemon of ${this.name}`)
    const pid = this.access.wrapped
      ? await until(`a daemon process on ${this.name}`, () => childrenOf(outer)[0] ?? hasEnded(child), {
          timeoutMs: 60_000,
          everyMs: 2,
        })
      : outer
    if (pid === true) {
      throw new Error(
        `the daemon of ${this.name} ended at once (${child.exitCode}):\n${this.log().slice(-2_000)}`,
      )
    }
    child.unref()
    const daemon: RunningDaemon = { process: child, pid, ended }
    this.#daemon = daemon
    void ended.then(() => {
      if (this.#daemon === daemon) this.#daemon = null
    })
  }

  /** Runs `muster up` until it exits, for starts that must fail. */
  async up(options: StartOptions & { readonly timeoutMs?: number } = {}): Promise<ExecResult> {
    const up = options.upArguments ?? this.access.upArguments
    return this.muster(['up', ...up], {
      ...(options.env === undefined ? {} : { env: options.env }),
      timeoutMs: options.timeoutMs ?? 60_000,
    })
  }

  get running(): boolean {
    return this.#daemon !== null
  }

  get daemonPid(): number | null {
    return this.#daemon?.pid ?? null
  }

  async stop(): Promise<void> {
    await this.#end('SIGTERM')
  }

  /** Kills only the daemon. Its child processes keep running, as they would without a service manager. */
  async kill9(): Promise<void> {
    await this.#end('SIGKILL')
  }

  pause(): void {
    if (this.#daemon !== null) signal(this.#daemon.pid, 'SIGSTOP')
  }

  resume(): void {
    if (this.#daemon !== null) signal(this.#daemon.pid, 'SIGCONT')
  }

  /** Returns the daemon's status, or null if the daemon does not respond. */
  async status(): Promise<StatusDocument | null> {
    if (this.#daemon === null) return null
    return (await getJson(this.access.socket(), '/v1/status').catch(() => null)) as StatusDocument | null
  }

  /** Waits for a matching status. The timeout error shows the last status. */
  async untilStatus(
    what: string,
    want: (status: StatusDocument) => boolean,
    timeoutMs = 180_000,
  ): Promise<StatusDocument> {
    let last: StatusDocument | null = null
    return until(
      `${this.name}: ${what}`,
      async () => {
        last = await this.status()
        return last !== null && want(last) ? last : null
      },
      {
        timeoutMs,
        everyMs: 150,
        describe: () =>
          `${JSON.stringify(last, null, 1)}\nlog:\n${this.log().split('\n').slice(-30).join('\n')}`,
      },
    )
  }

  /** Returns the daemon's log, including earlier runs. */
  log(): string {
    try {
      return readFileSync(this.access.logFile, 'utf8')
    } catch {
      return ''
    }
  }

  bytes(): InterfaceBytes | null {
    return this.access.bytes()
  }

  /** Finds the machine's processes with this name, and returns their PIDs on the test host. */
  async processes(name: string): Promise<number[]> {
    const { stdout } = await this.exec(['pgrep', '--exact', name])
    const inside = new Set(stdout.split('\n').filter(Boolean).map(Number))
    return inside.size === 0 ? [] : this.access.outer(inside)
  }

  async #end(name: NodeJS.Signals): Promise<void> {
    const daemon = this.#daemon
    if (daemon === null) return
    // Keeps this process alive until the daemon has exited.
    daemon.process.ref()
    signal(daemon.pid, name)
    await daemon.ended
    if (this.#daemon === daemon) this.#daemon = null
  }
}

/** Translates a path on a running machine to a path on the test host. */
export const pathOn = (host: LabHost, path: string): string =>
  host.access.socket().replace('/run/muster.sock', path)

function hasEnded(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null
}
