import { until } from '../machines/until.ts'
import type { QemuMachine } from './qemu.ts'

/** What a machine's console says from now on. Reading it costs the machine nothing, unlike a question. */
export class ConsoleListener {
  readonly #machine: QemuMachine
  readonly #since: number
  readonly #timeoutMs: number

  constructor(machine: QemuMachine, timeoutMs: number) {
    this.#machine = machine
    this.#since = machine.console.length
    this.#timeoutMs = timeoutMs
  }

  get said(): string {
    return this.#machine.console.slice(this.#since)
  }

  async hear(words: RegExp): Promise<void> {
    const options = { timeoutMs: this.#timeoutMs, everyMs: 2_000 }
    await until(`${words} on the console`, () => words.test(this.said), options)
  }

  /**
   * A machine lands on the new image or the old one, unless the leader halts the rollout before. The problem
   * `os.halted` will not do: that of the rollout before is named once more when it goes.
   */
  endOfTurn(): Promise<void> {
    return this.hear(/"event":"os\.(landed|halted)"/)
  }
}
