/** Runs Debian's etcd for a fake, as a child process that exits even if its parent gets SIGKILL. */
import { type ChildProcess, spawn } from 'node:child_process'
import { scaled } from './build-info.ts'

const ETCD = '/usr/bin/etcd'

const COMMON = [
  '--snapshot-count=10000',
  // k3s uses 500 ms and 5 s. The lower bounds allow for a busy host.
  `--heartbeat-interval=${Math.max(100, scaled(500))}`,
  `--election-timeout=${Math.max(1_000, scaled(5_000))}`,
  '--logger=zap',
  '--log-outputs=stderr',
  '--log-level=warn',
]

export class EtcdProcess {
  readonly #child: ChildProcess
  #last = ''
  #isRemoved = false
  #isEnding = false

  /** @param onRemoved called when the cluster has permanently removed this member */
  constructor(args: readonly string[], onRemoved: () => void, onFailure: () => void) {
    this.#child = spawn('setpriv', ['--pdeathsig', 'KILL', '--', ETCD, ...args, ...COMMON], {
      stdio: ['ignore', 'ignore', 'pipe'],
      env: {
        PATH: process.env.PATH,
        ...(process.arch.startsWith('arm') ? { ETCD_UNSUPPORTED_ARCH: process.arch } : {}),
      },
    })
    this.#child.stderr?.on('data', (chunk: Buffer) => {
      process.stderr.write(chunk)
      this.#last = (this.#last + chunk.toString()).slice(-4_000)
      // Detect the removal in the log, because etcd 3.4 panics on a status request while it leaves.
      this.#isRemoved ||= /member has been permanently removed|removed from the cluster/.test(this.#last)
    })
    // Unlike `exit`, the `close` event fires only after all output has been read.
    this.#child.once('close', () => {
      if (this.#isEnding) return
      if (this.#isRemoved) onRemoved()
      else onFailure()
    })
  }

  get isRunning(): boolean {
    return this.#child.exitCode === null && this.#child.signalCode === null
  }

  async end(): Promise<void> {
    this.#isEnding = true
    if (!this.isRunning) return
    const gone = new Promise((resolve) => this.#child.once('exit', resolve))
    this.#child.kill('SIGTERM')
    await gone
  }
}
