/**
 * Time dilation, by libfaketime: a program whose clocks run at a quarter of their speed has a computer four
 * times as fast. In real time, three emulated servers on two cores answer each other after seconds, and lose
 * their leader and their leases again and again.
 */
export class SlowTime {
  readonly #factor: number
  readonly #begun = Date.now()

  /** @param factor real seconds in one of its own */
  constructor(factor: number) {
    this.#factor = factor
  }

  /** Wraps a command line to run in this time. */
  inside(argv: readonly string[]): readonly [string, ...string[]] {
    // The dynamic linker knows $LIB.
    const library = 'LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1'
    return ['env', library, `FAKETIME=+0 x${1 / this.#factor}`, 'FAKETIME_DISABLE_SHM=1', ...argv]
  }

  /** Converts real milliseconds to slowed milliseconds. */
  of(realMs: number): number {
    return Math.round(realMs / this.#factor)
  }

  /** For the clock of a machine that is switched on later than the others. */
  get now(): Date {
    return new Date(this.#begun + this.of(Date.now() - this.#begun))
  }
}
