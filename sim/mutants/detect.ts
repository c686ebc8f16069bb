import { tallyOf } from '../campaign/campaign.ts'
import { readCorpus } from '../campaign/corpus.ts'
import { flagsOf, runCommand, wholeNumber } from '../campaign/flags.ts'
import { drawSchedule, type Schedule } from '../engine/schedule.ts'
import { drawMixed } from '../seeds/mixed-releases.ts'

const USAGE = `usage: node --import HOOK sim/mutants/detect.ts [--seeds N] [--from N] [--slots] [--errands] [--ruins] [--address] [--failover] [--manifests] [--shutdowns] [--cpu N]

  --seeds N    give up after so many seeds (4000)
  --from N     the first of them (1)
  --slots      only seeds whose machines boot from slots count, and are played
  --errands    only those in which people run commands under acts
  --ruins      only seeds in which most servers burn, and a person recovers
  --address    only seeds whose cluster has a shared address
  --failover   only seeds whose cluster has failover_after
  --mixed      seeds with the previous release beside this one
  --manifests  only seeds in which people update an app
  --shutdowns  only seeds in which the cluster is shut down
  --cpu N      begin no other schedule after so many seconds of the processor (3600)

Says what came of it on stdout, as JSON. Exit codes: 0, 2 wrong usage`

/** What the simulator makes of a changed core. */
export interface MutantResult {
  /** What noticed the bug; null: nothing did. */
  readonly by: string | null
  readonly seeds: number
  /** Whether the time was over first. */
  readonly cut: boolean
}

/** Seeds before the corpus. All of the corpus takes as long as these. */
const EARLY_SEEDS = 20
/** One in so many seeds runs twice, which shows a core that throws dice of its own. */
const TWICE_EVERY = 50

process.exitCode = await runCommand(USAGE, async (args) => {
  const values = flagsOf(args, {
    seeds: { type: 'string', default: '1000' },
    from: { type: 'string', default: '1' },
    slots: { type: 'boolean', default: false },
    errands: { type: 'boolean', default: false },
    ruins: { type: 'boolean', default: false },
    address: { type: 'boolean', default: false },
    failover: { type: 'boolean', default: false },
    mixed: { type: 'boolean', default: false },
    manifests: { type: 'boolean', default: false },
    shutdowns: { type: 'boolean', default: false },
    cpu: { type: 'string', default: '3600' },
  })
  const seeds = wholeNumber('seeds', values.seeds, 1)
  const from = wholeNumber('from', values.from, 0)
  const limitUs = 1e6 * wholeNumber('cpu', values.cpu, 1)
  const mark = values.mixed ? 'level-' : slugOf(process.env.MUSTER_MUTANT ?? '')
  const kept = readCorpus().map(({ name, schedule }) => ({ name, schedule, replay: `corpus ${name}` }))
  const isOwn = ({ name }: { readonly name: string }): boolean => mark !== '' && name.startsWith(mark)
  let drawn = 0
  let next = from
  const nextFrom = (seed: number): Schedule => {
    const schedule = (values.mixed ? drawMixed : drawSchedule)(seed)
    const isWanted =
      (!values.slots || schedule.hasSlots === true) &&
      (!values.address || schedule.cluster.address !== undefined) &&
      (!values.failover || schedule.cluster.failoverAfterMs !== undefined) &&
      (!values.errands || schedule.hasErrands === true) &&
      (!values.manifests || schedule.faults.some(({ kind }) => kind === 'manifest')) &&
      (!values.shutdowns || schedule.faults.some(({ kind }) => kind === 'shutdown')) &&
      (!values.ruins || schedule.faults.some(({ kind }) => kind === 'ruin'))
    return isWanted ? schedule : nextFrom(seed + 1)
  }
  let cut = false
  function* schedules(): Iterable<{ readonly schedule: Schedule; readonly replay: string }> {
    yield* kept.filter(isOwn)
    for (let i = 0; i < seeds && !cut; i++) {
      if (!values.mixed && i === Math.min(EARLY_SEEDS, seeds - 1))
        yield* kept.filter((entry) => !isOwn(entry))
      const schedule = nextFrom(next)
      next = schedule.seed + 1
      drawn += 1
      yield { schedule, replay: `seed ${schedule.seed}` }
      const { user, system } = process.cpuUsage()
      cut = user + system > limitUs
    }
  }
  const { failures } = await tallyOf(schedules(), { first: true, twiceEvery: TWICE_EVERY })
  const lines = failures[0]?.text.split('\n')
  const [said] = lines ?? []
  const where = lines?.at(-1)?.trim() ?? ''
  const by = said === undefined ? null : where.startsWith('corpus') ? `${where}: ${said}` : said
  const played: MutantResult = { by, seeds: drawn, cut: cut && by === null }
  console.log(JSON.stringify(played))
  return 0
})

/** The beginning of the names of corpus files that were kept for this mutant. */
function slugOf(name: string): string {
  return name
    .toLowerCase()
    .replaceAll('’', '')
    .replaceAll(/[^a-z0-9]+/g, '-')
}
