/**
 * Makes the wall clock of one host's daemon jump, using libfaketime with an offset in a shared file. The monotonic
 * clock stays correct, as when an administrator sets the time. etcd is unaffected, because it does not inherit the
 * daemon's environment.
 */
import { existsSync, renameSync } from 'node:fs'
import { request } from 'node:http'
import { join } from 'node:path'
import type { LabHost } from '../machines/host.ts'
import type { Lab } from '../machines/lab.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import { until } from '../machines/until.ts'

const LIBRARIES = ['x86_64-linux-gnu', 'aarch64-linux-gnu'].map(
  (triplet) => `/usr/lib/${triplet}/faketime/libfaketime.so.1`,
)
/** The clock offsets in seconds: one hour ahead, one hour behind, and correct. */
export const OFFSETS = [3_600, -3_600, 0] as const
export type Offset = (typeof OFFSETS)[number]

/** The tolerance, which allows for the daemon's response time and for libfaketime to reread its file. */
const NEAR_MS = 60_000
const TIMEOUT_MS = 60_000

export class Clock {
  readonly #lab: Lab
  readonly #host: LabHost
  readonly #library: string
  #offset: Offset = 0

  private constructor(lab: Lab, host: LabHost, library: string) {
    this.#lab = lab
    this.#host = host
    this.#library = library
    this.#write(0)
  }

  /** Null if libfaketime is not installed. */
  static of(lab: Lab, host: LabHost): Clock | null {
    const library = LIBRARIES.find((path) => existsSync(path))
    return library === undefined ? null : new Clock(lab, host, library)
  }

  get host(): LabHost {
    return this.#host
  }

  get offset(): Offset {
    return this.#offset
  }

  get env(): Readonly<Record<string, string>> {
    return {
      LD_PRELOAD: this.#library,
      FAKETIME_TIMESTAMP_FILE: `${SHARED_PATH}/clock`,
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
      FAKETIME_DISABLE_SHM: '1',
      FAKETIME_CACHE_DURATION: '1',
    }
  }

  /** Sets the offset, and waits until the daemon reports the new time. */
  async set(offset: Offset): Promise<void> {
    this.#write(offset)
    await until(
      `the clock of ${this.#host.name} at ${offset} s`,
      async () => {
        const reported = await dateOf(this.#host)
        return Math.abs(reported - Date.now() - offset * 1_000) < NEAR_MS
      },
      { timeoutMs: TIMEOUT_MS },
    )
  }

  /** Writes the offset atomically, because a daemon that read half a line would stop. */
  #write(offset: Offset): void {
    this.#offset = offset
    this.#lab.share('clock.next', `${offset < 0 ? '' : '+'}${offset}\n`)
    renameSync(join(this.#lab.directory, 'shared/clock.next'), join(this.#lab.directory, 'shared/clock'))
  }
}

/** Reads the daemon's wall clock from an HTTP Date header, as Unix time in milliseconds. */
function dateOf(host: LabHost): Promise<number> {
  return new Promise((resolve, reject) => {
    const options = { socketPath: host.access.socket(), path: '/v1/status', timeout: 2_000, agent: false }
    const call = request(options, (answer) => {
      answer.resume()
      resolve(Date.parse(answer.headers.date ?? ''))
    })
    call.on('timeout', () => call.destroy(new Error('no answer')))
    call.on('error', reject)
    call.end()
  })
}
