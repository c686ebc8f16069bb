/** Reads TCP round-trip times from the kernel. Unlike pings, they do not depend on how busy the peer's daemon is. */
import { setTimeout as sleep } from 'node:timers/promises'
import { runTool } from '../../mesh/network-tools.ts'

const SS_TIMEOUT_MS = 5_000
/** Requests for round-trip times are batched for this long, so that one run of `ss` serves them all. */
const BATCH_WINDOW_MS = 250

type KernelRoundTrips = ReadonlyMap<string, number>

let pendingRead: Promise<KernelRoundTrips> | null = null

/** Returns the minimum round-trip time in ms for each remote `ip:port`. The map is empty if `ss` is missing. */
export function kernelRoundTrips(): Promise<KernelRoundTrips> {
  pendingRead ??= sleep(BATCH_WINDOW_MS)
    .then(readRoundTrips)
    .finally(() => {
      pendingRead = null
    })
  return pendingRead
}

async function readRoundTrips(): Promise<KernelRoundTrips> {
  return parseRoundTrips((await runTool('ss', ['-Htin'], SS_TIMEOUT_MS)).stdout)
}

export function parseRoundTrips(text: string): KernelRoundTrips {
  const rttByPeer = new Map<string, number>()
  let peer = ''
  for (const line of text.split('\n')) {
    if (/^\S/.test(line)) {
      const remoteEndpoint = line.trimEnd().split(/\s+/).at(-1) ?? ''
      peer = remoteEndpoint.replace(/^\[(?:::ffff:)?(.*)\](?=:\d+$)/, '$1')
    }

    const minRtt = /\bminrtt:([\d.]+)/.exec(line)?.[1]
    if (minRtt !== undefined) rttByPeer.set(peer, Math.min(rttByPeer.get(peer) ?? Infinity, Number(minRtt)))
  }
  return rttByPeer
}
