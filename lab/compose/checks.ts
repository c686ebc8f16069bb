/** Prints one line for each check, and then the totals. */
import { errorText } from '../../src/core/base/error-text.ts'

export class Checks {
  #passed = 0
  #failed = 0

  /** A check fails if it throws or returns false. A returned string is printed. @returns whether it passed */
  async check(name: string, probe: () => Promise<unknown>): Promise<boolean> {
    const start = performance.now()
    try {
      const seen = await probe()
      const holds = seen !== false
      this.#print(holds ? 'ok' : 'FAILED', name, typeof seen === 'string' ? seen : null, start)
      return holds
    } catch (error) {
      this.#print('FAILED', name, errorText(error), start)
      return false
    }
  }

  #print(verdict: 'ok' | 'FAILED', name: string, seen: string | null, start: number): void {
    if (verdict === 'ok') this.#passed += 1
    else this.#failed += 1
    const time = ((performance.now() - start) / 1_000).toFixed(1)
    process.stdout.write(`${verdict.padEnd(6)}  ${name}${seen === null ? '' : `: ${seen}`}  (${time} s)\n`)
  }

  /** Prints the totals, and returns whether all checks passed. */
  end(): boolean {
    process.stdout.write(`\n${this.#passed} passed, ${this.#failed} failed\n`)
    return this.#failed === 0
  }
}
