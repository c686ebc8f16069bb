/** The log of a run, with the seconds since its start. */
export class Transcript {
  readonly #lines: string[] = []
  readonly #onLine: (line: string) => void
  readonly #beganAt = performance.now()

  /** @param onLine is called with each new line */
  constructor(onLine: (line: string) => void) {
    this.#onLine = onLine
  }

  note(text: string): void {
    const line = `${((performance.now() - this.#beganAt) / 1_000).toFixed(0).padStart(4)} s  ${text}`
    this.#lines.push(line)
    this.#onLine(line)
  }

  toString(): string {
    return this.#lines.join('\n')
  }
}
