/** Runs a campaign on all cores: each thread takes every n-th seed. */
import { availableParallelism } from 'node:os'
import { Worker } from 'node:worker_threads'
import { drawSchedule } from '../engine/draw-schedule.ts'
import { type ReplayableSchedule, type Tally, tallyOf } from './campaign.ts'

export interface Seeds {
  readonly from: number
  readonly count: number
  readonly rerunEvery: number
}

export interface Share extends Seeds {
  readonly first: number
  readonly step: number
}

/** `step` is the number of threads. */
export async function tallyInParallel(
  seeds: Seeds,
  step = Math.min(availableParallelism(), Math.ceil(seeds.count / 50)),
): Promise<Tally[]> {
  if (step === 1) return [await tallyShare({ ...seeds, first: 0, step })]
  return await Promise.all(Array.from({ length: step }, (_, first) => inWorker({ ...seeds, first, step })))
}

export const tallyShare = (share: Share): Promise<Tally> =>
  tallyOf(numbered(share), { first: false, rerunEvery: share.rerunEvery })

function* numbered({ from, count, first, step }: Share): Iterable<ReplayableSchedule> {
  for (let i = first; i < count; i += step) {
    const seed = from + i
    yield { schedule: drawSchedule(seed), replay: `npm run sim -- --seed ${seed}` }
  }
}

function inWorker(share: Share): Promise<Tally> {
  return new Promise((resolve, reject) => {
    const worker = new Worker(new URL('./worker.ts', import.meta.url), { workerData: share })
    worker.once('message', resolve)
    worker.once('error', reject)
    worker.once('exit', (code) => reject(new Error(`a worker ended early, with code ${code}`)))
  })
}
