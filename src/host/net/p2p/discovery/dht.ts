/**
 * Runs muster's DHT inside the libp2p private network. Any peer can overwrite a value, so signatures are verified and
 * each lookup collects answers from several peers.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { type KadDHT, kadDHT, passthroughMapper, type QueryEvent } from '@libp2p/kad-dht'
import { nextBackOffMs } from '../../../../core/base/back-off.ts'
import { LogThrottle } from '../../../base/log/log-throttle.ts'
import type { NetworkCallbacks } from '../network-callbacks.ts'
import type { DhtStore } from './dht-store.ts'

const PROTOCOL = '/muster/kad/1.0.0'
/**
 * The delay before a node first looks up its own ID in the DHT. It is short, because other lookups wait for that one.
 */
const FIRST_SELF_QUERY_DELAY_MS = 250
/**
 * How often a node looks up its own ID to refresh its DHT routing table. The interval is long, because connections fill
 * the table anyway, and libp2p's default of five minutes caused most of an idle network's traffic.
 */
const SELF_QUERY_INTERVAL_MS = 30 * 60_000
const TABLE_REFRESH_INTERVAL_MS = 60 * 60_000
/**
 * How often the closest DHT peers are recomputed. libp2p's default of 5 s took an eighth of an idle daemon's CPU time.
 */
const CLOSEST_PEERS_INTERVAL_MS = 5 * 60_000
const INBOUND_STREAMS_MAX = 8
/** A DHT lookup waits for this many answers, so that one stale or malicious peer cannot decide the result. */
const TARGET_ANSWERS = 5
const ANSWERS_MAX = 16
const LOOKUP_TIMEOUT_MS = 4_000
const PUT_TIMEOUT_MS = 10_000
const PUT_BACKOFF_MIN_MS = 1_000
const PUT_BACKOFF_MAX_MS = 60_000

export interface RecordRules {
  /** Returns why a record is invalid, or null if it is valid. */
  validate(key: string, value: Uint8Array): string | null
  /** Returns the index of the newest value. */
  newest(values: readonly Uint8Array[]): number
}

export function musterDht(
  rules: RecordRules,
  callbacks: Pick<NetworkCallbacks, 'log' | 'count'>,
): ReturnType<typeof kadDHT> {
  const throttle = new LogThrottle()
  const createDht = kadDHT({
    protocol: PROTOCOL,
    clientMode: false,
    peerInfoMapper: passthroughMapper,
    // Make DHT queries wait until a peer is connected. Otherwise the query that fills the routing table at startup
    // would find no peers, and would not be repeated for a long time.
    allowQueryWithZeroPeers: false,
    initialQuerySelfInterval: FIRST_SELF_QUERY_DELAY_MS,
    querySelfInterval: SELF_QUERY_INTERVAL_MS,
    maxInboundStreams: INBOUND_STREAMS_MAX,
    validators: {
      muster: (key, value) => {
        const reason = rules.validate(new TextDecoder().decode(key), value)
        if (reason === null) return

        callbacks.count('network.dht.refused')
        // Throttle the warning about an invalid DHT record, so that forged records cannot flood the log. The limit
        // applies per validation error, because libp2p does not tell us who sent the record.
        if (throttle.mayLog(reason, performance.now())) {
          callbacks.log('warn', 'network.dht.refused', { why: reason })
        }
        throw new Error(reason)
      },
    },
    selectors: { muster: (_key, values) => rules.newest(values) },
  })

  return (components) => {
    const dht = createDht(components)
    lengthenRefreshIntervals(dht)
    return dht
  }
}

/** Lengthens two DHT refresh intervals through private fields, because libp2p has no options for them. */
function lengthenRefreshIntervals(dht: KadDHT): void {
  const internals: {
    readonly routingTableRefresh?: WithInterval
    readonly routingTable?: { readonly closestPeerTagger?: WithInterval }
  } = Object(dht)
  setRefreshInterval(internals.routingTableRefresh, TABLE_REFRESH_INTERVAL_MS)
  setRefreshInterval(internals.routingTable?.closestPeerTagger, CLOSEST_PEERS_INTERVAL_MS)
}

interface WithInterval {
  refreshInterval?: number
}

function setRefreshInterval(component: WithInterval | undefined, intervalMs: number): void {
  if (component?.refreshInterval !== undefined) component.refreshInterval = intervalMs
}

export interface DhtClient {
  publish(key: string, value: Uint8Array): void
  lookup(key: string, signal?: AbortSignal): Promise<Uint8Array[]>
  stop(): void
}

export function startDhtClient(
  dht: KadDHT,
  store: DhtStore,
  callbacks: Pick<NetworkCallbacks, 'log' | 'count'>,
): DhtClient {
  const pending = new Map<string, { readonly value: Uint8Array; readonly replaced: AbortController }>()
  const stopping = new AbortController()

  const publishUntilStored = async (key: string): Promise<void> => {
    let backoffMs = PUT_BACKOFF_MIN_MS
    for (;;) {
      const entry = pending.get(key)
      if (entry === undefined || stopping.signal.aborted) return

      const signal = AbortSignal.any([stopping.signal, entry.replaced.signal])
      const storedCount = await putRecord(dht, key, entry.value, signal)
      if (entry.replaced.signal.aborted) {
        backoffMs = PUT_BACKOFF_MIN_MS
      } else if (storedCount > 0) {
        pending.delete(key)
        callbacks.count('network.dht.published')
        callbacks.log('debug', 'network.dht.published', { key, takers: storedCount })
      } else {
        await sleep(backoffMs, null, { signal }).catch(() => undefined)
        backoffMs = nextBackOffMs(backoffMs, PUT_BACKOFF_MAX_MS)
      }
    }
  }

  return {
    publish: (key, value) => {
      store.pinRecord(key)
      const previous = pending.get(key)
      pending.set(key, { value, replaced: new AbortController() })
      if (previous === undefined) void publishUntilStored(key)
      else previous.replaced.abort()
    },
    lookup: async (key, signal) => {
      store.pinRecord(key)
      const signals = [stopping.signal, AbortSignal.timeout(LOOKUP_TIMEOUT_MS)]
      const values = await collectAnswers(
        dht,
        key,
        AbortSignal.any(signal === undefined ? signals : [...signals, signal]),
      )
      callbacks.count('network.dht.lookup', { found: values.length > 0 ? 'yes' : 'no' })
      return values
    },
    stop: () => stopping.abort(),
  }
}

async function putRecord(
  dht: KadDHT,
  key: string,
  value: Uint8Array,
  abortSignal: AbortSignal,
): Promise<number> {
  let storedCount = 0
  try {
    const signal = AbortSignal.any([abortSignal, AbortSignal.timeout(PUT_TIMEOUT_MS)])
    for await (const event of dht.put(new TextEncoder().encode(key), value, { signal })) {
      // A response means that the peer stored the value. A peer that rejects it closes the stream instead.
      if (event.name === 'PEER_RESPONSE' && event.messageName === 'PUT_VALUE') storedCount += 1
    }
  } catch {
    // Storing the DHT record timed out, or no peer is connected yet. Ignore the error, because the caller retries.
  }
  return storedCount
}

/** Collects each peer's answer to a DHT lookup, because libp2p's `get` yields a value only after asking every peer. */
function collectAnswers(dht: KadDHT, key: string, signal: AbortSignal): Promise<Uint8Array[]> {
  const values: Uint8Array[] = []
  return new Promise((resolve) => {
    const runQuery = async (): Promise<void> => {
      try {
        for await (const event of dht.get(new TextEncoder().encode(key), { signal })) {
          const value = recordValueOf(event)
          if (value !== undefined && values.length < ANSWERS_MAX) values.push(value)
          if (values.length === TARGET_ANSWERS) resolve([...values])
        }
      } catch {
        // The DHT lookup timed out or failed. Return the values that peers have sent so far.
      }
      resolve([...values])
    }

    void runQuery()
  })
}

function recordValueOf(event: QueryEvent): Uint8Array | undefined {
  if (event.name === 'VALUE') return event.value
  return event.name === 'PEER_RESPONSE' ? event.record?.value : undefined
}
