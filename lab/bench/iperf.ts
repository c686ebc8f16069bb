/** Throughput, by iperf3. */
import * as z from 'zod'
import type { ExecResult, LabHost } from '../machines/host.ts'
import { until } from '../machines/until.ts'

const SECONDS = 5
const Report = z.object({ end: z.object({ sum_received: z.object({ bits_per_second: z.number() }) }) })

/** Mbit/s, one way. */
export type ThroughputRun = (seconds: number) => Promise<number>

export const clientArguments = (address: string, seconds: number): readonly string[] => [
  ...['iperf3', '--client', address],
  ...['--time', String(seconds), '--json'],
]

export function megabits({ exitCode, stdout, stderr }: ExecResult): number {
  if (exitCode !== 0) throw new Error(`iperf3: ${stderr}${stdout.slice(-500)}`)
  return Report.parse(JSON.parse(stdout)).end.sum_received.bits_per_second / 1e6
}

export const between =
  (from: LabHost, to: LabHost, address: string): ThroughputRun =>
  async (seconds) => {
    to.spawn(['iperf3', '--server', '--one-off', '--bind', address])
    const isListening = async () => (await to.exec(['ss', '-Hltn', 'sport = :5201'])).stdout !== ''
    await until('iperf3 listens', isListening, { timeoutMs: 5_000, everyMs: 50 })
    const timeoutMs = (seconds + 10) * 1_000
    return megabits(await from.exec(clientArguments(address, seconds), { timeoutMs }))
  }

/** After a warm-up. */
export async function repeated(runs: number, way: ThroughputRun): Promise<readonly number[]> {
  const samples: number[] = []
  await way(1)
  while (samples.length < runs) samples.push(await way(SECONDS))
  return samples
}

export interface Compared {
  readonly one: readonly number[]
  readonly other: readonly number[]
  /** The first over the second, run by run. */
  readonly ratios: readonly number[]
}

/** Alternates between both after a warm-up, so that drift of this machine affects both. */
export async function alternate(
  runs: number,
  one: ThroughputRun,
  other: ThroughputRun,
  say: (line: string) => void,
): Promise<Compared> {
  const samples = { one: [] as number[], other: [] as number[] }
  await one(1)
  await other(1)
  for (let run = 1; run <= runs; run++) {
    say(`throughput, run ${run} of ${runs}`)
    const turns = [
      async () => samples.other.push(await other(SECONDS)),
      async () => samples.one.push(await one(SECONDS)),
    ]
    for (const turn of run % 2 === 1 ? turns : turns.toReversed()) await turn()
  }
  return { ...samples, ratios: samples.one.map((value, i) => value / (samples.other[i] ?? Number.NaN)) }
}
