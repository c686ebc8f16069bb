/**
 * Slows clocks with libfaketime. At a quarter of the clock speed, the CPU appears four times as fast. In real time,
 * three emulated servers on two cores take seconds to respond, and keep losing their leader and their leases.
 */
export class SlowTime {
  readonly #factor: number
  readonly #begun = Date.now()

  /** @param factor the number of real seconds per slowed second */
  constructor(factor: number) {
    this.#factor = factor
  }

  /** Wraps a command line to run with the slowed clock. */
  inside(argv: readonly string[]): readonly [string, ...string[]] {
    // The dynamic linker expands $LIB.
    const library = 'LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1'
    return ['env', library, `FAKETIME=+0 x${1 / this.#factor}`, 'FAKETIME_DISABLE_SHM=1', ...argv]
  }

  /** Converts real milliseconds to slowed milliseconds. */
  of(realMs: number): number {
    return Math.round(realMs / this.#factor)
  }

  /** The current slowed time. It initializes each guest's RTC, so that guests agree regardless of when they start. */
  get now(): Date {
    return new Date(this.#begun + this.of(Date.now() - this.#begun))
  }
}
