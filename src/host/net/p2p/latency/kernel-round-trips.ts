/**
 * The kernel's round trips of TCP connections: kernels answer at once, busy daemons perhaps after a second.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { runProgram } from '../../../base/run-program.ts'
import { toolEnvironment } from '../../mesh/network-tools.ts'

const PATIENCE_MS = 5_000
/** So that one run of `ss` serves all askers. */
const GATHER_MS = 250

type KernelRoundTrips = ReadonlyMap<string, number>

let running: Promise<KernelRoundTrips> | null = null

/** The shortest in milliseconds, by remote `ip:port`. Empty without `ss`. */
export function kernelRoundTrips(): Promise<KernelRoundTrips> {
  running ??= sleep(GATHER_MS)
    .then(look)
    .finally(() => {
      running = null
    })
  return running
}

async function look(): Promise<KernelRoundTrips> {
  const options = { env: toolEnvironment(), isEnvWhole: true, timeoutMs: PATIENCE_MS } as const
  return roundTripsIn((await runProgram('ss', ['-Htin'], options)).stdout)
}

export function roundTripsIn(text: string): KernelRoundTrips {
  const found = new Map<string, number>()
  let peer = ''
  for (const line of text.split('\n')) {
    if (/^\S/.test(line)) {
      const end = line.trimEnd().split(/\s+/).at(-1) ?? ''
      peer = end.replace(/^\[(?:::ffff:)?(.*)\](?=:\d+$)/, '$1')
    }
    const shortest = /\bminrtt:([\d.]+)/.exec(line)?.[1]
    if (shortest !== undefined) found.set(peer, Math.min(found.get(peer) ?? Infinity, Number(shortest)))
  }
  return found
}
