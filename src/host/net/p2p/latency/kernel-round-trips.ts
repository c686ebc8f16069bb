/** Reads TCP round-trip times from the kernel. Unlike pings, they do not depend on how busy the peer's daemon is. */
import { setTimeout as sleep } from 'node:timers/promises'
import { runTool } from '../../mesh/network-tools.ts'

const TIMEOUT_MS = 5_000
/** Requests for round-trip times are batched for this long, so that one run of `ss` serves them all. */
const GATHER_MS = 250

type KernelRoundTrips = ReadonlyMap<string, number>

let running: Promise<KernelRoundTrips> | null = null

/** Returns the minimum round-trip time in ms for each remote `ip:port`. The map is empty if `ss` is missing. */
export function kernelRoundTrips(): Promise<KernelRoundTrips> {
  running ??= sleep(GATHER_MS)
    .then(readRoundTrips)
    .finally(() => {
      running = null
    })
  return running
}

async function readRoundTrips(): Promise<KernelRoundTrips> {
  return roundTripsIn((await runTool('ss', ['-Htin'], TIMEOUT_MS)).stdout)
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
