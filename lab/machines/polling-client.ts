/** A client that polls a URL and records the failed requests. */
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'

/** This script prints one line per request, with the time at which it ended and whether it succeeded. */
const LOOP = `while :; do
  if curl --silent --insecure --fail --output /dev/null --max-time "$1" "$0"; then said=yes; else said=no; fi
  echo "$(date +%s%3N) $said" || exit
  sleep "$2"
done`

/** The request timeout and the pause between requests, in seconds. */
interface PollingPace {
  readonly timeoutS: number
  readonly pauseS: number
}
const QUICK: PollingPace = { timeoutS: 2, pauseS: 0.1 }
/** For emulated machines, which respond slowly. */
export const SLOW: PollingPace = { timeoutS: 10, pauseS: 5 }

export interface PollingStats {
  readonly asked: number
  readonly failed: number
  /** The longest time between two successful requests. */
  readonly longestGapMs: number
}

export class PollingClient implements AsyncDisposable {
  readonly #process: ChildProcess
  #since: { at: number; isAnswered: boolean }[] = []

  /** @param inside wraps a command line to run on the client's machine */
  constructor(
    url: string,
    inside: (argv: readonly string[]) => readonly [string, ...string[]],
    { timeoutS, pauseS } = QUICK,
  ) {
    const [program, ...args] = inside(['sh', '-c', LOOP, url, String(timeoutS), String(pauseS)])
    this.#process = spawn(program, args, { stdio: ['ignore', 'pipe', 'ignore'] })
    const { stdout } = this.#process
    if (stdout === null) throw new Error('it has no output')
    createInterface({ input: stdout }).on('line', (line) => {
      const [at, output] = line.split(' ')
      this.#since.push({ at: Number(at), isAnswered: output === 'yes' })
    })
  }

  /** The number of consecutive successes up to now. */
  get consecutiveSuccesses(): number {
    const failed = this.#since.findLastIndex(({ isAnswered }) => !isAnswered)
    return this.#since.length - 1 - failed
  }

  resetStats(): void {
    this.#since = this.#since.slice(-1)
  }

  get answers(): PollingStats {
    const answered = this.#since.filter(({ isAnswered }) => isAnswered).map(({ at }) => at)
    const gaps = answered.slice(1).map((at, i) => at - (answered[i] ?? at))
    return {
      asked: this.#since.length,
      failed: this.#since.length - answered.length,
      longestGapMs: Math.max(0, ...gaps),
    }
  }

  /** One timestamped line for each failed request. */
  get failures(): readonly string[] {
    return this.#since
      .filter(({ isAnswered }) => !isAnswered)
      .map(({ at }) => `${new Date(at).toISOString().slice(0, -1)} no answer`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#process.exitCode !== null || this.#process.signalCode !== null) return
    const ended = once(this.#process, 'exit')
    // The shell loop exits when it next writes to the closed pipe.
    this.#process.kill('SIGKILL')
    await ended
  }
}
