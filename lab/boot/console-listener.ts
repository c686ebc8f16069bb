import { until } from '../machines/until.ts'
import type { QemuMachine } from './qemu.ts'

/** Reads new console output. Unlike polling the status, this puts no load on the guest. */
export class ConsoleListener {
  readonly #machine: QemuMachine
  readonly #since: number
  readonly #timeoutMs: number

  constructor(machine: QemuMachine, timeoutMs: number) {
    this.#machine = machine
    this.#since = machine.console.length
    this.#timeoutMs = timeoutMs
  }

  get output(): string {
    return this.#machine.console.slice(this.#since)
  }

  async waitForOutput(words: RegExp): Promise<void> {
    const options = { timeoutMs: this.#timeoutMs, everyMs: 2_000 }
    await until(`${words} on the console`, () => words.test(this.output), options)
  }

  /**
   * Waits for the log event that ends a machine's rollout step. The problem code `os.halted` is not sufficient,
   * because the previous rollout's problem is logged again when it clears.
   */
  endOfRolloutStep(): Promise<void> {
    return this.waitForOutput(/"event":"os\.(landed|halted)"/)
  }
}
