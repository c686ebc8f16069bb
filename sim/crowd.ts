/** Measures the traffic while a thousand machines join and the leader crashes once. */
import { encode } from '@ipld/dag-cbor'
import { encodeMessage, MESSAGE_BYTES_MAX, type Message } from '../src/core/protocol.ts'
import { BYTES_BURST } from '../src/host/base/rate-limit.ts'
import { TARGET_CONNECTIONS } from '../src/host/net/p2p/connections/connection-limit.ts'
import { flagsOf, runCommand, wholeNumber } from './campaign/flags.ts'
import { runSchedule } from './engine/run-schedule.ts'
import { scheduleOf } from './engine/scenario.ts'
import type { Schedule } from './engine/schedule.ts'
import type { Trace, World } from './engine/world.ts'

const USAGE = `usage: npm run sim -- crowd [--machines N] [--json]

  --machines N  how many (1000)
  --json        print the result as JSON

exit codes: 0 all were ready and nothing grew too large, 1 a rule broke or a bound, 2 wrong usage`

const FOUNDERS = 3
const APART_MS = 20
/** The sampling rate for message sizes, once a message kind has been sent as often as there are machines. */
const SAMPLED_ONE_IN = 16
/** This limit is about ten times the measured value. */
const SENT_BYTES_MAX = 100 * 1024 * 1024
const BEHIND_EVERY = 4
/** The limit for the median number of connections, at any cluster size. The leader is connected to all machines. */
const CONNECTIONS_MAX = 2 * TARGET_CONNECTIONS

interface Weight {
  messages: number
  weighed: number
  bytes: number
  largest: number
}

function createTrafficMeter(machines: number) {
  const kinds = new Map<Message['kind'], Weight>()
  const sent = new Map<number, Map<Message['kind'], number>>()
  /** The bytes sent between each pair of machines. */
  const pairs = new Map<string, number>()
  const known = new WeakMap<Message, number>()
  let world: World | null = null

  const trace: Trace = {
    attach: (to) => {
      world = to
    },
    event: () => undefined,
    disk: () => undefined,
    machine: () => undefined,
    note: () => undefined,
    effect: ({ index }, effect) => {
      if (effect.kind !== 'send') return
      const { message } = effect
      const weight = kinds.get(message.kind) ?? { messages: 0, weighed: 0, bytes: 0, largest: 0 }
      kinds.set(message.kind, weight)
      weight.messages += 1
      const own = sent.get(index) ?? new Map<Message['kind'], number>()
      sent.set(index, own)
      own.set(message.kind, (own.get(message.kind) ?? 0) + 1)
      const pair = `${index} ${effect.to}`
      const isSampled = weight.messages <= machines || weight.messages % SAMPLED_ONE_IN === 0
      const bytes = isSampled
        ? (known.get(message) ?? encodeMessage(message).length)
        : weight.bytes / weight.weighed
      pairs.set(pair, (pairs.get(pair) ?? 0) + bytes)
      if (!isSampled) return
      known.set(message, bytes)
      weight.weighed += 1
      weight.bytes += bytes
      weight.largest = Math.max(weight.largest, bytes)
    },
  }

  const bytesOf = (own: ReadonlyMap<Message['kind'], number>): number =>
    [...own].reduce((sum, [kind, messages]) => {
      const { bytes = 0, weighed = 1 } = kinds.get(kind) ?? {}
      return sum + (messages * bytes) / weighed
    }, 0)

  return {
    trace,
    kinds,
    sentBytes: () => spread([...sent.values()].map(bytesOf)),
    sentToOne: () => spread([...pairs.values()]),
    sentMessages: () => spread([...sent.values()].map((own) => [...own.values()].reduce((a, b) => a + b, 0))),
    connections: () =>
      spread(world?.machines.map(({ index }) => world?.network.peersOf(index).length ?? 0) ?? []),
  }
}

interface Spread {
  readonly median: number
  readonly most: number
}

function spread(values: readonly number[]): Spread {
  const sorted = values.map(Math.round).sort((a, b) => a - b)
  return { median: sorted[sorted.length >> 1] ?? 0, most: sorted.at(-1) ?? 0 }
}

function crowdOf(count: number): Schedule {
  const lastAt = 2_000 + count * APART_MS
  const scenario = scheduleOf({
    expect: FOUNDERS,
    machines: Array.from({ length: count }, (_, i) =>
      i < FOUNDERS ? {} : { startAt: 2_000 + i * APART_MS },
    ),
    distribution: 'none',
    network: { behindEvery: BEHIND_EVERY },
    faults: [
      {
        kind: 'targeted',
        at: lastAt / 2,
        machine: 0,
        ms: 1_000,
        everyMs: 500,
        how: 'crash',
        offMs: 5_000,
        perMille: 1_000,
        once: true,
      },
    ],
    calmAt: lastAt,
  })
  return { ...scenario, cluster: { ...scenario.cluster, maxNodes: 2 * count } }
}

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    machines: { type: 'string', default: '1000' },
    json: { type: 'boolean', default: false },
  })
  const machines = wholeNumber('machines', values.machines, FOUNDERS)
  const meter = createTrafficMeter(machines)
  const before = process.cpuUsage()
  let diskBytes = 0
  const result = await runSchedule(crowdOf(machines), meter.trace, (ending) => {
    diskBytes = spread(ending.machines.map(({ disk }) => encode(disk.durable).length)).most
  })
  const { user, system } = process.cpuUsage(before)
  const kinds = [...meter.kinds].sort(([, a], [, b]) => b.bytes / b.weighed - a.bytes / a.weighed)
  const largest = Math.max(...kinds.map(([, weight]) => weight.largest))
  const sentBytes = meter.sentBytes()
  const sentToOne = meter.sentToOne()
  const connections = meter.connections()
  const faults = [
    ...(result.violation === null ? [] : [`rule ${result.violation.rule}: ${result.violation.message}`]),
    ...(result.readyAt === null ? ['not all were ready'] : []),
    ...(largest > MESSAGE_BYTES_MAX ? [`a message has ${largest} bytes`] : []),
    ...(sentBytes.median > SENT_BYTES_MAX ? [`half of them sent more than ${sentBytes.median} bytes`] : []),
    // Traffic within the burst limit is never throttled, so the simulator need not model throttling.
    ...(sentToOne.most > BYTES_BURST ? [`one sent another ${sentToOne.most} bytes`] : []),
    ...(connections.median > CONNECTIONS_MAX ? [`half of them have ${connections.median} connections`] : []),
  ]
  const report = {
    machines,
    readyMs: result.readyAt,
    cpuSeconds: Math.round((user + system) / 100_000) / 10,
    steps: result.steps,
    memoryMiB: Math.round(process.resourceUsage().maxRSS / 1_024),
    sentMessages: meter.sentMessages(),
    sentBytes,
    sentToOne,
    connections,
    diskBytes,
    kinds: Object.fromEntries(
      kinds.map(([kind, { messages, weighed, bytes, largest: most }]) => [
        kind,
        { messages, meanBytes: Math.round(bytes / weighed), largestBytes: most },
      ]),
    ),
    faults,
  }
  if (values.json) console.log(JSON.stringify(report))
  else print(report)
  return faults.length === 0 ? 0 : 1
})

interface Report {
  readonly kinds: Readonly<Record<string, unknown>>
  readonly faults: readonly string[]
}

function print({ kinds, faults, ...figures }: Report): void {
  const format = (value: unknown): string =>
    typeof value === 'object' ? JSON.stringify(value) : String(value)
  for (const [name, value] of Object.entries(figures)) console.log(`${name.padEnd(14)} ${format(value)}`)
  for (const [kind, weight] of Object.entries(kinds)) console.log(`  ${kind.padEnd(18)} ${format(weight)}`)
  for (const fault of faults) console.log(fault)
  console.log(faults.length === 0 ? 'no violation' : `${faults.length} violations`)
}
