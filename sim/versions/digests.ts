/** Runs a few seeds and prints their digests. versions.ts runs this on every Node.js version. */
import { drawSchedule } from '../engine/draw-schedule.ts'
import { runSchedule } from '../engine/run-schedule.ts'
import type { Schedule } from '../engine/schedule.ts'

const PLAIN_SEEDS = 16

/** These kinds of schedule are rare among the first seeds, so one more of each is run. */
const RARE: readonly ((schedule: Schedule) => boolean)[] = [
  ({ crypto }) => crypto === 'real',
  ({ encoded }) => encoded,
  ({ cluster }) => cluster.distribution === 'k3s',
  ({ byzantine }) => byzantine !== null,
]

function sampleSchedules(): Schedule[] {
  const plain = Array.from({ length: PLAIN_SEEDS }, (_, i) => drawSchedule(i + 1))
  const rare = RARE.map((isKind) => {
    for (let seed = PLAIN_SEEDS + 1; ; seed++) {
      const schedule = drawSchedule(seed)
      if (isKind(schedule)) return schedule
    }
  })
  return [...plain, ...rare]
}

for (const schedule of sampleSchedules()) {
  const { digest } = await runSchedule(schedule)
  console.log(`${schedule.seed} ${digest}`)
}
