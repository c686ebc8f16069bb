import { expect, it } from 'vitest'
import { HangWatch, HUNG_AFTER_MS } from '../../../../src/host/distribution/kubernetes/hang-watch.ts'
import { NOTHING_OBSERVED } from '../../../../src/host/distribution/reconciler/observation.ts'

const READY = { ...NOTHING_OBSERVED, apiReady: true, clusterId: 'ca', memberState: 'voter' } as const

/** Feeds the watch one observation per timeout interval, and returns its results. */
function verdicts(...seen: (Parameters<HangWatch['isHung']>[0] | 'ends')[]): boolean[] {
  const watch = new HangWatch()
  return seen.flatMap((each, i) => {
    if (each !== 'ends') return watch.isHung(each, i * HUNG_AFTER_MS)
    watch.reset()
    return []
  })
}

it('muster treats a previously ready Kubernetes process as hung after several minutes of unanswered health checks', () => {
  expect(verdicts(READY, NOTHING_OBSERVED, NOTHING_OBSERVED)).toEqual([false, false, true])
  expect(verdicts(READY, NOTHING_OBSERVED, READY, NOTHING_OBSERVED)).not.toContain(true)
})

it('muster does not treat an unresponsive Kubernetes process as hung if the process has just restarted or its etcd member still responds', () => {
  const voting = { ...NOTHING_OBSERVED, memberState: 'voter' } as const
  expect(verdicts(READY, voting, voting)).not.toContain(true)
  expect(verdicts(READY, 'ends', NOTHING_OBSERVED, NOTHING_OBSERVED)).not.toContain(true)
})
