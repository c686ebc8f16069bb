/** Labs for benchmarks. */

import { rm } from 'node:fs/promises'
import { isKubernetes } from '../../src/core/base/settings.ts'
import { type ConfigurationOptions, configuration, newToken } from '../machines/configuration.ts'
import type { StartOptions } from '../machines/host.ts'
import { createLab, type Lab } from '../machines/lab.ts'
import type { MusterProgram } from '../machines/program.ts'
import { PREVIOUS_RELEASE, release } from '../machines/released.ts'
import { isReady } from '../machines/view.ts'
import { StatusWatch } from '../machines/watch.ts'

/** Skips the fixed wait for further machines, so that a benchmark measures only the work of forming a cluster. */
export const SHORT_SETTLE = { settle: '2s' }

export interface Bench {
  readonly program: MusterProgram
  readonly runs: number
  readonly idleSeconds: number
  readonly soakMinutes: number
  /** Prints a progress message on stderr. */
  say(line: string): void
}

export interface Setting {
  readonly lab: Lab
  readonly watch: StatusWatch
}

/** Calls `use` before any daemon starts. */
export async function withLab<T>(
  bench: Pick<Bench, 'program'>,
  hosts: number,
  distribution: ConfigurationOptions['distribution'],
  use: (setting: Setting) => Promise<T>,
  options: Omit<ConfigurationOptions, 'token' | 'distribution'> = {},
): Promise<T> {
  const token = await newToken(bench.program, hosts, 'bench')
  const common = { token, distribution, ...options }
  const lab = await createLab({
    name: 'bench',
    hosts,
    config: configuration(common),
    program: bench.program,
    // k3s and k0s write to fixed paths, so each machine needs its own copy of these directories.
    ownDirectories: isKubernetes(distribution) ? ['/etc', '/var/lib', '/var/log'] : [],
  })
  // Poll less often in large labs, because each status request costs CPU time.
  const watch = new StatusWatch(() => lab.hosts, hosts > 5 || isKubernetes(distribution) ? 400 : 100)
  try {
    return await use({ lab, watch })
  } finally {
    watch.stop()
    await lab.destroy()
  }
}

/** The watch's clock starts just before the first daemon. */
export async function startAll(
  { lab, watch }: Setting,
  hosts = lab.hosts,
  options: StartOptions = {},
): Promise<void> {
  watch.start()
  for (const host of hosts) await host.startDaemon(options)
}

export async function withPreviousRelease<T>(use: (program: MusterProgram) => Promise<T>): Promise<T> {
  const { program, directory } = await release(PREVIOUS_RELEASE)
  return await use(program).finally(() => rm(directory, { recursive: true }))
}

export async function untilReady({ lab, watch }: Setting, timeoutMs = 120_000): Promise<number> {
  return watch.until('everyone ready', (view) => isReady(view, lab.hosts.length), timeoutMs)
}
